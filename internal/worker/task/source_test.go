package task

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/test/bubble"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/worker/store"
)

// filePartition is the only source partition of the tests. Its offset is the value of the last record.
const filePartition = `{"file":"a"}`

type lastValue struct {
	Value string `json:"value"`
}

// sourceRig is a running source task whose records the test emits.
type sourceRig struct {
	rig
	task    connect.SourceTask
	offsets *store.Offsets
	stop    func() error
}

// startSource starts a source task. edit, if not nil, changes the task's config.
func (r rig) startSource(overrides props, edit func(*Config)) *sourceRig {
	r.T.Helper()
	tasks := make(chan connect.SourceTask, 1)
	connector := connect.Connector{Source: func(ctx context.Context, _ connect.Env, task connect.SourceTask) error {
		tasks <- task
		<-ctx.Done()
		return ctx.Err()
	}}
	cfg := newConfig(r.T, connector, overrides)
	topic := store.Topic{Name: "offsets", Partitions: 1, ReplicationFactor: 1, Transactional: true, Log: cfg.Env.Log}
	offsets, err := store.OpenOffsets(r.Context(), r.client("admin", memcluster.ClientHost).Options, topic, nil)
	check(r.T, err)
	r.T.Cleanup(offsets.Close)
	cfg.Offsets = offsets
	if edit != nil {
		edit(&cfg)
	}
	s := &sourceRig{rig: r, offsets: offsets, stop: r.run(cfg)}
	select {
	case s.task = <-tasks:
	case <-r.Context().Done():
		r.T.Fatalf("the source has not started: %v", s.stop())
	}
	return s
}

// exactlyOnce makes a source transactional. Within a test, it commits only on request and when it stops.
func exactlyOnce(cfg *Config) {
	cfg.TransactionalID = "source"
	cfg.CommitInterval = 10 * time.Minute
}

// emit emits a record with a position for each word of values, and returns the first error.
func (s *sourceRig) emit(topic, values string) error {
	for value := range strings.FieldsSeq(values) {
		record := &connect.SourceRecord{
			Record:   connect.Record{Topic: topic, Value: value},
			Position: connect.Position{Partition: filePartition, Offset: lastValue{value}},
		}
		if err := s.task.Emit(s.Context(), record); err != nil {
			return err
		}
	}
	return nil
}

// wantPosition checks the position in the offsets topic. want is empty if there must be none.
func (s *sourceRig) wantPosition(want string) {
	s.T.Helper()
	check(s.T, s.offsets.Sync(s.Context()))
	var got lastValue
	if _, err := s.task.Offset(s.Context(), filePartition, &got); err != nil || got.Value != want {
		s.T.Errorf("the stored position is %q (error %v), want %q", got.Value, err, want)
	}
}

func TestAPositionIsStoredOnlyAfterItsRecordsAreAcknowledged(t *testing.T) {
	withCluster(t, func(t *testing.T, r rig) {
		s := r.startSource(nil, nil)
		check(t, s.emit("orders", "a"))
		bubble.Elapse(settled)
		s.wantPosition("a")

		r.Net.Cut(producerHost, r.Nodes[0].Host, true)
		check(t, s.emit("orders", "b c"))
		bubble.Elapse(settled)
		s.wantPosition("a")

		r.Net.Cut(producerHost, r.Nodes[0].Host, false)
		bubble.Elapse(settled)
		s.wantPosition("c")
		r.wantTopic("orders", "a b c")
	})
}

func TestARecordThatKafkaRejectsFailsTheSourceWithoutACommit(t *testing.T) {
	withCluster(t, func(t *testing.T, r rig) {
		r.CreateTopic("compacted", 1, props{"cleanup.policy": "compact"}) // rejects records without a key
		s := r.startSource(props{"errors.tolerance": "all"}, nil)
		check(t, s.emit("compacted", "a"))
		bubble.Elapse(settled)
		if err := s.stop(); !errors.Is(err, kerr.InvalidRecord) {
			t.Errorf("the task ended with %v, want INVALID_RECORD", err)
		}
		s.wantPosition("")
	})
}

func TestASourceThatHasLostItsTaskStoresNoPosition(t *testing.T) {
	withCluster(t, func(t *testing.T, r rig) {
		errReassigned := errors.New("another worker has the task")
		s := r.startSource(nil, func(cfg *Config) {
			cfg.Confirm = func(context.Context) error { return errReassigned }
		})
		check(t, s.emit("orders", "a"))
		bubble.Elapse(settled)
		if err := s.stop(); !errors.Is(err, errReassigned) {
			t.Errorf("the task ended with %v, want %v", err, errReassigned)
		}
		s.wantPosition("")
	})
}

func TestToleranceOfASourceSkipsOnlyBadRecords(t *testing.T) {
	for name, c := range map[string]struct {
		tolerance, values string
		err               error
		topic, position   string
	}{
		"bad record":           {"none", "a malformed c", errMalformed, "a", "a"},
		"tolerated record":     {"all", "a malformed c", nil, "a c", "c"},
		"tolerated at the end": {"all", "a malformed", nil, "a", "malformed"},
		"outage":               {"all", "a unreachable c", errUnreachable, "a", "a"},
	} {
		t.Run(name, func(t *testing.T) {
			withCluster(t, func(t *testing.T, r rig) {
				s := r.startSource(props{"errors.tolerance": c.tolerance, "errors.retry.timeout": "0"}, nil)
				if err := s.emit("orders", c.values); !errors.Is(err, c.err) {
					t.Errorf("Emit returned %v, want %v", err, c.err)
				}
				check(t, s.stop()) // commits
				r.wantTopic("orders", c.topic)
				s.wantPosition(c.position)
			})
		})
	}
}

func TestAnExactlyOnceSourceCommitsRecordsWithTheirPosition(t *testing.T) {
	withCluster(t, func(t *testing.T, r rig) {
		s := r.startSource(props{"transaction.boundary": "interval"}, exactlyOnce)
		check(t, s.emit("orders", "a b"))
		r.wantTopic("orders", "")
		s.wantPosition("")
		check(t, s.task.Commit(t.Context()))
		r.wantTopic("orders", "a b")
		s.wantPosition("b")

		// A restart would repeat a record that follows the last position, so the stop aborts the transaction.
		check(t, s.emit("orders", "c"))
		check(t, s.task.Emit(t.Context(), &connect.SourceRecord{Record: connect.Record{Topic: "orders", Value: "d"}}))
		check(t, s.stop())
		r.produce("orders", "later")
		r.wantTopic("orders", "a b later")
		s.wantPosition("b")
	})
}

func TestAnExactlyOnceSourceFencesItsPredecessor(t *testing.T) {
	withCluster(t, func(t *testing.T, r rig) {
		old := r.startSource(props{"transaction.boundary": "interval"}, exactlyOnce)
		check(t, old.emit("orders", "old"))
		bubble.Elapse(time.Second)

		s := r.startSource(props{"transaction.boundary": "interval"}, exactlyOnce)
		check(t, s.emit("orders", "new"))
		check(t, s.task.Commit(t.Context()))
		if err := old.task.Commit(t.Context()); err == nil {
			t.Error("the predecessor could still commit")
		}
		r.wantTopic("orders", "new")
		s.wantPosition("new")
	})
}
