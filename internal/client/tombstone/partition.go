package tombstone

import (
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"slices"
	"time"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/keyhash"
)

const (
	// recordCost is added to the size of each record, so that the budget also limits the number of small ones.
	recordCost = 64
	exactBytes = 1 << 20 // of a fetch, while all keys are read

	// A sample is a fetch of sampleBytes at each of up to samples places, and one of the last records. The places are
	// spread over the log, because the topic's producers or its partition count may have changed at some time.
	samples       = 8
	sampleBytes   = 64 << 10
	sampleSpacing = 10_000 // offsets, at least
	lastRecords   = 100
)

// A partition is what an Index knows of the keys in one partition.
type partition struct {
	id, count int32
	next      int64 // the first offset that has been neither read nor sampled
	budget    int64 // that is left

	seed maphash.Seed
	// keys has the hashes of all keys, or is nil once some were not read. A collision only causes a stray tombstone.
	keys map[uint64]struct{}
	// fitting has the partitioners that put all keys so far into this partition.
	fitting []keyhash.Partitioner
	codecs  *batch.Codecs
}

func newPartition(id, count int32, budget int64) *partition {
	return &partition{
		id:      id,
		count:   count,
		budget:  budget,
		seed:    maphash.MakeSeed(),
		keys:    map[uint64]struct{}{},
		fitting: keyhash.Common(),
	}
}

// giveUp makes the partition get every tombstone.
func (p *partition) giveUp() {
	p.keys = nil
	p.fitting = nil
}

func (p *partition) hasGivenUp() bool { return p.keys == nil && len(p.fitting) == 0 }

func (p *partition) fitsMurmur2() bool {
	return len(p.fitting) > 0 && p.fitting[0].Name == keyhash.Common()[0].Name
}

func (p *partition) add(key []byte, valueSize int) {
	p.fitting = slices.DeleteFunc(p.fitting, func(by keyhash.Partitioner) bool {
		return by.Partition(key, p.count) != p.id
	})
	p.spend(len(key) + valueSize)
	if p.keys != nil {
		p.keys[maphash.Bytes(p.seed, key)] = struct{}{}
	}
}

func (p *partition) spend(recordSize int) {
	p.budget -= int64(recordCost + recordSize)
	if p.budget < 0 {
		p.keys = nil
	}
}

func (p *partition) mayHold(key []byte) bool {
	if p.keys != nil {
		_, holds := p.keys[maphash.Bytes(p.seed, key)]
		return holds
	}
	return p.hasGivenUp() || slices.ContainsFunc(p.fitting, func(by keyhash.Partitioner) bool {
		return by.Partition(key, p.count) == p.id
	})
}

// A source is the topic during one update.
type source struct {
	topic      *fetch.Topic
	timeout    time.Duration
	exactUntil time.Time
}

// read adds the keys before end: all of them while the budget lasts, and then a sample.
func (p *partition) read(ctx context.Context, from source, end int64) error {
	p.codecs = batch.NewCodecs()
	defer func() { p.codecs = nil }() // they have buffers
	for p.next < end && p.keys != nil {
		if err := p.fetch(ctx, from, p.next, exactBytes); err != nil {
			return err
		}
		if p.next < end && time.Now().After(from.exactUntil) {
			p.keys = nil
		}
	}
	spacing := max((end-p.next)/samples, sampleSpacing)
	for at := p.next; p.next < end && !p.hasGivenUp(); at += spacing {
		if err := p.fetch(ctx, from, max(p.next, min(at, end-lastRecords)), sampleBytes); err != nil {
			return err
		}
	}
	return nil
}

// fetch adds the keys of one response, and moves p.next past it. It also adds those of open transactions, which may
// commit. It leaves out tombstones, which need not be where their keys belong.
func (p *partition) fetch(ctx context.Context, from source, offset int64, maxBytes int32) error {
	ctx, cancel := context.WithTimeout(ctx, from.timeout)
	defer cancel()
	opts := fetch.Options{Isolation: fetch.ReadUncommitted, MaxBytes: maxBytes}
	result := from.topic.Fetch(ctx, p.id, fetch.At(offset), opts)
	switch {
	case errors.As(result.Err, new(*fetch.DeletedError)): // those records need no tombstones
	case result.Err != nil:
		return fmt.Errorf("partition %d: %w", p.id, result.Err)
	case !result.Advanced():
		return fmt.Errorf("partition %d: its leader has changed, and does not serve offset %d yet", p.id, offset)
	}
	for _, b := range result.Batches {
		for r, err := range b.Records(p.codecs, 0) {
			switch {
			case err != nil: // as for a message format before Kafka 0.11
				p.giveUp()
			case r.Key == nil || r.Value == nil:
				p.spend(len(r.Key) + len(r.Value))
			default:
				p.add(r.Key, len(r.Value))
			}
		}
	}
	p.next = result.Next()
	return nil
}
