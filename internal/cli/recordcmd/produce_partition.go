package recordcmd

import "github.com/twmb/franz-go/pkg/kgo"

// stickyBytes is how much franz-go's default partitioner writes to one partition if the records have no keys.
const stickyBytes = 64 << 10

// anyPartition is the partition of a record that leaves the choice to the partitioner.
const anyPartition = -1

// savedPartitioner returns a saved record to its own partition, and treats other records as franz-go does by default.
//
// The key does not tell the partition: librdkafka, for example, hashes keys differently from Java. In another partition,
// a saved record would give its key two current values in a compacted topic.
type savedPartitioner struct{}

func (savedPartitioner) ForTopic(topic string) kgo.TopicPartitioner {
	byKey := kgo.UniformBytesPartitioner(stickyBytes, true, true, nil).ForTopic(topic)
	return savedTopicPartitioner{byKey.(kgo.TopicBackupPartitioner)}
}

type savedTopicPartitioner struct{ kgo.TopicBackupPartitioner }

func (p savedTopicPartitioner) RequiresConsistency(r *kgo.Record) bool {
	return r.Partition != anyPartition || p.TopicBackupPartitioner.RequiresConsistency(r)
}

func (p savedTopicPartitioner) PartitionByBackup(r *kgo.Record, n int, backup kgo.TopicBackupIter) int {
	if r.Partition != anyPartition {
		return int(r.Partition)
	}
	return p.TopicBackupPartitioner.PartitionByBackup(r, n, backup)
}

// address sets the topic and the partition of a record from the input. Only a saved record comes with a topic. Its
// partition means nothing in another topic, or with another key.
func (f *produceFlags) address(r *kgo.Record, topic string) {
	if keepsPartition := r.Topic == topic && f.key == "" && f.partition < 0; !keepsPartition {
		r.Partition = max(f.partition, anyPartition)
	}
	r.Topic = topic
	f.highestPartition = max(f.highestPartition, r.Partition)
}
