package compat_test

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/coord/share"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/test/wait"
)

// coordinator waits until the group has a coordinator that knows all topics created so far. Apache
// Kafka's coordinators learn of new topics later than the partition leaders do.
func (s *side) coordinator(group string) error {
	return wait.Poll(context.Background(), setupTimeout, func() error {
		find := kmsg.NewPtrFindCoordinatorRequest()
		find.CoordinatorKey = group
		found := kmsg.NewPtrFindCoordinatorResponse()
		err := s.roundTrip("broker", 3, find, found)
		if err == nil && found.ErrorCode == 0 {
			beat := kmsg.NewPtrHeartbeatRequest()
			beat.Group = group
			beat.MemberID = "nobody"
			beaten := kmsg.NewPtrHeartbeatResponse()
			if err = s.roundTrip("broker", 4, beat, beaten); err == nil && beaten.ErrorCode == 25 && s.known(group) {
				return nil
			}
		}
		return errors.Join(fmt.Errorf("group %s has no coordinator", group), err)
	})
}

// known checks whether the coordinator knows all topics, by requesting an assignment for them in
// another group with the same coordinator.
func (s *side) known(group string) bool {
	n, err := s.partitions(model.OffsetsTopic)
	if err != nil || len(s.ids) == 0 {
		return err == nil
	}
	other := group + "-0"
	for i := 0; model.CoordinatorPartition(other, n) != model.CoordinatorPartition(group, n); i++ {
		other = fmt.Sprint(group, "-", i)
	}
	r := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	r.Group = other
	r.MemberID = fmt.Sprint("m", s.corr)
	r.RebalanceTimeoutMillis = 1000
	r.Topics = []kmsg.ConsumerGroupHeartbeatRequestTopic{}
	for name := range s.ids {
		r.SubscribedTopicNames = append(r.SubscribedTopicNames, name)
	}
	joined := kmsg.NewPtrConsumerGroupHeartbeatResponse()
	left := kmsg.NewPtrConsumerGroupHeartbeatResponse()
	err = s.roundTrip("broker", 1, r, joined)
	r.MemberEpoch = -1
	return errors.Join(err, s.roundTrip("broker", 1, r, left)) == nil && joined.Assignment != nil &&
		len(joined.Assignment.Topics) == len(s.ids)
}

// log returns the group's records in __consumer_offsets since the previous call in this run, one
// line per record. Consecutive records of one type are sorted, because Kafka writes members and
// topics in hash map order.
func (s *side) log(group string) (*normalizedResponse, error) {
	all, err := s.readLog(model.OffsetsTopic, group, func(key, value []byte) string {
		return s.showRecord(group, key, value)
	})
	if err != nil {
		return nil, err
	}
	a := newResponse()
	for len(all) > 0 {
		same := 1
		for same < len(all) && recordType(all[same]) == recordType(all[0]) {
			same++
		}
		slices.Sort(all[:same])
		for _, text := range all[:same] {
			a.add(fmt.Sprintf("record[%d]", len(a.paths)), text, nil)
		}
		all = all[same:]
	}
	if len(a.paths) == 0 {
		a.add("record", "none", nil)
	}
	return a, nil
}

// shareLog returns the records in __share_group_state of a group's state for partition 0 of a topic,
// since the previous call in this run.
func (s *side) shareLog(group, topic string) (*normalizedResponse, error) {
	of := share.Key{Group: group, Topic: s.ids[topic]}
	all, err := s.readLog(model.ShareStateTopic, of.String(), func(key, value []byte) string {
		var k record.ShareStateKey
		if k.Read(key[2:], 0) != nil || k.GroupID != group || k.TopicID != of.Topic || k.Partition != 0 {
			return ""
		}
		if value == nil {
			return fmt.Sprintf("key %d null", key[1])
		}
		snapshot := record.NewShareSnapshotValue()
		v := []coordinatorRecord{snapshot, record.NewShareUpdateValue()}[key[1]]
		err := v.Read(value[2:], int16(value[1]))
		snapshot.CreateTimestamp = min(snapshot.CreateTimestamp, 1)
		snapshot.WriteTimestamp = min(snapshot.WriteTimestamp, 1)
		// Kafka stores 0 both for leader epoch 0 and for an unknown one. Ottla must tell them apart to
		// detect a truncation, and stores the former as -1.
		snapshot.LeaderEpoch = max(snapshot.LeaderEpoch, 0)
		return fmt.Sprintf("key %d v%d %s %v", key[1], value[1], v, err)
	})
	a := newResponse()
	a.add("records", strconv.Itoa(len(all)), nil)
	for i, text := range all {
		a.add(fmt.Sprintf("record[%d]", i), text, nil)
	}
	return a, err
}

// readLog reads new records from the coordinator partition for id and formats them with show.
// Records for which show returns "" are omitted.
func (s *side) readLog(topic, id string, show func(key, value []byte) string) (all []string, err error) {
	n, err := s.partitions(topic)
	if err != nil {
		return nil, err
	}
	p := model.CoordinatorPartition(id, n)
	place := topic + " " + id
	at, _ := s.vars[place].(int64)
	for {
		batches, err := s.fetchOne(topic, p, at)
		if errors.Is(err, kerr.OffsetOutOfRange) { // every five minutes, the share coordinator deletes superseded records
			if at, err = s.logStart(topic, p); err == nil {
				batches, err = s.fetchOne(topic, p, at)
			}
		}
		if err != nil {
			return nil, err
		}
		if len(batches) == 0 {
			break
		}
		err = eachBatch(batches, func(b *kmsg.RecordBatch, records []kmsg.Record) error {
			at = b.FirstOffset + int64(b.LastOffsetDelta) + 1
			if b.Attributes&0x20 != 0 && s.pids[b.ProducerID] == 0 {
				return nil // skip a transaction marker written by another test run
			}
			for _, r := range records {
				text := fmt.Sprintf("end %x %x", r.Key, r.Value)
				if b.Attributes&0x20 == 0 {
					text = show(r.Key, r.Value)
				}
				if text != "" {
					all = append(all, s.showBatch(b)+text)
				}
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	s.vars[place] = at
	return all, nil
}

// eachBatch calls see for each complete batch in data, with its records.
func eachBatch(data []byte, see func(*kmsg.RecordBatch, []kmsg.Record) error) error {
	for len(data) > 61 && len(data) >= 12+u32(data[8:]) {
		var b kmsg.RecordBatch
		size := 12 + u32(data[8:])
		if err := b.ReadFrom(data[:size]); err != nil {
			return err
		}
		data = data[size:]
		var records []kmsg.Record
		for left := b.Records; len(left) > 0; {
			var r kmsg.Record
			if err := r.ReadFrom(left); err != nil {
				return err
			}
			left = left[len(r.AppendTo(nil)):]
			records = append(records, r)
		}
		if err := see(&b, records); err != nil {
			return err
		}
	}
	return nil
}

// showBatch formats the header of a record batch as a string without spaces.
func (s *side) showBatch(b *kmsg.RecordBatch) string {
	by := "-"
	if b.ProducerID >= 0 {
		by = fmt.Sprint("producer", s.pids[b.ProducerID])
	}
	return fmt.Sprintf("%s/%d/%d/%#x ", by, b.ProducerEpoch, b.FirstSequence, b.Attributes)
}

// recordType returns the part of a formatted record that identifies its type and whether it is a
// tombstone. Offset and classic group records are written one at a time, so each of them counts as
// a separate type.
func recordType(text string) string {
	words := strings.SplitN(text, " ", 4) // the batch header, "key", the record type
	gone := strings.HasSuffix(text, " null")
	if !gone && (words[2] == "1" || words[2] == "2") {
		return text
	}
	return words[2] + fmt.Sprint(gone)
}

func (s *side) partitions(topic string) (int, error) {
	req := kmsg.NewPtrMetadataRequest()
	t := kmsg.NewMetadataRequestTopic()
	t.Topic = &topic
	req.Topics = append(req.Topics, t)
	resp := kmsg.NewPtrMetadataResponse()
	if err := s.roundTrip("broker", 9, req, resp); err != nil {
		return 0, err
	}
	return len(resp.Topics[0].Partitions), kerrOf(resp.Topics[0].ErrorCode)
}

func (s *side) fetchOne(topic string, p int32, at int64) ([]byte, error) {
	req := kmsg.NewPtrFetchRequest()
	req.MaxBytes = 10 << 20
	req.SessionEpoch = -1
	t := kmsg.NewFetchRequestTopic()
	rp := kmsg.NewFetchRequestTopicPartition()
	t.Topic = topic
	rp.Partition = p
	rp.FetchOffset = at
	rp.PartitionMaxBytes = 10 << 20
	rp.CurrentLeaderEpoch = -1
	t.Partitions = append(t.Partitions, rp)
	req.Topics = append(req.Topics, t)
	resp := kmsg.NewPtrFetchResponse()
	if err := s.roundTrip("broker", 12, req, resp); err != nil {
		return nil, err
	}
	if len(resp.Topics) == 0 {
		return nil, nil
	}
	got := resp.Topics[0].Partitions[0]
	return got.RecordBatches, kerrOf(got.ErrorCode)
}

// logStart returns the log start offset of a partition.
func (s *side) logStart(topic string, p int32) (int64, error) {
	const earliest = -2
	asked := kmsg.NewListOffsetsRequestTopicPartition()
	asked.Partition = p
	asked.Timestamp = earliest
	req := kmsg.NewPtrListOffsetsRequest()
	req.Topics = []kmsg.ListOffsetsRequestTopic{
		{Topic: topic, Partitions: []kmsg.ListOffsetsRequestTopicPartition{asked}},
	}
	resp := kmsg.NewPtrListOffsetsResponse()
	if err := s.roundTrip("broker", 6, req, resp); err != nil {
		return 0, err
	}
	got := resp.Topics[0].Partitions[0]
	return got.Offset, kerrOf(got.ErrorCode)
}

// coordinatorRecord is a coordinator record that package record can decode.
type coordinatorRecord interface {
	Read(src []byte, version int16) error
	String() string
}

func groupRecord(typ int16) (key, value coordinatorRecord) {
	switch typ {
	case 3:
		return record.NewConsumerGroupMetadataKey(), record.NewConsumerGroupMetadataValue()
	case 4:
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

// showRecord formats a record of the group, or returns "" for other groups' records. It omits
// metadata hashes and offsets, which always differ between brokers.
func (s *side) showRecord(group string, key, value []byte) string {
	typ := int16(key[0])<<8 | int16(key[1])
	size := int(key[2])<<8 | int(key[3])
	// Kafka cannot undelete a topic, so it has no kept offsets (docs/formats/ottla.md).
	const keptOffset = 10_080
	if string(key[4:4+size]) != group || typ == keptOffset {
		return ""
	}
	what := fmt.Sprintf("key %d", typ)
	k, v := groupRecord(typ)
	if k == nil {
		return s.showOld(what, typ, key, value)
	}
	s.converted[group] = true
	if err := k.Read(key[2:], 0); err != nil {
		return fmt.Sprintf("%s: %v", what, err)
	}
	what += " " + k.String()
	if value == nil {
		return s.normalizeText(what + " null")
	}
	version := int16(value[0])<<8 | int16(value[1])
	if v == nil {
		return s.normalizeText(what + " value")
	}
	if err := v.Read(value[2:], version); err != nil {
		return fmt.Sprintf("%s: %v: %x", what, err, value)
	}
	switch v := v.(type) {
	case *record.ConsumerGroupMetadataValue:
		if v.MetadataHash != 0 {
			v.MetadataHash = 1
		}
	case *record.ConsumerGroupTargetAssignmentMemberValue:
		slices.SortFunc(v.TopicPartitions, func(a, b record.TargetTopicPartitions) int {
			return strings.Compare(s.names[a.TopicID], s.names[b.TopicID])
		})
	case *record.ConsumerGroupCurrentMemberAssignmentValue:
		for _, list := range [][]record.CurrentTopicPartitions{v.AssignedPartitions, v.PartitionsPendingRevocation} {
			slices.SortFunc(list, func(a, b record.CurrentTopicPartitions) int {
				return strings.Compare(s.names[a.TopicID], s.names[b.TopicID])
			})
		}
	case *record.StreamsGroupMetadataValue:
		if v.MetadataHash != 0 {
			v.MetadataHash = 1
		}
	case *record.StreamsGroupTargetAssignmentMetadataValue:
		v.AssignmentTimestamp = min(v.AssignmentTimestamp, 1)
	case *record.ShareGroupMetadataValue:
		if v.MetadataHash != 0 {
			v.MetadataHash = 1
		}
	case *record.ShareGroupTargetAssignmentMetadataValue:
		v.AssignmentTimestamp = min(v.AssignmentTimestamp, 1)
	case *record.ConsumerGroupRegularExpressionValue:
		v.Version = min(v.Version, 1)
		v.Timestamp = min(v.Timestamp, 1)
	case *record.ConsumerGroupTargetAssignmentMetadataValue:
		v.AssignmentTimestamp = min(v.AssignmentTimestamp, 1)
	}
	return s.normalizeText(fmt.Sprintf("%s v%d %s", what, version, v))
}

// showOld formats classic group records and committed offsets.
func (s *side) showOld(what string, typ int16, key, value []byte) string {
	switch typ {
	case 0, 1:
		return s.normalizeText(showOffset(what, key, value))
	case 2:
		return s.normalizeText(s.showClassic(what, key, value))
	}
	return fmt.Sprintf("%s %x %x", what, key, value)
}

func showOffset(what string, key, value []byte) string {
	var k kmsg.OffsetCommitKey
	if err := k.ReadFrom(key); err != nil {
		return fmt.Sprintf("%s: %v", what, err)
	}
	what += fmt.Sprintf(" %s/%d", k.Topic, k.Partition)
	if value == nil {
		return what + " null"
	}
	v := kmsg.NewOffsetCommitValue()
	if err := v.ReadFrom(value); err != nil {
		return fmt.Sprintf("%s: %v: %x", what, err, value)
	}
	kept := "for ever"
	if v.Version == 1 {
		kept = fmt.Sprint(v.ExpireTimestamp - v.CommitTimestamp)
	}
	return fmt.Sprintf("%s v%d offset=%d leaderEpoch=%d metadata=%s committed=%d kept=%s id=%v tags=%d",
		what, v.Version, v.Offset, v.LeaderEpoch, short([]byte(v.Metadata)), min(v.CommitTimestamp, 1), kept,
		model.UUID(v.TopicID), v.UnknownTags.Len())
}

func (s *side) showClassic(what string, key, value []byte) string {
	if value == nil {
		return what + " null"
	}
	v := kmsg.NewGroupMetadataValue()
	if err := v.ReadFrom(value); err != nil {
		return fmt.Sprintf("%s: %v: %x", what, err, value)
	}
	leader := show(v.Leader)
	if len(v.Members) > 1 && s.converted[string(key[4:])] {
		leader = "any"
	}
	text := fmt.Sprintf("%s v%d type=%q gen=%d protocol=%v leader=%v since=%d tags=%d", what, v.Version, v.ProtocolType,
		v.Generation, show(v.Protocol), leader, min(v.CurrentStateTimestamp, 1), v.UnknownTags.Len())
	var members []string // Kafka returns these in hash map order, so they are sorted before the comparison
	for _, m := range v.Members {
		members = append(members, s.normalizeText(fmt.Sprintf(
			" {%s instance=%s %s%s rebalance=%d session=%d subscription=%x assignment=%x tags=%d}",
			m.MemberID, show(m.InstanceID), m.ClientID, m.ClientHost, m.RebalanceTimeoutMillis, m.SessionTimeoutMillis,
			m.Subscription, m.Assignment, m.UnknownTags.Len())))
	}
	slices.Sort(members)
	return text + strings.Join(members, "")
}

func show(p *string) string {
	if p == nil {
		return "null"
	}
	return *p
}

// normalizeText replaces values that differ between runs with stable names.
func (s *side) normalizeText(text string) string {
	for id, name := range s.names {
		text = strings.ReplaceAll(text, model.UUID(id).String(), name)
	}
	for name, is := range s.vars {
		if p, ok := is.(string); ok && len(p) > 20 {
			text = strings.ReplaceAll(text, p, "$"+name)
		}
		if p, ok := is.(*string); ok && p != nil && len(*p) > 20 {
			text = strings.ReplaceAll(text, *p, "$"+name)
		}
	}
	text = strings.ReplaceAll(text, hex.EncodeToString([]byte(s.prefix)), "$")
	return s.roles.Replace(text)
}

// subscription($t … version=1 owned=$t/0 generation=3 rack=r) and assigned($t/0 …) encode the
// subscription and the assignment that classic consumers exchange.
func (s *side) subscription(n node) ([]byte, error) {
	m := kmsg.NewConsumerMemberMetadata()
	version, err := strconv.Atoi(n.arg("version", "3"))
	if err != nil {
		return nil, err
	}
	m.Version = int16(version)
	for _, t := range n.list {
		m.Topics = append(m.Topics, s.expand(t.text))
	}
	if owned := n.arg("owned", ""); owned != "" {
		topic, p, err := s.partition(owned)
		if err != nil {
			return nil, err
		}
		m.OwnedPartitions = []kmsg.ConsumerMemberMetadataOwnedPartition{{Topic: topic, Partitions: []int32{p}}}
	}
	if data := n.arg("data", ""); data != "" {
		m.UserData = []byte(data)
	}
	generation, err := strconv.Atoi(n.arg("generation", "-1"))
	m.Generation = int32(generation)
	return m.AppendTo(nil), err
}

func (s *side) assigned(n node) ([]byte, error) {
	m := kmsg.NewConsumerMemberAssignment()
	m.Version = 3
	for _, tp := range n.list {
		topic, p, err := s.partition(tp.text)
		if err != nil {
			return nil, err
		}
		if i := len(m.Topics) - 1; i >= 0 && m.Topics[i].Topic == topic {
			m.Topics[i].Partitions = append(m.Topics[i].Partitions, p)
			continue
		}
		m.Topics = append(m.Topics, kmsg.ConsumerMemberAssignmentTopic{Topic: topic, Partitions: []int32{p}})
	}
	return m.AppendTo(nil), nil
}

func (s *side) partition(text string) (string, int32, error) {
	topic, p, _ := strings.Cut(text, "/")
	i, err := strconv.Atoi(p)
	return s.expand(topic), int32(i), err
}
