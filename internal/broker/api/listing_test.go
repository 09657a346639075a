package api

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/coord"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/opentxn"
	"ottla.dev/ottla/internal/kafka/ottlatag"
	"ottla.dev/ottla/internal/test/wait"
)

// awaitListingsReleased waits until no response holds memory.
func (w *fixture) awaitListingsReleased() {
	w.t.Helper()
	budget := w.s.listings
	wait.Until(w.t, "the release of the listings", func() bool { return budget.bytes.TryAcquire(budget.size) })
	budget.bytes.Release(budget.size)
}

func TestAListOfGroupsIsCompleteOrAnError(t *testing.T) {
	const groups = 100
	w := newFixture(t, model.OffsetsTopic, map[string]func() coord.Machine{model.OffsetsTopic: newGroups}, 1)
	list := func(version int16) *kmsg.ListGroupsResponse {
		return w.request(&kmsg.ListGroupsRequest{Version: version}).(*kmsg.ListGroupsResponse)
	}
	name := func(i int) string { return fmt.Sprintf("%03d%s", i, strings.Repeat("x", 1000)) }
	for i := range groups {
		commit := &kmsg.OffsetCommitRequest{Version: 8, Group: name(groups - 1 - i), Generation: -1}
		commit.Topics = []kmsg.OffsetCommitRequestTopic{
			{Topic: model.OffsetsTopic, Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: 1}}},
		}
		wait.For(t, "a commit", func() error {
			return kerr.ErrorForCode(w.request(commit).(*kmsg.OffsetCommitResponse).Topics[0].Partitions[0].ErrorCode)
		})
	}
	for version := range int16(6) {
		resp := list(version)
		if resp.ErrorCode != 0 || len(resp.Groups) != groups {
			t.Fatalf("version %d lists %d groups, with error %d", version, len(resp.Groups), resp.ErrorCode)
		}
		for i, g := range resp.Groups {
			if g.Group != name(i) || version >= 4 && g.GroupState != "Empty" ||
				version >= 5 && g.GroupType != "classic" {
				t.Fatalf("version %d: group %d is %+v", version, i, g)
			}
		}
	}
	w.awaitListingsReleased()

	budget := w.s.listings
	budget.bytes.TryAcquire(budget.size)
	if resp := list(5); resp.ErrorCode != kerr.CoordinatorLoadInProgress.Code || len(resp.Groups) > 0 {
		t.Errorf("without free memory, the list has %d groups and error %d", len(resp.Groups), resp.ErrorCode)
	}
	w.s.listings = newListingBudget(smallListing + 1)
	if resp := list(5); resp.ErrorCode != kerr.MessageTooLarge.Code || len(resp.Groups) > 0 {
		t.Errorf("beyond the budget, the list has %d groups and error %d", len(resp.Groups), resp.ErrorCode)
	}
}

// startProducer writes the first record of a producer to partition 0 of the topic t.
func (w *fixture) startProducer(id int64, transactional bool) {
	w.t.Helper()
	record := kmsg.Record{Length: 6}
	b := kmsg.RecordBatch{Magic: 2, ProducerID: id, NumRecords: 1, Records: record.AppendTo(nil)}
	req := &kmsg.ProduceRequest{Version: 9, Acks: -1, TimeoutMillis: 60_000}
	if transactional {
		b.Attributes = 0x10
		req.TransactionID = new("id")
	}
	const lengthAt = 8
	const crcAt = 17
	raw := b.AppendTo(nil)
	binary.BigEndian.PutUint32(raw[lengthAt:], uint32(len(raw)-lengthAt-4))
	binary.BigEndian.PutUint32(raw[crcAt:], crc32.Checksum(raw[crcAt+4:], crc32.MakeTable(crc32.Castagnoli)))
	req.Topics = []kmsg.ProduceRequestTopic{
		{Topic: "t", Partitions: []kmsg.ProduceRequestTopicPartition{{Records: raw}}},
	}
	if p := w.request(req).(*kmsg.ProduceResponse).Topics[0].Partitions[0]; p.ErrorCode != 0 {
		w.t.Fatalf("producer %d: %v", id, kerr.ErrorForCode(p.ErrorCode))
	}
}

func TestDescribeProducersReturnsWhatFitsAndOpenTransactionsOnRequest(t *testing.T) {
	const producers = smallListing/producerSize + 1
	const inTxn = 7
	w := newFixture(t, "t", nil, 1)
	w.s.listings = newListingBudget(producers * producerSize)
	for id := range int64(producers) {
		w.startProducer(id, id == inTxn)
	}
	req := &kmsg.DescribeProducersRequest{
		Topics: []kmsg.DescribeProducersRequestTopic{{Topic: "t", Partitions: []int32{0, 0, 9}}},
	}
	got := w.request(req).(*kmsg.DescribeProducersResponse).Topics[0].Partitions
	if got[0].ErrorCode != 0 || len(got[0].ActiveProducers) != producers {
		t.Fatalf("the partition has %d producers and error %d", len(got[0].ActiveProducers), got[0].ErrorCode)
	}
	if got[1].ErrorCode != kerr.MessageTooLarge.Code || len(got[1].ActiveProducers) > 0 {
		t.Errorf("the partition that does not fit has error %d", got[1].ErrorCode)
	}
	if got[2].Partition != 9 || got[2].ErrorCode != kerr.UnknownTopicOrPartition.Code {
		t.Errorf("the missing partition is %+v", got[2])
	}
	w.awaitListingsReleased()

	req.UnknownTags.Set(ottlatag.OpenTransactions, []byte(opentxn.Only))
	open := w.request(req).(*kmsg.DescribeProducersResponse).Topics[0].Partitions[1].ActiveProducers
	if len(open) != 1 || open[0].ProducerID != inTxn || open[0].CurrentTxnStartOffset != inTxn {
		t.Errorf("the open transactions are %+v", open)
	}
}
