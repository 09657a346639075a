package task

import (
	"fmt"
	"hash/crc32"
	"hash/fnv"
	"math"
	"slices"

	"ottla.dev/ottla/internal/engine/topology"
)

// Co-partitioned topics must have the same partitioner, but Kafka does not record it. A task therefore tests the first
// keys of such inputs against the partitioners of the common clients. It fails only if it recognizes two different
// ones, because inputs that fit none may well share a custom partitioner.

const (
	// provingKeys distinct keys fit a partitioner by chance once in 2^32 times, or less with more than two partitions.
	provingKeys = 32
	// maxSampled ends the test of an input that has fewer keys.
	maxSampled = 10_000
)

type partitioner struct {
	name      string
	partition func(key []byte, count int32) int32
}

func commonPartitioners() []partitioner {
	fnv1a := func(key []byte) int32 {
		h := fnv.New32a()
		_, _ = h.Write(key) // it never fails
		return int32(h.Sum32())
	}
	return []partitioner{
		{"murmur2, as in Java and franz-go", topology.PartitionOf},
		{"CRC-32, as in librdkafka", func(key []byte, count int32) int32 {
			return int32(crc32.ChecksumIEEE(key) % uint32(count))
		}},
		{"FNV-1a, as in sarama", func(key []byte, count int32) int32 {
			remainder := fnv1a(key) % count
			return max(remainder, -remainder)
		}},
		{"FNV-1a, as in sarama's reference partitioner", func(key []byte, count int32) int32 {
			return (fnv1a(key) & math.MaxInt32) % count
		}},
	}
}

// A keySample is what the keys of one input have shown.
type keySample struct {
	fitting []partitioner       // those that put all keys so far into the task's partition
	hashes  map[uint32]struct{} // of the distinct keys; nil once the test has ended
	records int
	proven  bool
}

// sampleKeys starts the test of each input that is co-partitioned with another.
func (t *Task) sampleKeys() {
	t.samples = make([]keySample, len(t.inputs))
	for _, i := range slices.Concat(t.spec.Copartitioned...) {
		if t.inputs[i].topic.Partitions > 1 {
			t.samples[i] = keySample{fitting: commonPartitioners(), hashes: map[uint32]struct{}{}}
		}
	}
}

func (s *keySample) add(key []byte, partition, count int32) {
	s.records++
	if len(key) > 0 { // clients spread the others in ways of their own
		s.fitting = slices.DeleteFunc(s.fitting, func(p partitioner) bool {
			return p.partition(key, count) != partition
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
	fitsOther := func(p partitioner) bool {
		return slices.ContainsFunc(other.fitting, func(q partitioner) bool { return q.name == p.name })
	}
	return s.proven && other.proven && !slices.ContainsFunc(s.fitting, fitsOther)
}

// checkPartitioner adds a batch to the sample of its input.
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
					topic.Name, t.inputs[other].topic.Name, s.fitting[0].name, t.samples[other].fitting[0].name)
			}
		}
	}
	return nil
}
