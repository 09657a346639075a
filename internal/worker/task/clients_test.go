package task

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
)

// The hashes are the results of murmur2 in the Java client.
func TestAKeyHasThePartitionOfTheJavaProducer(t *testing.T) {
	const partitions = 1000
	for key, hash := range map[string]int32{
		"21":                       -973932308,
		"foobar":                   -790332482,
		"a-little-bit-long-string": -985981536,
		"abc":                      479470107,
	} {
		r := &kgo.Record{Key: []byte(key), Partition: anyPartition}
		want := int(hash&0x7fffffff) % partitions
		if got := (partitioner{}).ForTopic("orders").Partition(r, partitions); got != want {
			t.Errorf("the key %q has the partition %d, want %d", key, got, want)
		}
	}
}

func TestOnlyRecordsWithoutAFixedPartitionAreSpread(t *testing.T) {
	const partitions = 4
	for name, c := range map[string]struct {
		ignoreKeys bool
		key        []byte
		partition  int32
		used       int
	}{
		"key":           {false, []byte("k"), anyPartition, 1},
		"empty key":     {false, []byte{}, anyPartition, 1},
		"own partition": {false, nil, 2, 1},
		"no key":        {false, nil, anyPartition, partitions},
		"ignored key":   {true, []byte("k"), anyPartition, partitions},
	} {
		p := partitioner{c.ignoreKeys}.ForTopic("orders")
		r := &kgo.Record{Key: c.key, Value: make([]byte, stickyBytes), Partition: c.partition}
		used := map[int]bool{}
		for range partitions {
			used[p.Partition(r, partitions)] = true
		}
		if len(used) != c.used || c.partition >= 0 && !used[int(c.partition)] {
			t.Errorf("%s: the records went to the partitions %v", name, used)
		}
		if fixed := c.used == 1; p.RequiresConsistency(r) != fixed {
			t.Errorf("%s: RequiresConsistency should be %v", name, fixed)
		}
	}
}
