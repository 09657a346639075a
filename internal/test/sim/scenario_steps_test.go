package sim

import (
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
)

// singleCopy returns properties with which a leader acknowledges records alone.
func singleCopy() map[string]string {
	return map[string]string{"min.insync.replicas": "1", "auto.leader.rebalance.enable": "false"}
}

// singleCompactedCopy is singleCopy with an eager cleaner.
func singleCompactedCopy() map[string]string {
	props := singleCopy()
	props["log.cleanup.policy"] = "compact,delete"
	props["log.cleaner.backoff.ms"] = "500"
	props["log.cleaner.min.cleanable.ratio"] = "0"
	props["log.cleaner.dedupe.buffer.size"] = "1048576"
	return props
}

// awaitOperator starts all nodes, checks that the partition waits, and accepts the loss.
func (s *scenario) awaitOperator() {
	s.t.Helper()
	s.startAll()
	s.watchFor(8 * time.Second)
	if meta := s.partition(s.p); meta.Leader != model.NoNode {
		s.t.Fatalf("the partition does not wait: %+v", meta)
	}
	s.must("all in sync", s.inSync)
}

// activeBatches returns the number of batches in the last segment of a replica.
func (s *scenario) activeBatches(h *host) int {
	all := s.batches(h.disk, s.p)
	active := all[len(all)-1].file
	return len(all) - slices.IndexFunc(all, func(b stored) bool { return b.file == active })
}

// lastBatch returns the index of a replica's last batch.
func (s *scenario) lastBatch(h *host) int { return len(s.batches(h.disk, s.p)) - 1 }

// stopAll stops the followers and then the leader, which remains the only eligible replica.
func (s *scenario) stopAll() {
	for _, h := range slices.Backward(s.replicas) {
		h.stop()
	}
}

// expectRecords checks that a consumer reads exactly the given records.
func (s *scenario) expectRecords(want []rec) {
	s.t.Helper()
	if got := s.readRecords(); !slices.Equal(got, want) {
		s.t.Errorf("%d records can be read, up to offset %d; want %d, up to offset %d",
			len(got), got[len(got)-1].offset, len(want), want[len(want)-1].offset)
	}
}

func (s *scenario) readRecords() []rec {
	all, _ := s.readFinal([]part{s.p})
	return all[s.p]
}

// isolateSecond leaves only the second replica running, as the leader.
func (s *scenario) isolateSecond() *host {
	s.replicas[0].stop()
	s.replicas[2].stop()
	s.watchFor(2 * time.Second)
	return s.replicas[1]
}

// rollAndClean starts a segment and lets the cleaner process the others.
func (s *scenario) rollAndClean(leader *host) {
	for s.activeBatches(leader) != 1 {
		s.produce(1)
	}
	s.watchFor(2 * time.Second)
}

func (s *scenario) appendKey(o batch.BuilderOptions, key, value string) {
	record := plainRecord(value)
	record.key = key
	s.must("an ack", func() string {
		leader := s.host(s.partition(s.p).Leader)
		req := s.produceRequest(s.p, -1, build(o, []rec{record}))
		if o.Transactional {
			req.TransactionID = kmsg.StringPtr("t")
		}
		resp, err := one[*kmsg.ProduceResponse](s.admin, leader.name+":9092", 11, req)
		if err != nil {
			return err.Error()
		}
		if code := resp.Topics[0].Partitions[0].ErrorCode; code != 0 {
			return fmt.Sprint("code ", code)
		}
		return ""
	})
}

func (s *scenario) distinctKeys(count int) {
	for i := range count {
		s.appendKey(batch.Plain(0, model.NoEpoch), fmt.Sprint("key", i), "value")
	}
}

// endTxn writes a marker as the coordinator would.
func (s *scenario) endTxn(producer model.Producer, commit bool) {
	req := kmsg.NewPtrWriteTxnMarkersRequest()
	req.Markers = []kmsg.WriteTxnMarkersRequestMarker{{
		ProducerID: producer.ID,
		Committed:  commit,
		Topics:     []kmsg.WriteTxnMarkersRequestMarkerTopic{{Topic: "p", Partitions: []int32{0}}},
	}}
	leader := s.host(s.partition(s.p).Leader)
	resp, err := one[*kmsg.WriteTxnMarkersResponse](s.admin, leader.name+":9092", 1, req)
	if err != nil || resp.Markers[0].Topics[0].Partitions[0].ErrorCode != 0 {
		s.t.Fatal(resp, err)
	}
}

// latestValues returns the value of each key, which does not depend on how far a replica has compacted.
func (s *scenario) latestValues() map[string]string {
	values := make(map[string]string)
	for _, r := range s.readRecords() {
		values[r.key] = r.value
	}
	return values
}
