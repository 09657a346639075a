package standby

import (
	"hash/maphash"
	"maps"
	"slices"

	"ottla.dev/ottla/internal/standby/copier"
)

// A poll transfers only the reports that have changed. A broker divides its reports into buckets, and leaves out those
// whose digests the coordinator has named. It remembers nothing for that, so polls may overlap or get lost.

// A bucket has the reports of the topics whose IDs end in the same byte.
type bucket = byte

func bucketOf(r *copier.Report) bucket { return r.ID.ID[len(r.ID.ID)-1] }

// knownReports has the buckets of a poll, by digest. It is not modified.
type knownReports map[uint64][]copier.Report

func (k knownReports) digests() []uint64 { return slices.Collect(maps.Keys(k)) }

// omitKnown adds the digests to a response, and removes the reports that have known ones.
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

// restore undoes omitKnown in the responses to a request with k's digests, and returns what is known afterwards.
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
			if sent[b] == nil {
				next[digest] = k[digest]
				resp.omitted = append(resp.omitted, k[digest])
			}
		}
	}
	return next
}
