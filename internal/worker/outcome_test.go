package worker_test

import (
	"context"
	"errors"
	"strings"
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/test/workertest"
	"ottla.dev/ottla/internal/worker"
)

// failingOnce fails at the value "c" the first time that it sees it.
type failingOnce struct {
	*rig
	failed *bool
}

func (f failingOnce) Put(_ context.Context, records []*connect.SinkRecord) (err error) {
	f.locked(func() {
		for i, record := range records {
			if record.Value == "c" && !*f.failed {
				*f.failed = true
				err = connect.PartialError{Written: i, Err: errors.New("unavailable")}
				return
			}
			f.received = append(f.received, record.Value.(string))
		}
	})
	return err
}

func (failingOnce) Close() error { return nil }

func TestSinkResumesAfterThePartThatItWrote(t *testing.T) {
	r := newRig(t)
	r.produce("in", "a", "b", "c", "d")
	s := failingOnce{r, new(bool)}
	w := workertest.Start(t, r.props, connect.Plugins{Connectors: []connect.Connector{{
		Class: "test.MemoryConnector",
		Sink:  func(context.Context, connect.Env, connect.SinkTask) (connect.Sink, error) { return s, nil },
	}}})
	w.Do("PUT", "/connectors/s/config", sink(), nil)
	r.awaitReceived("a", "b", "c", "d")
	awaitStatus(w, "s", func(s worker.Status) bool { return len(s.Tasks) > 0 && s.Tasks[0].Details.Records == 4 })
}

func TestSourceReceivesTheErrorOfARejectedRecord(t *testing.T) {
	r := newRig(t)
	source := func(ctx context.Context, _ connect.Env, task connect.SourceTask) error {
		outcome := "not rejected"
		if err := task.Emit(ctx, &connect.SourceRecord{
			Record:   connect.Record{Topic: "out", Value: strings.Repeat("x", 2<<20)},
			Done:     func(connect.Origin, error) { t.Error("Done was called for a rejected record") },
			Rejected: func(err error) { outcome = err.Error() },
		}); err != nil {
			outcome = "Emit failed"
		}
		return task.Emit(ctx, &connect.SourceRecord{Record: connect.Record{Topic: "out", Value: outcome}})
	}
	w := workertest.Start(t, r.props, connect.Plugins{
		Connectors: []connect.Connector{{Class: "test.CounterConnector", Source: source}},
	})
	w.Do("PUT", "/connectors/s/config", props{"connector.class": "Counter"}, nil)
	if got := r.values("out", 1)[0]; !strings.Contains(got, "record too large") {
		t.Errorf("got the outcome %q", got)
	}
}
