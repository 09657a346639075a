package streams_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/streams"
	"ottla.dev/ottla/streams/streamstest"
)

// numbered returns the pairs k0=0, k1=1 and so on, for so many distinct keys.
func numbered(records, keys int) string {
	var pairs []string
	for i := range records {
		pairs = append(pairs, fmt.Sprintf("k%d=%d", i%keys, i))
	}
	return strings.Join(pairs, " ")
}

func TestASlowStepDelaysNeitherCommitsNorTheEnd(t *testing.T) {
	c := newCluster(t, "l", "o")
	const backlog = 900 // less than one batch
	c.produce("l", at(1), numbered(backlog, 1))
	var calls atomic.Int64
	b := streams.NewBuilder()
	left(b).Peek(func(_, _ string) {
		if calls.Add(1) > 100 { // the service gets slow after the task has learned that it is fast
			_ = retry.Sleep(t.Context(), 50*ms) // the service's latency; the test does not depend on its length
		}
	}).To(text("o"))
	app, stop := c.start(b, c.config())
	c.consume("o", 120)
	stop()
	if calls.Load() == backlog {
		t.Error("the step has worked through the whole batch")
	}
	equal(t, "committed records", app.Status().Processed, calls.Load())
}

func TestAShutdownInterruptsTheResultsOfOneRecord(t *testing.T) {
	t.Parallel() // it mostly waits
	c := newCluster(t, "l", "o")
	c.produce("l", at(1), "k="+strings.Repeat("x", 100_000))
	var calls atomic.Int64
	b := streams.NewBuilder()
	b.OnError(streams.Skip())
	streams.FlatMapValues(left(b), chars).Peek(func(_, _ string) {
		calls.Add(1)
		_ = retry.Sleep(t.Context(), 50*ms) // the service's latency
	}).To(text("o"))
	app, stop := c.start(b, c.config())
	wait.Until(t, "the first call", func() bool { return calls.Load() > 0 })
	stop()
	equal(t, "committed and skipped records", app.Status().Processed+app.Status().Bad, 0)
}

func TestCallRunsKeysConcurrentlyAndEachInOrder(t *testing.T) {
	const concurrency = 4
	var (
		mu      sync.Mutex
		running = map[string]bool{}
		calls   = map[string][]int{}
		full    = make(chan struct{})
		once    sync.Once
	)
	b := streams.NewBuilder()
	streams.Call(left(b), "lookup", streams.CallOptions{Concurrency: concurrency, Backoff: ms},
		func(_ context.Context, key, value string) (string, error) {
			n, _ := strconv.Atoi(value)
			mu.Lock()
			if running[key] || len(running) == concurrency {
				t.Errorf("%s starts while %v are running", key, running)
			}
			running[key] = true
			first := !slices.Contains(calls[key], n)
			calls[key] = append(calls[key], n)
			if len(running) == concurrency {
				once.Do(func() { close(full) })
			}
			mu.Unlock()
			<-full
			mu.Lock()
			defer mu.Unlock()
			delete(running, key)
			if first && n%7 == 0 {
				return "", errors.New("unavailable")
			}
			return value, nil
		}).To(text("o"))
	d := streamstest.New(t, b)
	var records []record
	for i := range 100 {
		records = append(records, record{Key: strconv.Itoa(i % 9), Value: strconv.Itoa(i), Time: at(int64(i))})
	}
	records[50] = record{
		Key:       "5",
		Tombstone: true,
		Time:      at(50),
		Headers:   []streams.Header{{Key: "h", Value: []byte("v")}},
	}
	streamstest.WriteRecords(d, text("l"), records...)
	equal(t, "results", streamstest.Read(d, text("o")), records)
	for key, values := range calls {
		if !slices.IsSorted(values) {
			t.Errorf("the calls for %s are %v", key, values)
		}
	}
}

func TestOnlyFinalErrorsOfCallReachThePolicy(t *testing.T) {
	program := func(policy streams.ErrorPolicy, calls *[]string) builder {
		b := streams.NewBuilder()
		b.OnError(policy)
		streams.Call(left(b), "lookup", streams.CallOptions{Backoff: ms, Attempts: 2, Timeout: time.Minute},
			func(_ context.Context, _, value string) (string, error) {
				*calls = append(*calls, value) // all records have the same key
				switch value {
				case "invalid":
					return "", streams.Permanent(errors.New("status 400"))
				case "down":
					return "", errors.New("status 503")
				case "panic":
					panic("bug")
				}
				return value, nil
			}).To(text("o"))
		return b
	}
	var calls []string
	d := streamstest.New(t, program(streams.DeadLetters("dead"), &calls))
	streamstest.WriteRecords(d, text("l"), record{Value: "invalid"}, record{Value: "down"}, record{Value: "good"})
	equal(t, "calls", calls, []string{"invalid", "down", "down", "good"})
	equal(t, "dead letters", values(streamstest.Read(d, text("dead"))), []string{"invalid", "down"})
	mentions(t, streamstest.TryWrite(d, text("l"), record{Value: "panic"}), "topic l, partition 0, offset 3",
		"panic: bug")

	calls = nil
	d = streamstest.New(t, program(streams.Stop(), &calls))
	mentions(t, streamstest.TryWrite(d, text("l"), record{Value: "invalid"}, record{Value: "good"}), "offset 0", "400")
	equal(t, "calls before the stop", calls, []string{"invalid"})
}

func TestCallsSurviveAnOutageAndARestart(t *testing.T) {
	c := newCluster(t, "l", "o", "seen")
	var up atomic.Bool
	program := func(name string) builder {
		b := streams.NewBuilder()
		b.OnError(streams.Skip())
		left(b).To(text("seen"))
		streams.Call(left(b), name, streams.CallOptions{Backoff: ms, MaxBackoff: 20 * ms},
			func(_ context.Context, _, value string) (string, error) {
				if !up.Load() {
					return "", errors.New("connection refused")
				}
				return value, nil
			}).To(text("o"))
		return b
	}
	const records = 20
	c.produce("l", at(1), numbered(records, 5))
	app, stop := c.start(program("lookup"), c.config())
	want := c.consume("seen", records) // commits go on during the outage
	wait.Until(t, "the error and the lag in the status", func() bool {
		s := app.Status()
		return strings.Contains(s.LastError, "connection refused") && s.Lag == records
	})
	stop()

	mentions(t, streams.Run(t.Context(), program("renamed"), c.config()), "wait in a Call step")

	up.Store(true)
	cfg := c.config()
	cfg.ToEnd = true
	must(t, streams.Run(t.Context(), program("lookup"), cfg))
	equal(t, "results", c.consume("o", records), want)
}
