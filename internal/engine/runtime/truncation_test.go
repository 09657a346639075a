package runtime

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/engine/topology"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/ottlatest"
)

// copier copies the values of "in" to "out". If it has stores, it also puts each value into the first, as a key.
func copier(stores ...topology.StoreSpec) *topology.Topology {
	open := func(c topology.Context) (topology.Task, error) {
		return funcs{record: func(_ int, r *topology.Record) error {
			if len(stores) > 0 {
				if err := c.Store(stores[0].Name).Put(r.Value, []byte("seen"), r.Time); err != nil {
					return err
				}
			}
			return c.Emit(0, r)
		}}, nil
	}
	return &topology.Topology{Subtopologies: []topology.Subtopology{{
		Inputs:  []topology.Input{{Topic: "in"}},
		Outputs: []topology.Output{{Topic: "out"}},
		Stores:  stores,
		Open:    open,
	}}}
}

// newUncleanBed returns a bed with one topic that can lose records, and others that stay available.
func newUncleanBed(t *testing.T, unclean, cleanupPolicy string, others ...string) (*bed, *testbed.UncleanTopic) {
	t.Helper()
	b := newEmptyBed(t, ottlatest.Nodes(testbed.UncleanNodes), ottlatest.Property("min.insync.replicas", "1"),
		ottlatest.Property("transaction.state.log.min.isr", "1"))
	resp, err := b.adm.CreateTopics(t.Context(), 1, 3, nil, others...)
	must(t, errors.Join(err, resp.Error()))
	return b, testbed.CreateUncleanTopic(t, b.nodes, b.cl, unclean, cleanupPolicy)
}

// write writes each of the values, which are separated by spaces, to "in". A new producer has no sequence
// numbers that a truncation could invalidate.
func (b *bed) write(values string) {
	b.Helper()
	cl := b.client(kgo.DefaultProduceTopic("in"))
	defer cl.Close()
	for value := range strings.FieldsSeq(values) {
		must(b, cl.ProduceSync(b.Context(), kgo.StringRecord(value)).FirstErr())
	}
}

// awaitOutput checks that "out" starts with these values.
func (b *bed) awaitOutput(values string) {
	b.Helper()
	want := strings.Fields(values)
	var got []string
	b.consume(func(r *kgo.Record) bool {
		got = append(got, string(r.Value))
		if !slices.Equal(got, want[:len(got)]) {
			b.Fatalf("the output starts with %v, want %v", got, want)
		}
		return len(got) < len(want)
	})
}

// awaitCommitted returns the offset of "in" once it is the given one.
func (b *bed) awaitCommitted(offset int64) (committed kadm.OffsetResponse) {
	b.Helper()
	wait.For(b, "the commit", func() error {
		offsets, err := b.adm.FetchOffsets(b.Context(), "app")
		committed, _ = offsets.Lookup("in", 0)
		if err == nil && committed.At != offset {
			err = fmt.Errorf("committed offset %d, want %d", committed.At, offset)
		}
		return err
	})
	return committed
}

// A gate holds back one kind of request while it is closed.
type gate struct {
	key     kmsg.Key
	closed  sync.RWMutex
	arrived atomic.Int64 // requests, including those that are waiting
}

func (g *gate) option() []kgo.Opt {
	return []kgo.Opt{faulty(func(key kmsg.Key) fault {
		if key == g.key {
			g.arrived.Add(1)
			g.closed.RLock()
			defer g.closed.RUnlock()
		}
		return pass
	})}
}

// close closes the gate, and returns a function that opens it. The end of the test does so too.
func (g *gate) close(t *testing.T) (open func()) {
	g.closed.Lock()
	open = sync.OnceFunc(g.closed.Unlock)
	t.Cleanup(open)
	return open
}

func checkTruncationReported(t *testing.T, in *instance, want string) {
	t.Helper()
	s := in.await(func(s Status) bool { return s.Truncations > 0 && s.Lag == 0 && s.State == Running })
	if s.Truncations != 1 || !strings.Contains(s.LastTruncation, want) {
		t.Errorf("%d truncations, the last %q; want one with %q", s.Truncations, s.LastTruncation, want)
	}
}

const lostInput = `topic "in", partition 0: log truncation: the leader does not have offsets 2 to 3 as they were read`

func TestRunningTaskContinuesAtTheDivergence(t *testing.T) {
	t.Parallel()
	b, topic := newUncleanBed(t, "in", "delete", "out")
	validation := &gate{key: kmsg.OffsetForLeaderEpoch}
	in := b.start(copier(), Config{Client: validation.option()})
	b.write("a b")
	topic.StopFollower()
	b.write("lost1 lost2")
	b.awaitCommitted(4)

	// The task does not see the new leader until its log is longer than the old one.
	open := validation.close(t)
	topic.ElectFollower()
	b.write("c d e")
	open()
	b.awaitOutput("a b lost1 lost2 c d e")
	checkTruncationReported(t, in, lostInput)
}

func TestCommittedOffsetIsValidated(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		written string // by the new leader, before the instance starts again
		cfg     Config
	}{
		"longer log":  {written: "c d e"},
		"shorter log": {cfg: Config{AtLeastOnce: true}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b, topic := newUncleanBed(t, "in", "delete", "out")
			b.write("a b")
			topic.StopFollower()
			b.write("lost1 lost2")
			in := b.start(copier(), c.cfg)
			if committed := b.awaitCommitted(4); committed.LeaderEpoch < 0 {
				t.Errorf("committed %+v without a leader epoch", committed)
			}
			in.stop()

			topic.ElectFollower()
			b.write(c.written)
			in = b.start(copier(), c.cfg)
			b.awaitCommitted(int64(2 + len(strings.Fields(c.written))))
			checkTruncationReported(t, in, lostInput)
			b.write("f")
			b.awaitOutput("a b lost1 lost2 " + c.written + " f")
		})
	}
}

func TestOffsetWithoutLeaderEpochIsAccepted(t *testing.T) {
	t.Parallel()
	b := newBed(t, 1)
	b.write("a b c")
	committed := kadm.Offsets{}
	committed.AddOffset("in", 0, 2, -1)
	must(t, b.adm.CommitAllOffsets(t.Context(), "app", committed))
	in := b.start(copier(), Config{})
	b.awaitOutput("c")
	if s := in.Status(); s.Truncations != 0 {
		t.Errorf("status %+v", s)
	}
}

func TestLocalStateOfATruncatedChangelogIsDiscarded(t *testing.T) {
	t.Parallel()
	b, changelog := newUncleanBed(t, "app-seen-changelog", "compact", "in", "out")
	top := copier(topology.StoreSpec{Name: "seen"})
	process := func(stateDir, values string, end int64) {
		in := b.start(top, Config{StateDir: stateDir})
		b.write(values)
		b.awaitCommitted(end)
		in.stop()
	}
	stateDir := t.TempDir()
	process(stateDir, "a", 1)
	changelog.StopFollower()
	process(stateDir, "lost", 2)
	changelog.ElectFollower()
	// Another instance writes the offsets below the checkpoint again, and more.
	process(t.TempDir(), "b c d e f", 7)

	in := b.start(top, Config{StateDir: stateDir})
	in.await(runs(1, 0))
	for key, want := range map[string]string{"a": "seen", "lost": "", "b": "seen", "f": "seen"} {
		if got, err := in.get("seen", 0, false, key); got != want || err != nil {
			t.Errorf("key %s: got %q, %v; want %q", key, got, err, want)
		}
	}
}

func TestGlobalStoreIsReloadedAfterATruncation(t *testing.T) {
	t.Parallel()
	b, topic := newUncleanBed(t, "table", "compact", "unused")
	in := b.start(&topology.Topology{Globals: []topology.Global{{Topic: "table", Store: "global"}}}, Config{})
	putAndAwait := func(key string) {
		cl := b.client(kgo.DefaultProduceTopic("table"))
		defer cl.Close()
		must(t, cl.ProduceSync(t.Context(), kgo.KeyStringRecord(key, "v")).FirstErr())
		wait.For(t, "the global store", func() error {
			if value, err := in.get("global", 0, false, key); value != "v" {
				return errors.Join(fmt.Errorf("key %s is missing", key), err)
			}
			return nil
		})
	}
	putAndAwait("a")
	topic.StopFollower()
	putAndAwait("lost")
	topic.ElectFollower()
	putAndAwait("b")
	if value, err := in.get("global", 0, false, "lost"); value != "" || err != nil {
		t.Errorf("the lost key has the value %q, %v", value, err)
	}
	checkTruncationReported(t, in, `topic "table", partition 0: log truncation`)
}

func TestOffsetOfADeletedTopicIsNotCommitted(t *testing.T) {
	t.Parallel()
	b := newBed(t, 1)
	commits := &gate{key: kmsg.OffsetCommit}
	cfg := Config{Client: commits.option(), AtLeastOnce: true}
	in := b.start(copier(), cfg)
	open := commits.close(t)
	b.write("old1 old2")
	wait.For(t, "a waiting commit", func() error {
		if commits.arrived.Load() == 0 {
			return errors.New("no commit is waiting")
		}
		return nil
	})
	_, err := b.adm.DeleteTopic(t.Context(), "in")
	must(t, err)
	open()
	in.await(func(s Status) bool { return s.Aborts > 0 || s.State == Failed })
	b.create(1, "in")
	if err := in.wait(); err == nil || !strings.Contains(err.Error(), `topic "in" was deleted`) {
		t.Fatalf("Run returned %v", err)
	}
	offsets, err := b.adm.FetchOffsets(t.Context(), "app")
	if committed, found := offsets.Lookup("in", 0); found || err != nil {
		t.Errorf("the new topic has the offset %+v, %v", committed, err)
	}
}

func TestStopAtLoss(t *testing.T) {
	t.Parallel()
	for lossy, other := range map[string]string{"in": "unused", "app-seen-changelog": "in"} {
		t.Run(lossy, func(t *testing.T) {
			t.Parallel()
			policy := map[string]string{"in": "delete", "app-seen-changelog": "compact"}[lossy]
			b, topic := newUncleanBed(t, lossy, policy, other, "out")
			top := copier(topology.StoreSpec{Name: "seen"})
			cfg := Config{StopAtLoss: true}
			in := b.start(top, cfg)
			b.write("a")
			b.awaitCommitted(1)
			topic.StopFollower()
			b.write("lost")
			b.awaitCommitted(2)
			if lossy != "in" {
				in.stop()
			}
			topic.ElectFollower()
			if lossy != "in" {
				in = b.start(top, cfg)
			}
			in.fails(lossy + ":truncated:")
			entry := regexp.MustCompile(lossy + `:truncated:\w+`).FindString(in.wait().Error())
			b.start(top, cfg).fails(entry)

			// The entry of another loss, here one at the same offset in another epoch, does not cover this one.
			w := &worker{session: &session{App: &App{cfg: cfg, layout: in.layout}, plan: &plan{Layout: in.layout}}}
			w.cfg.AcceptChanges = []string{entry}
			if !w.stopsAtLoss(&slot{}, partitionID{lossy, 0}, fetch.Position{Offset: 2, Epoch: 99},
				&fetch.TruncationError{Offset: 2, Divergence: 1}) {
				t.Errorf("%s covers a later loss", entry)
			}
			cfg.AcceptChanges = []string{entry}
			checkTruncationReported(t, b.start(top, cfg), "log truncation")
		})
	}
}
