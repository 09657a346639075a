package runtime

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/engine/topology"
	"ottla.dev/ottla/internal/test/clienttest"
	"ottla.dev/ottla/internal/test/wait"
)

func restored(s Status) (n int64) {
	for _, t := range s.Tasks {
		n += t.Restored
	}
	return n
}

func TestExactlyOnceWhileInstancesComeAndGo(t *testing.T) {
	t.Parallel()
	b := newBed(t, 4)
	first := b.start(wordCount(), Config{
		Workers: 2,
		Client:  []kgo.Opt{kgo.ProducerBatchCompression(kgo.ZstdCompression())},
	})
	busy := func(in *instance, ok func(Status) bool) {
		t.Helper()
		in.await(func(s Status) bool {
			b.send(20, 4)
			return ok(s)
		})
	}
	busy(first, runs(8, 0))
	second := b.start(wordCount(), Config{Workers: 2, Memory: 1 << 20})
	busy(second, runs(4, 0))
	b.send(20_000, 4)
	first.stop()
	busy(second, runs(8, 0))
	b.checkCounts()
	second.await(func(s Status) bool { return s.Lag == 0 && s.StateBytes > 0 })
	second.stop()
	starts, err := b.adm.ListStartOffsets(t.Context(), "app-words-repartition")
	if o, _ := starts.Lookup("app-words-repartition", 0); err != nil || o.Offset == 0 {
		t.Errorf("the repartition topic was not purged: %v", err)
	}
}

func TestExactlyOnceWhenRequestsAndResponsesAreLost(t *testing.T) {
	t.Parallel()
	for _, key := range []kmsg.Key{
		kmsg.EndTxn, kmsg.TxnOffsetCommit, kmsg.Produce, kmsg.AddPartitionsToTxn, kmsg.Fetch,
	} {
		t.Run(key.Name(), func(t *testing.T) {
			t.Parallel()
			b := newBed(t, 2)
			var n atomic.Int64
			in := b.start(wordCount(), Config{Client: []kgo.Opt{faulty(func(k kmsg.Key) fault {
				if k != key {
					return pass
				}
				return map[int64]fault{3: loseResponse, 6: loseRequest, 9: loseResponse}[n.Add(1)]
			})}})
			in.await(func(Status) bool {
				b.send(20, 2)
				return n.Load() > 10
			})
			b.checkCounts()
			if aborts := in.Status().Aborts; (key == kmsg.EndTxn || key == kmsg.TxnOffsetCommit) && aborts < 3 {
				t.Errorf("%d aborts, want at least 3", aborts)
			}
			in.stop()
		})
	}
}

// The first instance freezes with records in an open transaction, and continues after it has been replaced.
func TestPausedInstanceIsFenced(t *testing.T) {
	t.Parallel()
	b := newBed(t, 2)
	var armed, frozen atomic.Bool
	thawed := make(chan struct{})
	thaw := sync.OnceFunc(func() { close(thawed) })
	defer thaw()
	zombie := b.start(wordCount(), Config{
		SessionTimeout:     time.Second,
		TransactionTimeout: 10 * time.Minute,
		Client: []kgo.Opt{
			faulty(func(k kmsg.Key) fault {
				if k == kmsg.AddOffsetsToTxn && armed.Load() {
					frozen.Store(true)
				}
				if frozen.Load() {
					<-thawed
				}
				return pass
			}),
		},
	})
	other := b.start(wordCount(), Config{})
	zombie.await(runs(2, 0))
	other.await(runs(2, 0))
	armed.Store(true)
	other.await(func(s Status) bool {
		b.send(10, 2)
		return runs(4, 0)(s)
	})
	b.checkCounts() // long before the transaction timeout
	thaw()
	zombie.await(func(s Status) bool { return s.Aborts > 0 && runs(2, 0)(s) })
	b.send(500, 2)
	b.checkCounts()
}

func TestLocalStateIsKeptUntilAReset(t *testing.T) {
	t.Parallel()
	b := newBed(t, 2)
	dir := t.TempDir()
	b.send(500, 2)
	in := b.start(wordCount(), Config{StateDir: dir})
	b.checkCounts()
	b.start(wordCount(), Config{StateDir: dir}).fails("cannot lock the state directory")
	if _, err := PlanReset(t.Context(), b.cl, "app"); !errors.Is(err, ErrRunning) {
		t.Errorf("reset of a running application: %v", err)
	}
	in.stop()

	for _, c := range []struct {
		dir       string
		low, high int64
	}{{dir, 0, 2}, {t.TempDir(), words, 1000}} { // a changelog partition ends with a marker
		in = b.start(wordCount(), Config{StateDir: c.dir})
		if n := restored(in.await(runs(4, 0))); n < c.low || n > c.high {
			t.Errorf("%d offsets restored, want %d to %d", n, c.low, c.high)
		}
		b.send(100, 2)
		b.checkCounts()
		in.stop()
	}

	must(t, Reset(t.Context(), b.cl, ResetPlan{ID: "app", Group: true}))
	b.start(wordCount(), Config{StateDir: dir}).fails("has no offsets for its inputs")
	plan, err := PlanReset(t.Context(), b.cl, "app")
	if err != nil || !slices.Equal(plan.Topics, []string{"app-counts-changelog", "app-words-repartition"}) {
		t.Fatalf("plan %+v, %v", plan, err)
	}
	plan.Topics = append(plan.Topics, "out")
	must(t, Reset(t.Context(), b.cl, plan))
	b.create(2, "out")
	// Another instance makes the new changelog longer than the offsets of the old local state.
	in = b.start(wordCount(), Config{})
	for range 10 {
		b.send(words, 2)
		b.checkCounts()
	}
	in.stop()
	in = b.start(wordCount(), Config{StateDir: dir})
	if n := restored(in.await(runs(4, 0))); n < 10*words {
		t.Errorf("only %d offsets restored into the state of the previous incarnation", n)
	}
	b.send(100, 2)
	b.checkCounts()
}

func TestStandbysAndReads(t *testing.T) {
	t.Parallel()
	b := newBed(t, 2)
	all := map[string]*instance{}
	for _, address := range []string{"a", "b"} {
		all[address] = b.start(wordCount(), Config{Standbys: 1, Address: address})
	}
	all["a"].await(runs(2, 1))
	all["b"].await(runs(2, 1))
	b.send(10*words, 2)
	owners, err := all["a"].Owners("counts")
	must(t, err)
	o := owners[topology.PartitionOf([]byte("w7"), int32(len(owners)))]
	if len(o.Standbys) != 1 || o.Standbys[0] == o.Address || o.Local != (o.Address == "a") {
		t.Fatalf("owner %+v", o)
	}
	active := all[o.Address]
	standby := all[o.Standbys[0]]
	for in, stale := range map[*instance]bool{active: false, standby: true} {
		wait.For(t, "the standby's counts", func() error {
			for i := range words {
				if v, err := in.get("counts", o.Partition, stale, word(i)); v != "10" &&
					topology.PartitionOf([]byte(word(i)), 2) == o.Partition {
					return fmt.Errorf("read %q, %w", v, err)
				}
			}
			return nil
		})
	}
	if _, err := standby.get("counts", o.Partition, false, "w7"); !errors.Is(err, ErrNotLocal) {
		t.Errorf("read of a standby: %v", err)
	}
	b.checkCounts()
	active.stop()
	if n := restored(standby.await(runs(4, 0))); n >= words/4 {
		t.Errorf("the standby restored %d offsets when it took over", n)
	}
	b.send(100, 2)
	b.checkCounts()
}

func TestBoundedRunEndsOnAllInstances(t *testing.T) {
	t.Parallel()
	b := newBed(t, 3)
	b.send(1000, 2) // partition 2 is empty
	top := wordCount()
	top.Subtopologies[1].Open = func(c topology.Context) (topology.Task, error) {
		s := c.Store("counts")
		return funcs{
			func(_ int, r *topology.Record) error { return s.Put(fmt.Append(nil, r.Time), nil, r.Time) },
			func(_ int, w int64) error {
				return errors.Join(s.Scan(nil, nil, func(key, _ []byte, time int64) (bool, error) {
					return true, c.Emit(0, &topology.Record{Value: key, Time: time})
				}), s.DeleteRange(nil, nil, 0))
			},
		}, nil
	}
	cfg := Config{From: time.UnixMilli(101), Until: time.UnixMilli(901)}
	for _, in := range []*instance{b.start(top, cfg), b.start(top, cfg)} {
		if err := in.wait(); err != nil || in.Status().State != Finished {
			t.Fatalf("%v, state %s", err, in.Status().State)
		}
	}
	must(t, b.start(top, cfg).wait())
	b.start(top, Config{}).fails("has ended a bounded run")
	for p := range int32(3) {
		b.produce(&kgo.Record{Topic: "out", Partition: p})
	}
	seen := map[int]bool{}
	ends := 0
	b.consume(func(r *kgo.Record) bool {
		if n, _ := strconv.Atoi(string(r.Value)); r.Value == nil {
			ends++
		} else if n < 101 || n > 900 || seen[n] {
			t.Fatalf("unexpected record %d", n)
		} else {
			seen[n] = true
		}
		return ends < 3
	})
	if len(seen) != 800 {
		t.Errorf("%d records, want 800", len(seen))
	}
}

func TestRunEndsWhenTheClockPassesUntil(t *testing.T) {
	t.Parallel()
	b := newBed(t, 2)
	b.send(100, 2)
	must(t, b.start(wordCount(), Config{Until: time.Now().Add(time.Second), AtLeastOnce: true}).wait())
	b.checkCounts()
}

func TestStatusNamesThePartitionThatHoldsTimeBack(t *testing.T) {
	t.Parallel()
	b := newBed(t, 2)
	top := wordCount()
	top.Watermarks = true
	b.send(100, 1)
	b.produce(&kgo.Record{Topic: "in", Partition: 1, Value: []byte("bad"), Timestamp: time.UnixMilli(40)})
	in := b.start(top, Config{})
	s := in.await(func(s Status) bool { return s.Watermark == 40 && s.Processed == 201 && runs(4, 0)(s) })
	want := (Holder{"in", 1})
	if s.Holder != want || s.Tasks[2].Holder != want || s.Bad != 1 || s.LastBad != "a bad word" {
		t.Errorf("status %+v", s)
	}
	in.stop()
	began := time.Now().UnixMilli()
	s = b.start(top, Config{Idle: 50 * time.Millisecond}).
		await(func(s Status) bool { return s.Watermark >= began && runs(4, 0)(s) })
	if s.Tasks[1].Bad != 1 || s.Tasks[0].StreamTime != 100 {
		t.Errorf("status after a restart %+v", s)
	}
}

// The inputs are larger than a fetch, and one has aborted records.
func TestInputsAreMergedByTimeAndSeeGlobalStores(t *testing.T) {
	t.Parallel()
	b := newBed(t, 1)
	b.create(1, "other")
	b.create(2, "names")
	b.produce(&kgo.Record{Topic: "names", Partition: 1, Key: []byte("k"), Value: []byte("global")})
	txn := b.client(kgo.TransactionalID("writer"), kgo.ProducerBatchCompression(kgo.NoCompression()))
	const n = 40
	for i := range 2 * n {
		at := time.UnixMilli(int64(i/2 + 1))
		must(t, txn.BeginTransaction())
		must(t, txn.ProduceSync(t.Context(), &kgo.Record{
			Topic:     "other",
			Value:     make([]byte, 20_000),
			Timestamp: at,
		}).FirstErr())
		must(t, clienttest.End(t.Context(), txn, i%2 == 0))
	}
	b.send(n, 1)
	top := &topology.Topology{
		Globals: []topology.Global{{Topic: "names", Store: "names"}},
		Subtopologies: []topology.Subtopology{{
			Inputs: []topology.Input{{Topic: "in"}, {Topic: "other"}}, Outputs: []topology.Output{{Topic: "out"}},
			Open: func(c topology.Context) (topology.Task, error) {
				return funcs{record: func(input int, r *topology.Record) error {
					name, _, _, err := c.Store("names").Get([]byte("k"))
					return errors.Join(err, c.Emit(0, &topology.Record{
						Value: fmt.Appendf(nil, "%d %d %s", r.Time, input, name),
					}))
				}}, nil
			},
		}},
	}
	in := b.start(top, Config{Memory: 1 << 20})
	i := 0
	b.consume(func(r *kgo.Record) bool {
		if want := fmt.Sprintf("%d %d global", i/2+1, i%2); string(r.Value) != want {
			t.Fatalf("record %d is %q, want %q", i, r.Value, want)
		}
		i++
		return i < 2*n
	})
	b.produce(&kgo.Record{Topic: "names", Partition: 1, Key: []byte("k"), Value: []byte("new")})
	wait.For(t, "the new value", func() error {
		if v, err := in.get("names", 0, false, "k"); v != "new" {
			return fmt.Errorf("read %q, %w", v, err)
		}
		return nil
	})
}

func TestAddedPartitions(t *testing.T) {
	t.Parallel()
	b := newBed(t, 1)
	grow := func() {
		resp, err := b.adm.CreatePartitions(t.Context(), 1, "in")
		must(t, errors.Join(err, resp.Error()))
		b.cl.PurgeTopicsFromClient("in")
		b.cl = b.client(kgo.RecordPartitioner(kgo.ManualPartitioner()))
	}
	in := b.start(wordCount(), Config{})
	in.await(runs(2, 0))
	grow()
	b.send(200, 2)
	b.checkCounts()
	in.stop()

	top := wordCount()
	top.Subtopologies[0].Stores = []topology.StoreSpec{{Name: "seen"}}
	in = b.start(top, Config{})
	in.await(runs(3, 0))
	grow()
	in.fails(`"app-seen-changelog" has 2 partitions, but the application now needs 3`)
}

func TestFailures(t *testing.T) {
	t.Parallel()
	for want, provoke := range map[string]func(*bed) *instance{
		`topic "missing" does not exist`: func(b *bed) *instance {
			top := wordCount()
			top.Subtopologies[1].Outputs[0].Topic = "missing"
			return b.start(top, Config{})
		},
		"are not co-partitioned: they have 1 and 3 partitions": func(b *bed) *instance {
			b.create(3, "other")
			top := wordCount()
			sub := &top.Subtopologies[0]
			sub.Inputs = append(sub.Inputs, topology.Input{Topic: "other"})
			sub.Copartitioned = [][]int{{0, 1}}
			return b.start(top, Config{})
		},
		"has cleanup.policy=delete, but the application needs compact": func(b *bed) *instance {
			b.create(1, "app-counts-changelog")
			return b.start(wordCount(), Config{})
		},
		"change the config, or drop the view": func(b *bed) *instance {
			b.create(1, "app-counts-changelog")
			top := wordCount()
			top.ResetAdvice = "drop the view"
			return b.start(top, Config{})
		},
		"committed offset 3 is below the log start offset 5": func(b *bed) *instance {
			b.send(10, 1)
			committed := kadm.Offsets{}
			start := kadm.Offsets{}
			committed.AddOffset("in", 0, 3, -1)
			start.AddOffset("in", 0, 5, -1)
			_, err := b.adm.DeleteRecords(b.Context(), start)
			must(b, errors.Join(err, b.adm.CommitAllOffsets(b.Context(), "app", committed)))
			return b.start(wordCount(), Config{})
		},
		`topic "out" was deleted`: func(b *bed) *instance {
			in := b.start(wordCount(), Config{})
			in.await(runs(2, 0))
			_, err := b.adm.DeleteTopic(b.Context(), "out")
			must(b, err)
			return in
		},
		"raise the topic's max.message.bytes": func(b *bed) *instance {
			b.produce(&kgo.Record{Topic: "in", Value: []byte(strings.Repeat("x", 5000))})
			top := wordCount()
			top.Repartitions[0].Configs = map[string]string{"max.message.bytes": "1000"}
			return b.start(top, Config{})
		},
		"poison": func(b *bed) *instance {
			b.produce(&kgo.Record{Topic: "in", Value: []byte("fail")})
			return b.start(wordCount(), Config{})
		},
	} {
		t.Run(want, func(t *testing.T) {
			t.Parallel()
			provoke(newBed(t, 1)).fails(want)
		})
	}
}

func BenchmarkWordCount(b *testing.B) {
	bed := newBed(b, 4)
	for bed.sent < b.N {
		bed.send(min(b.N, 100_000), 4)
	}
	b.ReportAllocs()
	b.ResetTimer()
	must(b, bed.start(wordCount(), Config{ToEnd: true, CommitInterval: 100 * time.Millisecond}).wait())
}
