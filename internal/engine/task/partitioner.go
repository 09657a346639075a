package task

import (
	"fmt"
	"hash/crc32"
	"slices"

	"ottla.dev/ottla/internal/engine/topology"
	"ottla.dev/ottla/internal/kafka/keyhash"
)

// If a Java producer writes the orders and a librdkafka producer the customers, the same key usually lands in different
// partitions, because the clients' default hash functions differ. A join of the two topics would silently miss most
// matches, and Kafka does not record which partitioner was used.
//
// A task therefore tests the first keys of co-partitioned inputs against the partitioners of the common clients. It
// fails only if it recognizes two different partitioners, because inputs that fit none may well share a custom
// partitioner. This covers the inputs whose keys no KeyGroup tests, as after MarkPartitioned.

const (
	// provingKeys is the number of distinct keys that identify a partitioner. With two partitions, so many keys fit by
	// chance once in 2^32 times, and with more partitions even less often.
	provingKeys = 32
	// maxSampled is the number of records after which the test gives up on an input with too few distinct keys.
	maxSampled = 10_000
)

// A keySample is the state of the test for one input.
//
// Keys that were written before a topic got more partitions may fit no partitioner, and the input then goes unchecked.
type keySample struct {
	fitting []keyhash.Partitioner // the partitioners that map all keys so far to the task's partition
	hashes  map[uint32]struct{}   // the hashes of the distinct keys; nil once the test has ended
	records int
	proven  bool
}

// sampleKeys starts the test of each input that is co-partitioned with another.
func (t *Task) sampleKeys() {
	t.samples = make([]keySample, len(t.inputs))
	for _, i := range slices.Concat(t.spec.Copartitioned...) {
		// With a single partition, all partitioners agree.
		if t.inputs[i].topic.Partitions > 1 {
			t.samples[i] = keySample{fitting: keyhash.Common(), hashes: map[uint32]struct{}{}}
		}
	}
}

func (s *keySample) add(key []byte, partition, count int32) {
	s.records++
	if len(key) > 0 { // clients differ in how they place null and empty keys
		s.fitting = slices.DeleteFunc(s.fitting, func(p keyhash.Partitioner) bool {
			return p.Partition(key, count) != partition
		})
		s.hashes[crc32.ChecksumIEEE(key)] = struct{}{}
	}
	s.proven = len(s.fitting) > 0 && len(s.hashes) >= provingKeys
	if s.proven || len(s.fitting) == 0 || s.records >= maxSampled {
		s.hashes = nil
	}
}

// contradicts reports whether two inputs certainly have different partitioners.
func (s *keySample) contradicts(other *keySample) bool {
	fitsOther := func(p keyhash.Partitioner) bool {
		return slices.ContainsFunc(other.fitting, func(q keyhash.Partitioner) bool { return q.Name == p.Name })
	}
	return s.proven && other.proven && !slices.ContainsFunc(s.fitting, fitsOther)
}

// checkPartitioner adds a batch to the sample of its input, and fails if a co-partitioned input has another
// partitioner.
func (t *Task) checkPartitioner(input int, batch []topology.Record) error {
	s := &t.samples[input]
	if s.hashes == nil {
		return nil
	}
	topic := t.inputs[input].topic
	for i := 0; i < len(batch) && s.hashes != nil; i++ {
		s.add(batch[i].Key, t.cfg.Partition, topic.Partitions)
	}
	for _, group := range t.spec.Copartitioned {
		for _, other := range group {
			if slices.Contains(group, input) && s.contradicts(&t.samples[other]) {
				return fmt.Errorf("topics %q and %q are not co-partitioned: their keys are hashed with %s, "+
					"and with %s; repartition each that does not use murmur2",
					topic.Name, t.inputs[other].topic.Name, s.fitting[0].Name, t.samples[other].fitting[0].Name)
			}
		}
	}
	return nil
}
