package standby

import (
	"hash/maphash"
	"maps"
	"slices"

	"ottla.dev/ottla/internal/standby/copier"
)

// This file keeps the coordinator's polls small. The coordinator asks every broker for the progress of its mirror
// partitions at least once for each checkpoint. With 10,000 mostly idle partitions, each poll would transfer megabytes
// of unchanged JSON.
//
// So a broker divides its reports into up to 256 buckets, and returns a digest of each. The next poll lists the digests
// that the coordinator has, and the broker omits these buckets. The broker remembers nothing between polls, so polls
// may overlap or get lost.

// A bucket has the reports of the topics whose IDs end in the same byte.
type bucket = byte

func bucketOf(r *copier.Report) bucket { return r.ID.ID[len(r.ID.ID)-1] }

// knownReports has the coordinator's copy of the buckets of a poll, by digest. It is not modified.
type knownReports map[uint64][]copier.Report

func (k knownReports) digests() []uint64 { return slices.Collect(maps.Keys(k)) }

// omitKnown adds the digests of all buckets to a response, and removes the reports of the buckets whose digests are
// known.
func (resp *pollResponse) omitKnown(seed maphash.Seed, known []uint64) {
	resp.Digests = map[bucket]uint64{}
	for i := range resp.Reports {
		r := &resp.Reports[i]
		resp.Digests[bucketOf(r)] += maphash.Comparable(seed, *r) // a sum, because the reports have no order
	}
	omitted := map[bucket]bool{}
	for b, digest := range resp.Digests {
		omitted[b] = slices.Contains(known, digest)
	}
	resp.Reports = slices.DeleteFunc(resp.Reports, func(r copier.Report) bool { return omitted[bucketOf(&r)] })
}

// restore adds the omitted reports to the responses to a request with k's digests. It returns the buckets for the next
// poll.
func (k knownReports) restore(responses []pollResponse) knownReports {
	next := knownReports{}
	for i := range responses {
		resp := &responses[i]
		sent := map[bucket][]copier.Report{}
		for _, r := range resp.Reports {
			sent[bucketOf(&r)] = append(sent[bucketOf(&r)], r)
		}
		for b, digest := range resp.Digests {
			next[digest] = sent[b]
			// A bucket has a digest only if it has reports, so the broker has omitted this bucket as unchanged.
			if sent[b] == nil {
				next[digest] = k[digest]
				resp.omitted = append(resp.omitted, k[digest])
			}
		}
	}
	return next
}
