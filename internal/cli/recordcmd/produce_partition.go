package recordcmd

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/client/clientfile"
	"ottla.dev/ottla/internal/kafka/keyhash"
)

// stickyBytes is how much franz-go's default partitioner writes to one partition if the records have no keys.
const stickyBytes = 64 << 10

// anyPartition is the partition of a record that leaves the choice to the partitioner.
const anyPartition = -1

const partitionerNames = "murmur2_random (Java's), consistent_random (librdkafka's), fnv1a_random (sarama's), " +
	"one of these without _random, or random"

// A partitioner leaves a record that has a partition there, as a saved record or a tombstone does. It places the others
// by their keys, or else spreads them as franz-go does by default.
type partitioner struct {
	hash keyhash.Func // nil if keys are ignored
	// spreadsNull and spreadsEmpty are set if such a key is not hashed.
	spreadsNull, spreadsEmpty bool
	isStated                  bool
	// class is a Java class that the user has stated, and that cannot be loaded.
	class string
}

// newPartitioner returns the partitioner of -X, or else of the client file. Its names are librdkafka's.
func newPartitioner(c *command.Cluster) (partitioner, error) {
	const (
		nameKey   = "partitioner"
		classKey  = "partitioner.class"
		ignoreKey = "partitioner.ignore.keys"
	)
	isOverridden := c.Take(nameKey, classKey, ignoreKey) != ""
	props := c.RecordProperties(clientfile.Producer, nameKey, classKey, ignoreKey)
	value := func(key string) string {
		if isOverridden {
			return strings.TrimSpace(c.Take(key))
		}
		return strings.TrimSpace(props[key])
	}
	name := value(nameKey)
	class := value(classKey)
	if strings.EqualFold(value(ignoreKey), "true") {
		name = cmp.Or(name, "random")
	}
	p := partitioner{isStated: name != "" || class != ""}
	if name == "" && !strings.HasSuffix(class, ".DefaultPartitioner") {
		p.class = class
	}
	var hash string
	hash, p.spreadsNull = strings.CutSuffix(cmp.Or(name, "murmur2_random"), "_random")
	p.spreadsEmpty = name == "consistent_random"
	p.hash = map[string]keyhash.Func{
		"murmur2":    keyhash.Murmur2,
		"consistent": keyhash.CRC32,
		"fnv1a":      keyhash.FNV1a,
	}[hash]
	if p.hash == nil && name != "random" {
		return p, command.UsageErrorf("invalid partitioner %q: expected %s", name, partitionerNames)
	}
	return p, nil
}

// check rejects a record that would reach another partition than with the stated class.
func (p partitioner) check(r *kgo.Record) error {
	if p.class == "" || r.Key == nil || r.Partition != anyPartition {
		return nil
	}
	return fmt.Errorf("partitioner.class %s is a Java class, which cannot be loaded; pass --partition, or "+
		"-X partitioner=NAME with %s", p.class, partitionerNames)
}

func (p partitioner) hashes(key []byte) bool {
	return p.hash != nil && (key != nil || !p.spreadsNull) && (len(key) > 0 || !p.spreadsEmpty)
}

func (p partitioner) ForTopic(topic string) kgo.TopicPartitioner {
	spread := kgo.UniformBytesPartitioner(stickyBytes, true, false, nil).ForTopic(topic)
	return &topicPartitioner{spread.(kgo.TopicBackupPartitioner), p}
}

type topicPartitioner struct {
	kgo.TopicBackupPartitioner
	keys partitioner
}

func (p *topicPartitioner) RequiresConsistency(r *kgo.Record) bool {
	return r.Partition != anyPartition || p.keys.hashes(r.Key)
}

func (p *topicPartitioner) PartitionByBackup(r *kgo.Record, n int, backup kgo.TopicBackupIter) int {
	switch {
	case r.Partition != anyPartition:
		return int(r.Partition)
	case p.keys.hashes(r.Key):
		return int(p.keys.hash(r.Key, int32(n)))
	}
	return p.TopicBackupPartitioner.PartitionByBackup(r, n, backup)
}

// address sets the topic and the partition of a record from the input. Only a saved record comes with a topic. It
// returns to its own partition, because in another one it would give its key two current values in a compacted topic.
// That partition means nothing in another topic, or with another key.
func (f *produceFlags) address(r *kgo.Record, topic string) {
	if keepsPartition := r.Topic == topic && f.key == "" && f.partition < 0; !keepsPartition {
		r.Partition = max(f.partition, anyPartition)
	}
	r.Topic = topic
	f.highestPartition = max(f.highestPartition, r.Partition)
}
