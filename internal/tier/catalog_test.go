package tier_test

import (
	"fmt"
	"testing"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/status"
	"ottla.dev/ottla/internal/test/bubble"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/tiertest"
	"ottla.dev/ottla/internal/test/wait"
)

// In Apache Kafka, a failed initialization stopped all uploads silently until a restart (KAFKA-19425).
func TestACatalogThatCannotBeCreatedIsReportedAndRetried(t *testing.T) {
	props := tiertest.Props{"offsets.topic.replication.factor": "2", "ottla.rebalance.enable": "false"}
	withUploads(t, 1, props, nil, func(t *testing.T, u uploads) {
		u.Produce("t", 0, 0, 50)
		bubble.Elapse(2 * time.Minute)
		if u.gauge("ottla_node_conditions", "uploads_stalled") != 1 {
			t.Error("no condition reports that nothing is uploaded")
		}
		u.Join()
		u.expectStored(0, u.drained().RemoteEnd)
		if u.gauge("ottla_node_conditions", "uploads_stalled") != 0 {
			t.Error("the condition outlasts its cause")
		}
	})
}

// Kafka's __remote_log_metadata grows with every segment, and is replayed at each start (KAFKA-19599).
func TestTheCatalogDoesNotGrowWithTheSegments(t *testing.T) {
	const (
		segments = 1000
		limit    = 2<<20 + 100_000 // the active segment, and the chain's latest record before it
	)
	withUploads(t, 1, nil, tiertest.Props{"internal.segment.bytes": "4096"}, func(t *testing.T, u uploads) {
		u.Produce("t", 0, 0, 3*segments)
		s := u.await("the uploads", func(s status.Partition) bool { return s.LocalBytes <= 4096 })
		if s.RemoteSegments < segments-1 {
			t.Fatalf("only %d segments were uploaded", s.RemoteSegments)
		}
		wait.Until(u.T, fmt.Sprintf("a catalog of at most %d bytes", limit), func() bool {
			return u.catalogBytes() <= limit
		})
		u.Stop(u.Nodes[0])
		gets := u.Store.Counts().Gets
		u.Start(u.Nodes[0])
		if got := u.status(); got.RemoteSegments != s.RemoteSegments || u.Store.Counts().Gets != gets {
			t.Errorf("the start has read %d objects, and found %+v", u.Store.Counts().Gets-gets, got)
		}
	})
}

// catalogBytes returns the size of __ottla_tier on the first node.
func (u uploads) catalogBytes() (size int64) {
	dirs, err := u.Admin().DescribeBrokerLogDirs(u.Context(), u.Nodes[0].ID, nil)
	if err != nil {
		u.T.Fatal(err)
	}
	for _, p := range dirs[memcluster.DataDir].Topics[model.TierTopic] {
		size += p.Size
	}
	return size
}
