package segment

import (
	"fmt"
	"strconv"
	"strings"

	"ottla.dev/ottla/internal/coord/chain"
	"ottla.dev/ottla/internal/kafka/model"
)

// This file builds and parses the keys of remote segments:
//
//	CLUSTER/topics/TOPIC_ID/PARTITION/GENERATION/OFFSET.EPOCH-RANDOM.log
//
// An entry of a chain (a partition's list of remote segments) stores the key without the suffix. The key has the
// topic's ID instead of its name, so a topic that is deleted and created again never meets its old objects.

// Suffixes that turn the key of a chain entry into the keys of its objects.
const (
	LogSuffix   = ".log"
	MetaSuffix  = ".meta"
	IndexSuffix = ".index"
)

// Name has the components of the key of a chain entry.
type Name struct {
	Cluster    model.ClusterID
	Partition  model.TopicIDPartition
	Generation int32 // how often the chain was restarted, as when tiering is switched off
	Start      model.Offset
	Epoch      model.Epoch // of the leader that wrote the object
	Random     uint64      // differs for each attempt, since a write that timed out may still take effect
}

// TopicsPrefix returns the common prefix of all keys of a cluster's chains.
func TopicsPrefix(cluster model.ClusterID) string { return string(cluster) + "/topics/" }

// PartitionPrefix returns the common prefix of the keys that a cluster writes for a partition.
func PartitionPrefix(cluster model.ClusterID, id model.TopicIDPartition) string {
	return fmt.Sprintf("%s%s/%d/", TopicsPrefix(cluster), id.ID, id.Partition)
}

// Key returns the key without a suffix. A dot follows the offset because Kafka's dump tool parses
// a file's name up to the first dot.
func (n Name) Key() string {
	return fmt.Sprintf("%s%d/%020d.%d-%016x",
		PartitionPrefix(n.Cluster, n.Partition), n.Generation, n.Start, n.Epoch, n.Random)
}

// ParseKey is the inverse of Name.Key. ok is false for any other text.
func ParseKey(key string) (n Name, ok bool) {
	const elements = 6 // cluster, "topics", topic ID, partition, generation, file
	parts := strings.Split(key, "/")
	if len(parts) != elements {
		return Name{}, false
	}
	start, rest, _ := strings.Cut(parts[5], ".")
	epoch, random, _ := strings.Cut(rest, "-")
	// Errors need no handling: a part that does not parse makes the final comparison fail.
	number := func(s string) int64 {
		v, _ := strconv.ParseInt(s, 10, 64)
		return v
	}
	n.Cluster = model.ClusterID(parts[0])
	n.Partition.ID, _ = model.ParseUUID(parts[2])
	n.Partition.Partition = int32(number(parts[3]))
	n.Generation = int32(number(parts[4]))
	n.Start = model.Offset(number(start))
	n.Epoch = model.Epoch(number(epoch))
	n.Random, _ = strconv.ParseUint(random, 16, 64)
	return n, n.Key() == key
}

// EntryKey returns the key of the entry that an object belongs to. ok is false if the object's key
// has none of the three suffixes.
func EntryKey(object string) (key string, ok bool) {
	for _, suffix := range []string{LogSuffix, MetaSuffix, IndexSuffix} {
		if key, ok := strings.CutSuffix(object, suffix); ok {
			return key, true
		}
	}
	return "", false
}

// Objects returns the keys of an entry's own objects. For an index entry, the listed segments are not included.
func Objects(e chain.Entry) []string {
	if e.Level > 0 {
		return []string{e.Key + IndexSuffix}
	}
	return []string{e.Key + LogSuffix, e.Key + MetaSuffix}
}
