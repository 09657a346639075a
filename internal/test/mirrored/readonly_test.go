package mirrored

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/coord"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/bubble"
	"ottla.dev/ottla/internal/test/tiertest"
	"ottla.dev/ottla/internal/test/wait"
)

func (c cluster) setReadOnly(readOnly bool) error {
	req := standbyop.ReadOnlyRequest{Topics: []string{topic}, ReadOnly: readOnly}
	_, err := operation.Call[struct{}](c.Context(), c.Client().Broker(int(c.Running().ID)), standbyop.SetReadOnly, req)
	return err
}

// expectRejections checks the ways in which a client could change the topic.
func (c cluster) expectRejections(message string) {
	c.T.Helper()
	began := time.Now()
	if err := c.send(c.Client(), "x"); !errors.Is(err, kerr.PolicyViolation) || time.Since(began) > 5*time.Second {
		c.T.Errorf("a producer got %v after %v", err, time.Since(began))
	}
	req := kmsg.NewPtrProduceRequest()
	req.Acks = -1
	req.Topics = []kmsg.ProduceRequestTopic{{
		Topic:      topic,
		TopicID:    replica(c.leader()).Topic.ID,
		Partitions: []kmsg.ProduceRequestTopicPartition{{Records: numbered(0, 1)[0]}},
	}}
	resp, err := req.RequestWith(c.Context(), c.Client().Broker(int(c.leader().ID)))
	must(c.T, err)
	if got := resp.Topics[0].Partitions[0].ErrorMessage; got == nil || !strings.Contains(*got, message) {
		c.T.Errorf("the response lacks %q: %+v", message, resp)
	}

	deleted, err := c.Admin().DeleteRecords(c.Context(), kadm.Offsets{topic: {0: {Topic: topic, At: 1}}})
	if err != nil || !errors.Is(deleted.Error(), kerr.PolicyViolation) {
		c.T.Errorf("DeleteRecords: %v, %v", deleted, err)
	}
	if err := replica(c.leader()).Import(c.Context(), numbered(0, 1), false); !errors.Is(err, broker.ErrReadOnly) {
		c.T.Errorf("an import got %v", err)
	}
}

func TestNothingElseTakesAnOffsetInAMirror(t *testing.T) {
	withMirror(t, 1, nil, func(t *testing.T, c cluster) {
		c.copy(numbered(0, 3)...)
		c.change(mirror.Change{Gaps: []mirror.PartitionGaps{
			{TopicIDPartition: first, Gaps: []mirror.Range{{First: 9, End: afterGap}}},
		}})
		c.expectRejections("`ottla standby promote dr`")
		written := make(chan error, 1)
		marker := coord.Marker{Producer: model.Producer{ID: 1}}
		c.leader().Broker().WriteMarker(model.TopicPartition{Topic: topic}, marker, func(err error) { written <- err })
		must(t, <-written)
		must(t, c.setReadOnly(false))
		c.expectRejections("dr")
		c.expectEnd(3)
	})
}

func TestUncleanLeaderLeavesTheTransactionsOfAMirrorOpen(t *testing.T) {
	withMirror(t, 2, tiertest.Props{"unclean.leader.election.enable": "true"}, func(t *testing.T, c cluster) {
		c.copy(inTxn(1, "open"))
		away := c.followers()[0]
		c.Stop(away)
		c.copy(numbered(1, 3)...)
		c.Stop(c.leader())
		c.Start(away)
		c.expectEnd(1)
		if late := away.Broker().LateTransactions(time.Now().Add(time.Hour), time.Minute); late != 0 {
			t.Errorf("%d transactions count as hanging", late)
		}
	})
}

func TestMirrorStartsWhereItIsToldTo(t *testing.T) {
	tiered := tiertest.Tiered()
	tiered["retention.ms"] = "1000"
	tiered["local.retention.ms"] = "500"
	for name, configs := range map[string]tiertest.Props{
		"local":     {"retention.ms": "1000"},
		"compacted": {"cleanup.policy": "compact"},
		"tiered":    tiered,
	} {
		t.Run(name, func(t *testing.T) {
			withMirror(t, 1, configs, func(t *testing.T, c cluster) {
				c.copy(numbered(0, 60)...)
				if name == "tiered" {
					c.tierBelow(60)
				}
				bubble.Elapse(10 * time.Second)
				c.Expect(topic, 0, 0, 60)
				for to, want := range []int64{0, 20, 40, 60, 60} {
					must(t, c.leader().Broker().RaiseMirrorStart(c.Context(), replica(c.leader()), model.Offset(20*to)))
					if got := c.Offset(topic, 0, tiertest.Earliest); got != want {
						t.Errorf("the log starts at %d, want %d", got, want)
					}
				}
			})
		})
	}
}

func TestReadOnlyTopicKeepsItsRecordsAndGetsItsMarkers(t *testing.T) {
	run(t, 2, func(t *testing.T, c cluster) {
		c.CreateTopic(topic, 1, tiertest.Props{"retention.ms": "20000"})
		producer := c.beginTxn("open")
		must(t, c.setReadOnly(true))
		c.expectRejections("a standby is taking it over")
		must(t, producer.EndTransaction(c.Context(), kgo.TryCommit))
		bubble.Elapse(time.Minute)
		c.expect(0, "0=open")

		got, err := operation.Call[standbyop.StatesResponse](
			c.Context(), c.Client(), standbyop.States, standbyop.StatesRequest{})
		if err != nil || len(got.Topics) != 1 || got.Topics[topic].State != mirror.ReadOnly {
			t.Errorf("the states are %+v, %v", got, err)
		}
		must(t, c.setReadOnly(false))
		must(t, c.send(c.Client(), "again"))
	})
}

func TestNoRecordLandsAfterSetReadOnly(t *testing.T) {
	slow := vfs.Rule{Kind: vfs.OpWrite, Path: "*.log", Delay: 700 * time.Millisecond}
	for name, stalled := range map[string]string{"in flight": "/data/t-0", "held": "/data/__transaction_state-*"} {
		t.Run(name, func(t *testing.T) {
			run(t, 1, func(t *testing.T, c cluster) {
				c.CreateTopic(topic, 1, nil)
				producer := c.beginTxn("first")
				must(t, producer.EndTransaction(c.Context(), kgo.TryCommit))
				c.expect(0, "0=first")
				bubble.Elapse(time.Second)

				slow.Path = stalled + "/*.log"
				rule := c.leader().Faults().Add(slow)
				must(t, producer.BeginTransaction())
				result := make(chan error, 1)
				go func() { result <- c.send(producer, "late") }()
				wait.Until(t, "the write", func() bool { return rule.Hits() > 0 })
				must(t, c.setReadOnly(true))
				end := replica(c.leader()).High()
				if err := <-result; (err == nil) != (name == "in flight") {
					t.Errorf("the producer got %v", err)
				}
				bubble.Elapse(5 * time.Second)
				c.expectEnd(int64(end))
			})
		})
	}
}
