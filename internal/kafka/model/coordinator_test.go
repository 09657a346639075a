package model

import "testing"

func TestCoordinatorPartitionFollowsJavasHash(t *testing.T) {
	const partitions = 50
	for id, want := range map[string]int32{
		"":                   0,
		"hello":              99162322 % partitions,
		"my-group":           1906497762 % partitions,           // the hash is negative
		"😀":                  (31*0xd83d + 0xde00) % partitions, // a surrogate pair
		"polygenelubricants": 0,                                 // the hash is the smallest int, whose absolute value Kafka takes as 0
	} {
		if got := CoordinatorPartition(id, partitions); got != want {
			t.Errorf("%q is in partition %d, want %d", id, got, want)
		}
	}
}
