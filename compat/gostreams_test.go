package compat_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/test/clienttest"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/streams"
)

// The runtime of package streams sends its own fetch, produce, transaction and group requests, so it is
// run against Apache Kafka too: with aborted input, rebalances, a restore, a bounded run and a reset.
func TestGoStreamsWorkWithKafka(t *testing.T) {
	fullOnly(t)
	b := newBrokerOf(t, "kafka")
	b.createTopic(t, "words", 4)
	b.createTopic(t, "counts", 1)
	writer := newClient(t, b.Addr, kgo.TransactionalID("writer"))
	sent := 0
	send := func() {
		for _, commit := range []kgo.TransactionEndTry{kgo.TryAbort, kgo.TryCommit} {
			var records []*kgo.Record
			for i := range 100 {
				records = append(records, &kgo.Record{
					Topic: "words",
					Key:   []byte(strconv.Itoa(i)),
					Value: []byte(strconv.Itoa(i % 10)),
				})
			}
			if err := errors.Join(writer.BeginTransaction(), writer.ProduceSync(t.Context(), records...).FirstErr(),
				clienttest.End(t.Context(), writer, commit)); err != nil {
				t.Fatal(err)
			}
		}
		sent += 100
	}
	cfg := streams.Config{
		ID:         "count",
		Client:     []kgo.Opt{kgo.SeedBrokers(b.Addr)},
		Workers:    2,
		Standbys:   1,
		Watermarks: true,
		Logger:     slog.New(slog.DiscardHandler),
	}
	var stops []func()
	for range 2 {
		app, stop := startGoCounter(t, cfg)
		stops = append(stops, stop)
		wait.For(t, "processed records", func() error {
			send()
			if app.Status().Phase != streams.Running || app.Status().Processed == 0 {
				return fmt.Errorf("status %+v", app.Status())
			}
			return nil
		})
	}
	for _, stop := range stops {
		send()
		stop()
	}
	cfg.ToEnd = true
	app, stop := startGoCounter(t, cfg)
	wait.For(t, "the application to finish", func() error {
		if s := app.Status(); s.Phase != streams.Finished {
			return fmt.Errorf("status %+v", s)
		}
		return nil
	})
	stop()
	if deleted, err := streams.Reset(t.Context(), cfg); err != nil || len(deleted) < 2 {
		t.Errorf("the reset deleted %v: %v", deleted, err)
	}

	counts := map[string]int{}
	total := 0
	readTopic(t, b.Addr, "counts", func(r *kgo.Record) {
		if r.Attrs.IsControl() {
			return
		}
		total++
		if counts[string(r.Key)]++; string(r.Value) != strconv.Itoa(counts[string(r.Key)]) {
			t.Fatalf("result %d for %s is %s", counts[string(r.Key)], r.Key, r.Value)
		}
	}, kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.KeepControlRecords())
	if total != sent {
		t.Errorf("%d results for %d records", total, sent)
	}
}

// The runtime sends the good records of a rejected batch again within the same transaction, and orders a backlog by
// reading the offsets of other tasks. Both rely on what the broker does.
func TestGoStreamsOrderAndRejectWithKafka(t *testing.T) {
	fullOnly(t)
	b := newBrokerOf(t, "kafka")
	b.createTopic(t, "numbers", 3)
	b.createTopic(t, "ordered", 1)
	b.createTopic(t, "dead", 1)
	const total = 3000
	var records []*kgo.Record
	var want []string
	for i := range total {
		value := strconv.Itoa(i)
		records = append(records, &kgo.Record{
			Topic:     "numbers",
			Key:       []byte(value),
			Value:     []byte(value),
			Timestamp: time.UnixMilli(int64(i)),
		})
		if i%1000 > 1 {
			want = append(want, value)
		}
	}
	if err := newClient(t, b.Addr).ProduceSync(t.Context(), records...).FirstErr(); err != nil {
		t.Fatal(err)
	}

	type record = streams.Record[string, string]
	text := func(name string) streams.Topic[string, string] {
		return streams.NewTopic(name, streams.String, streams.String)
	}
	program := streams.NewBuilder()
	program.OnError(streams.DeadLetters("dead"))
	merged := streams.From(program, text("numbers")).Repartition("merged", 1).ToTable("rows").Stream()
	streams.Transform(merged, func(r record, emit func(record)) error {
		switch r.Time.UnixMilli() % 1000 {
		case 0:
			r.Time = time.Now().AddDate(1, 0, 0)
		case 1:
			r.Value = strings.Repeat("x", 2<<20)
		}
		emit(r)
		return nil
	}).To(text("ordered"))
	if err := streams.Run(t.Context(), program, streams.Config{
		ID:       "order",
		Client:   []kgo.Opt{kgo.SeedBrokers(b.Addr)},
		StateDir: t.TempDir(),
		Workers:  2,
		ToEnd:    true,
		Logger:   slog.New(slog.DiscardHandler),
	}); err != nil {
		t.Fatal(err)
	}

	read := func(topic string) (values []string) {
		readTopic(t, b.Addr, topic, func(r *kgo.Record) {
			if !r.Attrs.IsControl() {
				values = append(values, string(r.Value))
			}
		}, kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.KeepControlRecords())
		return values
	}
	if got := read("ordered"); !slices.Equal(got, want) {
		t.Errorf("the results are %v", got)
	}
	if dead := read("dead"); len(dead) != total-len(want) {
		t.Errorf("the dead letters are %v", dead)
	}
}

func startGoCounter(t *testing.T, cfg streams.Config) (app *streams.App, stop func()) {
	b := streams.NewBuilder()
	words := streams.From(b, streams.NewTopic("words", streams.String, streams.String))
	counts := streams.GroupBy(words, "by-word", func(_, word string) string { return word }).Count("counts").Stream()
	streams.MapValues(counts, func(n int64) string { return strconv.FormatInt(n, 10) }).
		To(streams.NewTopic("counts", streams.String, streams.String))
	cfg.StateDir = t.TempDir()
	app, err := streams.New(b, cfg)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		if err := app.Run(ctx); err != nil {
			t.Error(err)
		}
	}()
	stop = func() {
		cancel()
		<-done
	}
	t.Cleanup(stop)
	return app, stop
}
