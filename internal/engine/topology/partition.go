package topology

import "ottla.dev/ottla/internal/kafka/keyhash"

// PartitionOf returns the partition that the default partitioner of Kafka's Java client chooses for a key. It must
// agree bit for bit: if a repartitioned stream is joined with a topic that a Java producer has written, equal keys meet
// only if both sides put them into the same partition.
func PartitionOf(key []byte, partitions int32) int32 { return keyhash.Murmur2(key, partitions) }
