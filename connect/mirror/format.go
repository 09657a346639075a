package mirror

import (
	"encoding/binary"
	"errors"

	"github.com/twmb/franz-go/pkg/kbin"

	"ottla.dev/ottla/connect"
)

// The records of MirrorMaker's own topics. Integers are big-endian, and a string is its length as
// an int16 followed by UTF-8.
//
//	             key                             value
//	offset sync  topic, partition int32          upstream int64, downstream int64
//	checkpoint   group, topic, partition int32   version int16, upstream int64, downstream int64, metadata
//	heartbeat    source alias, target alias      version int16, timestamp int64
//
// The version is 0. An offset sync names the source topic, and a checkpoint the remote topic. Java applications read
// the checkpoints with RemoteClusterUtils.translateOffsets.

type topicPartition = connect.TopicPartition

// storedOffset is the source offset of all three connectors. Only the source connector's is not 0.
type storedOffset struct {
	Offset int64 `json:"offset"` // the last one that needs no copying
	// TopicID reveals a topic that was recreated while the task was stopped. Java's MirrorMaker
	// ignores it.
	TopicID string `json:"topic_id,omitempty"`
	// LeaderEpoch is that of the record at Offset. It reveals a log that was truncated since, even if
	// it has grown past Offset again.
	LeaderEpoch *int32 `json:"leader_epoch,omitempty"`
	// Losses is the partition's loss.Ledger, or "" if it has no warnings.
	Losses string `json:"ottla_losses,omitempty"`
}

// offsetSync pairs the offset of a record with that of its copy.
type offsetSync struct{ upstream, downstream int64 }

func appendPartition(b []byte, tp topicPartition) []byte {
	return kbin.AppendInt32(kbin.AppendString(b, tp.Topic), tp.Partition)
}

func (s offsetSync) appendTo(b []byte) []byte {
	return kbin.AppendInt64(kbin.AppendInt64(b, s.upstream), s.downstream)
}

func decodeSync(key, value []byte) (topicPartition, offsetSync, error) {
	k := kbin.Reader{Src: key}
	v := kbin.Reader{Src: value}
	tp := topicPartition{Topic: k.String(), Partition: k.Int32()}
	s := offsetSync{v.Int64(), v.Int64()}
	if !k.Ok() || !v.Ok() || len(k.Src)+len(v.Src) > 0 || s.upstream < 0 || s.downstream < 0 {
		return tp, s, errors.New("not an offset sync")
	}
	return tp, s, nil
}

// checkpointKey identifies the position of a group in a partition of a remote topic.
type checkpointKey struct {
	group string
	topicPartition
}

// checkpoint is the committed offset of a group and its translation.
type checkpoint struct {
	offsetSync
	metadata string
}

func (k checkpointKey) encode() []byte {
	return appendPartition(kbin.AppendString(nil, k.group), k.topicPartition)
}

func (c checkpoint) encode() []byte {
	return kbin.AppendString(c.appendTo([]byte{0, 0}), c.metadata)
}

// decodeCheckpoint decodes a record. For a tombstone, only the key is valid and c is nil.
func decodeCheckpoint(key, value []byte) (_ checkpointKey, c *checkpoint, _ error) {
	k := kbin.Reader{Src: key}
	v := kbin.Reader{Src: value}
	id := checkpointKey{k.String(), topicPartition{Topic: k.String(), Partition: k.Int32()}}
	if k.Ok() && value == nil {
		return id, nil, nil
	}
	version := v.Int16()
	c = &checkpoint{offsetSync{v.Int64(), v.Int64()}, v.String()}
	if !k.Ok() || !v.Ok() || version != 0 {
		return id, nil, errors.New("not a checkpoint of version 0")
	}
	return id, c, nil
}

func encodeHeartbeat(sourceAlias, targetAlias string, millis int64) (key, value []byte) {
	return kbin.AppendString(kbin.AppendString(nil, sourceAlias),
		targetAlias), binary.BigEndian.AppendUint64([]byte{0, 0}, uint64(millis))
}
