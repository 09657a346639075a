package task

import (
	"context"
	"errors"
	"maps"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/test/bubble"
	"ottla.dev/ottla/internal/test/memcluster"
)

var (
	errRejected = errors.New("the target rejects the record")
	errTarget   = errors.New("the target has failed")
)

// listSink appends the values of its records to a list. It rejects the value "rejected". At the value "fails", Put
// fails as a whole, and at "partial" it fails but keeps the records before the value.
type listSink struct {
	task connect.SinkTask

	mu      sync.Mutex
	written []string
	pending map[connect.TopicPartition]int64 // what a bufferedSink reports as unwritten
	broken  string                           // the topic that cannot be written
}

func (s *listSink) Put(ctx context.Context, records []*connect.SinkRecord) error {
	var values []string
	var err error
	for i := 0; i < len(records) && err == nil; i++ {
		switch r := records[i]; {
		case s.isBroken(r.Topic):
			return connect.TopicError{Topic: r.Topic, Err: errTarget}
		case r.Value == "fails":
			return errTarget
		case r.Value == "partial":
			err = connect.PartialError{Written: i, Err: errTarget}
		case r.Value == "rejected":
			if err := s.task.Reject(ctx, r, errRejected); err != nil {
				return err
			}
		default:
			values = append(values, r.Value.(string))
		}
	}
	s.locked(func() { s.written = append(s.written, values...) })
	return err
}

func (s *listSink) Close() error { return nil }

func (s *listSink) locked(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
}

func (s *listSink) isBroken(topic string) (broken bool) {
	s.locked(func() { broken = topic == s.broken })
	return broken
}

// bufferedSink is a listSink that implements connect.BufferedSink.
type bufferedSink struct{ *listSink }

func (s bufferedSink) Flush(context.Context) (pending map[connect.TopicPartition]int64, _ error) {
	s.locked(func() { pending = s.pending })
	return pending, nil
}

func (bufferedSink) Revoke([]connect.TopicPartition) {}

// isolatingSink is a listSink that implements connect.IsolatingSink.
type isolatingSink struct{ *listSink }

func (isolatingSink) NeedsAllRows(context.Context, string) (bool, error) { return false, nil }

func (isolatingSink) IsolatesTopics() bool { return true }

// startSink starts a sink task, by default of the topic "orders". sink is list itself, or a type that embeds it.
func (r rig) startSink(list *listSink, sink connect.Sink, overrides props) (_ *Meter, stop func() error) {
	r.T.Helper()
	open := func(_ context.Context, _ connect.Env, task connect.SinkTask) (connect.Sink, error) {
		list.task = task
		return sink, nil
	}
	all := props{"topics": "orders", "errors.retry.timeout": "0"}
	maps.Copy(all, overrides)
	cfg := newConfig(r.T, connect.Connector{Sink: open}, all)
	shared, err := NewShared(r.client("consumer", memcluster.ClientHost), retry.NewSchedule())
	check(r.T, err)
	r.T.Cleanup(shared.Close)
	cfg.Shared = shared
	stop = r.run(cfg)
	bubble.Elapse(settled)
	return cfg.Meter, stop
}

func (r rig) wantWritten(list *listSink, want string) {
	r.T.Helper()
	var got string
	list.locked(func() { got = strings.Join(list.written, " ") })
	if got != want {
		r.T.Errorf("the sink has written %q, want %q", got, want)
	}
}

// wantCommitted checks the offset of the sink's group in partition 0 of a topic. No offset counts as 0.
func (r rig) wantCommitted(topic string, want int64) {
	r.T.Helper()
	admin := r.Admin()
	defer admin.Close()
	offsets, err := admin.FetchOffsets(r.Context(), "connect-"+connectorName)
	check(r.T, err)
	if got, _ := offsets.Lookup(topic, 0); got.At != want {
		r.T.Errorf("the committed offset of %s is %d, want %d", topic, got.At, want)
	}
}

// deadLetters returns the properties with which a sink skips bad records and copies them to the topic "dead".
func deadLetters() props {
	return props{
		"errors.tolerance":                              "all",
		"errors.deadletterqueue.topic.name":             "dead",
		"errors.deadletterqueue.context.headers.enable": "true",
	}
}

// The topic has the values a, b, the value of the case, and d.
func TestASinkCommitsOnlyWhatItHasWrittenOrSkipped(t *testing.T) {
	tolerant := props{"errors.tolerance": "all"}
	for name, c := range map[string]struct {
		props     props
		value     string
		err       error
		written   string
		committed int64
	}{
		"good records":        {nil, "c", nil, "a b c d", 4},
		"bad record":          {nil, "malformed", errMalformed, "a b", 2},
		"tolerated record":    {tolerant, "malformed", nil, "a b d", 4},
		"outage":              {tolerant, "unreachable", errUnreachable, "a b", 2},
		"rejected record":     {nil, "rejected", errRejected, "", 0},
		"failed Put":          {tolerant, "fails", errTarget, "", 0},
		"partly finished Put": {nil, "partial", errTarget, "a b", 2},
	} {
		t.Run(name, func(t *testing.T) {
			withCluster(t, func(t *testing.T, r rig) {
				r.produce("orders", "a b "+c.value+" d")
				list := new(listSink)
				_, stop := r.startSink(list, list, c.props)
				r.wantWritten(list, c.written)
				r.wantCommitted("orders", c.committed)
				if err := stop(); !errors.Is(err, c.err) {
					t.Errorf("the task ended with %v, want %v", err, c.err)
				}
			})
		})
	}
}

func TestASinkResumesAtTheFirstRecordThatWasStillBuffered(t *testing.T) {
	withCluster(t, func(t *testing.T, r rig) {
		r.produce("orders", "a b c")
		first := &listSink{pending: map[connect.TopicPartition]int64{{Topic: "orders"}: 1}}
		_, stop := r.startSink(first, bufferedSink{first}, nil)
		check(t, stop())
		r.wantWritten(first, "a b c")
		r.wantCommitted("orders", 1)

		second := new(listSink)
		r.startSink(second, bufferedSink{second}, nil)
		r.wantWritten(second, "b c")
		r.wantCommitted("orders", 3)
	})
}

func TestADeadLetterHasTheOriginalBytesAndTheCause(t *testing.T) {
	withCluster(t, func(t *testing.T, r rig) {
		r.produce("orders", "a malformed rejected d")
		list := new(listSink)
		meter, _ := r.startSink(list, list, deadLetters())
		r.wantWritten(list, "a d")
		r.wantCommitted("orders", 4)

		var got []string
		for _, letter := range r.consume("dead") {
			headers := props{}
			for _, h := range letter.Headers {
				headers[strings.TrimPrefix(h.Key, "__connect.errors.")] = string(h.Value)
			}
			got = append(got, string(letter.Value), headers["topic"], headers["offset"], headers["stage"])
		}
		if want := "malformed orders 1 VALUE_CONVERTER rejected orders 2 TASK_PUT"; strings.Join(got, " ") != want {
			t.Errorf("got the dead letters %q, want %q", got, want)
		}
		if d := meter.Details(); d.Records != 2 || d.Skipped != 2 || d.DeadLetters != 2 {
			t.Errorf("got %d records, %d skipped and %d dead letters, want 2 each", d.Records, d.Skipped, d.DeadLetters)
		}
	})
}

func TestNoOffsetIsCommittedPastALostDeadLetter(t *testing.T) {
	withCluster(t, func(t *testing.T, r rig) {
		r.CreateTopic("dead", 1, props{"cleanup.policy": "compact"}) // rejects records without a key
		r.produce("orders", "malformed b")
		list := new(listSink)
		_, stop := r.startSink(list, list, deadLetters())
		if err := stop(); !errors.Is(err, kerr.InvalidRecord) {
			t.Errorf("the task ended with %v, want INVALID_RECORD", err)
		}
		r.wantCommitted("orders", 0)
	})
}

func TestAHeldTopicWaitsWhileTheOtherTopicsContinue(t *testing.T) {
	withCluster(t, func(t *testing.T, r rig) {
		r.CreateTopic("customers", 1, nil)
		r.produce("orders", "order1")
		list := &listSink{broken: "orders"}
		meter, stop := r.startSink(list, isolatingSink{list}, props{"topics": "orders,customers"})
		r.produce("orders", "order2")
		r.produce("customers", "customer1")
		bubble.Elapse(settled)
		r.wantWritten(list, "customer1")
		r.wantCommitted("orders", 0)
		r.wantCommitted("customers", 1)
		tables := meter.Details().Tables
		if len(tables) != 1 || tables[0].Table != "orders" || tables[0].State != connectstatus.TableHeld {
			t.Errorf("the status has %+v, want the held topic orders", tables)
		}

		list.locked(func() { list.broken = "" })
		bubble.Elapse(settled)
		r.wantWritten(list, "customer1 order1 order2")
		r.wantCommitted("orders", 2)
		if tables := meter.Details().Tables; len(tables) > 0 {
			t.Errorf("the status still has %+v", tables)
		}
		check(t, stop())
	})
}
