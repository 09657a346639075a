package dump

import (
	"encoding/binary"
	"fmt"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/sys/ptr"
	"ottla.dev/ottla/internal/text/human"
)

// This file decodes the records of __consumer_offsets, __transaction_state and __share_group_state for `ottla dump`.
// Their keys and values are binary, so an operator could not otherwise read that a record means "OffsetCommit
// group=billing topic=orders partition=0: offset=42".
//
// A key starts with a 16-bit record type, which selects the schemas of the key and the value. A value starts with its
// 16-bit version. An unknown type or version is not corruption, because a newer broker may have written it. Such a
// record is printed as raw bytes instead.

// coordinatorTopic returns the name of the coordinator's topic that the segment at path belongs to,
// or "" for any other topic.
func coordinatorTopic(path string) string {
	dir := filepath.Base(filepath.Dir(path))
	for _, topic := range []string{model.OffsetsTopic, model.TxnTopic, model.ShareStateTopic} {
		partition, ok := strings.CutPrefix(dir, topic+"-")
		if _, err := strconv.ParseUint(partition, 10, 31); !ok || err != nil {
			continue
		}
		return topic
	}
	return ""
}

// CoordinatorRecord is a record of a coordinator, decoded to text. A nil
// Value is a tombstone.
type CoordinatorRecord struct {
	Offset    int64   `json:"offset"`
	Timestamp int64   `json:"timestamp"`
	Type      string  `json:"type"`
	Key       string  `json:"key"`
	Value     *string `json:"value"`
}

func (r CoordinatorRecord) text() string {
	head := fmt.Sprintf("%d %s %s %s", r.Offset, human.Time(r.Timestamp), r.Type, r.Key)
	if r.Value == nil {
		return head + ": deleted"
	}
	return strings.TrimSpace(head + ": " + *r.Value)
}

// coordinator decodes a record of a coordinator's topic. ok is false if the encoding is not "text"
// or the record's type or version is unknown; the caller then prints it as a regular record.
func (p *logPrinter) coordinator(r *batch.Record) (row CoordinatorRecord, ok bool) {
	if p.opts.Encoding != "text" {
		return row, false
	}
	row, ok = DecodeCoordinatorRecord(p.topic, r.Key, r.Value)
	row.Offset = int64(r.Offset)
	row.Timestamp = r.Timestamp
	return row, ok
}

// DecodeCoordinatorRecord decodes a record of a coordinator's internal topic. It sets
// all fields except Offset and Timestamp. ok is false if the record cannot be decoded.
func DecodeCoordinatorRecord(topic string, key, value []byte) (row CoordinatorRecord, ok bool) {
	if len(key) < 2 || topic == model.TierTopic {
		return row, false
	}
	decodeKey := decodeGroupKey
	switch topic {
	case model.TxnTopic:
		decodeKey = decodeTxnKey
	case model.ShareStateTopic:
		decodeKey = decodeShareKey
	}
	kind := int16(binary.BigEndian.Uint16(key))
	name, keyText, read := decodeKey(kind, key)
	if read == nil {
		return row, false
	}
	row.Type = name
	row.Key = keyText
	if value != nil {
		if len(value) < 2 {
			return row, false
		}
		v, ok := read(value)
		if !ok {
			return row, false
		}
		row.Value = &v
	}
	return row, true
}

// valueDecoder decodes a record value, including its version prefix, to text.
type valueDecoder func(value []byte) (string, bool)

// decodeTxnKey decodes a key of __transaction_state and returns the decoder for its value. read is
// nil if the key is unknown or malformed.
func decodeTxnKey(kind int16, key []byte) (name, text string, read valueDecoder) {
	var k kmsg.TxnMetadataKey
	if kind != 0 || k.ReadFrom(key) != nil {
		return "", "", nil
	}
	return "TransactionLog", "transactionalId=" + quoteIfNeeded(k.TransactionalID), func(b []byte) (string, bool) {
		v := kmsg.NewTxnMetadataValue()
		// The first two bytes are the version. Only versions 0 and 1 are known.
		if b[0] != 0 || b[1] > 1 || v.ReadFrom(b) != nil {
			return "", false
		}
		var out strings.Builder
		fmt.Fprintf(&out, "%v producerId=%d producerEpoch=%d timeoutMs=%d updated=%s started=%s", v.State, v.ProducerID,
			v.ProducerEpoch, v.TimeoutMillis, human.Time(v.LastUpdateTimestamp), human.Time(v.StartTimestamp))
		if v.Version >= 1 {
			fmt.Fprintf(&out, " previousProducerId=%d nextProducerId=%d transactionVersion=%d",
				v.PreviousProducerID, v.NextProducerID, v.ClientTransactionVersion)
		}
		ps := make(map[string][]int32)
		for _, t := range v.Topics {
			ps[t.Topic] = append(ps[t.Topic], t.Partitions...)
		}
		fmt.Fprintf(&out, " partitions=[%s]", human.Partitions(ps))
		return out.String(), true
	}
}

// message is the key or value of a consumer, share or streams group's record, as generated from its schema.
type message interface {
	Read([]byte, int16) error
	HighestVersion() int16
	String() string
}

// groupMessages returns an empty key and value for a record type of consumer, share or streams groups, or nil for any
// other type.
func groupMessages(kind int16) (key, value message) {
	switch kind {
	case 3:
		return record.NewConsumerGroupMetadataKey(), record.NewConsumerGroupMetadataValue()
	case 4: // only tombstones of this type are still written, so it needs no value
		return record.NewConsumerGroupPartitionMetadataKey(), nil
	case 5:
		return record.NewConsumerGroupMemberMetadataKey(), record.NewConsumerGroupMemberMetadataValue()
	case 6:
		return record.NewConsumerGroupTargetAssignmentMetadataKey(),
			record.NewConsumerGroupTargetAssignmentMetadataValue()
	case 7:
		return record.NewConsumerGroupTargetAssignmentMemberKey(), record.NewConsumerGroupTargetAssignmentMemberValue()
	case 8:
		return record.NewConsumerGroupCurrentMemberAssignmentKey(),
			record.NewConsumerGroupCurrentMemberAssignmentValue()
	case 10:
		return record.NewShareGroupMemberKey(), record.NewShareGroupMemberMetadataValue()
	case 11:
		return record.NewShareGroupKey(), record.NewShareGroupMetadataValue()
	case 12:
		return record.NewShareGroupKey(), record.NewShareGroupTargetAssignmentMetadataValue()
	case 13:
		return record.NewShareGroupMemberKey(), record.NewShareGroupTargetAssignmentMemberValue()
	case 14:
		return record.NewShareGroupMemberKey(), record.NewShareGroupCurrentMemberAssignmentValue()
	case 15:
		return record.NewShareGroupKey(), record.NewShareGroupStatePartitionMetadataValue()
	case 16:
		return record.NewConsumerGroupRegularExpressionKey(), record.NewConsumerGroupRegularExpressionValue()
	case 17:
		return record.NewStreamsGroupKey(), record.NewStreamsGroupMetadataValue()
	case 19:
		return record.NewStreamsGroupMemberKey(), record.NewStreamsGroupMemberMetadataValue()
	case 20:
		return record.NewStreamsGroupKey(), record.NewStreamsGroupTargetAssignmentMetadataValue()
	case 21:
		return record.NewStreamsGroupMemberKey(), record.NewStreamsGroupTargetAssignmentMemberValue()
	case 22:
		return record.NewStreamsGroupMemberKey(), record.NewStreamsGroupCurrentMemberAssignmentValue()
	case 23:
		return record.NewStreamsGroupKey(), record.NewStreamsGroupTopologyValue()
	}
	return nil, nil
}

// decodeGroupKey decodes a key of __consumer_offsets and returns the decoder for its value. read is
// nil if the key is unknown or malformed.
func decodeGroupKey(kind int16, key []byte) (name, text string, read valueDecoder) {
	switch kind {
	case 0, 1:
		var k kmsg.OffsetCommitKey
		if k.ReadFrom(key) != nil {
			return "", "", nil
		}
		return "OffsetCommit", fmt.Sprintf("group=%s topic=%s partition=%d",
			quoteIfNeeded(k.Group), quoteIfNeeded(k.Topic), k.Partition), formatOffsetValue
	case 2:
		var k kmsg.GroupMetadataKey
		if k.ReadFrom(key) != nil {
			return "", "", nil
		}
		return "GroupMetadata", "group=" + quoteIfNeeded(k.Group), formatGroupValue
	}
	k, v := groupMessages(kind)
	return decodeMessageKey(key, k, v)
}

// decodeShareKey is like decodeGroupKey, for __share_group_state.
func decodeShareKey(kind int16, key []byte) (name, text string, read valueDecoder) {
	switch kind {
	case 0:
		return decodeMessageKey(key, record.NewShareStateKey(), record.NewShareSnapshotValue())
	case 1:
		return decodeMessageKey(key, record.NewShareStateKey(), record.NewShareUpdateValue())
	}
	return "", "", nil
}

// decodeMessageKey decodes a key into k, and returns a decoder that uses v.
func decodeMessageKey(key []byte, k, v message) (name, text string, read valueDecoder) {
	if k == nil || k.Read(key[2:], 0) != nil {
		return "", "", nil
	}
	// A message prints as its type name, a space and its fields.
	name, text, _ = strings.Cut(k.String(), " ")
	if v != nil { // several record types may have the same type of key
		name, _, _ = strings.Cut(v.String(), " ")
	}
	return strings.TrimSuffix(strings.TrimSuffix(name, "Key"), "Value"), text, func(b []byte) (string, bool) {
		if v == nil {
			return "", false
		}
		version := int16(binary.BigEndian.Uint16(b))
		if version < 0 || version > v.HighestVersion() || v.Read(b[2:], version) != nil {
			return "", false
		}
		_, text, _ := strings.Cut(v.String(), " ")
		return text, true
	}
}

// formatOffsetValue is the valueDecoder for a committed offset, in versions 0 to 4.
func formatOffsetValue(b []byte) (string, bool) {
	v := kmsg.NewOffsetCommitValue()
	if b[0] != 0 || b[1] > 4 || v.ReadFrom(b) != nil {
		return "", false
	}
	var out strings.Builder
	fmt.Fprintf(&out, "offset=%d", v.Offset)
	if v.Version >= 3 {
		fmt.Fprintf(&out, " leaderEpoch=%d", v.LeaderEpoch)
	}
	fmt.Fprintf(&out, " committed=%s", human.Time(v.CommitTimestamp))
	if v.Version == 1 {
		fmt.Fprintf(&out, " expires=%s", human.Time(v.ExpireTimestamp))
	}
	if v.Metadata != "" {
		fmt.Fprintf(&out, " metadata=%s", quoteIfNeeded(v.Metadata))
	}
	return out.String(), true
}

// formatGroupValue is the valueDecoder for the metadata of a classic group, in versions 0 to 3.
func formatGroupValue(b []byte) (string, bool) {
	v := kmsg.NewGroupMetadataValue()
	if b[0] != 0 || b[1] > 3 || v.ReadFrom(b) != nil {
		return "", false
	}
	var out strings.Builder
	fmt.Fprintf(&out, "generation=%d protocolType=%s protocol=%s leader=%s",
		v.Generation, human.OrDash(quoteNonEmpty(v.ProtocolType)), human.OrDash(quoteNonEmpty(ptr.Deref(v.Protocol))),
		human.OrDash(quoteNonEmpty(ptr.Deref(v.Leader))))
	if v.Version >= 2 {
		fmt.Fprintf(&out, " since=%s", human.Time(v.CurrentStateTimestamp))
	}
	out.WriteString(" members=[")
	for i, m := range v.Members {
		if i > 0 {
			out.WriteString(", ")
		}
		fmt.Fprintf(&out, "%s client=%s host=%s sessionTimeoutMs=%d",
			quoteIfNeeded(m.MemberID), quoteIfNeeded(m.ClientID), quoteIfNeeded(m.ClientHost), m.SessionTimeoutMillis)
		if id := ptr.Deref(m.InstanceID); id != "" {
			fmt.Fprintf(&out, " instance=%s", quoteIfNeeded(id))
		}
		// The format of an assignment depends on the protocol type. Only the consumer protocol's format is decoded.
		var assigned kmsg.ConsumerMemberAssignment
		if v.ProtocolType == "consumer" && assigned.ReadFrom(m.Assignment) == nil {
			ps := make(map[string][]int32)
			for _, t := range assigned.Topics {
				ps[t.Topic] = append(ps[t.Topic], t.Partitions...)
			}
			fmt.Fprintf(&out, " assigned=[%s]", human.Partitions(ps))
		}
	}
	out.WriteString("]")
	return out.String(), true
}

// quoteNonEmpty is like quoteIfNeeded, but returns an empty string unchanged.
func quoteNonEmpty(s string) string {
	if s == "" {
		return ""
	}
	return quoteIfNeeded(s)
}
