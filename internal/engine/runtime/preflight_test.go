package runtime

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/engine/task"
	"ottla.dev/ottla/internal/engine/topology"
	"ottla.dev/ottla/internal/test/wait"
)

// described returns the word count with a format for its store and its repartition topic. An empty format has no
// description.
func described(store, repartition string) *topology.Topology {
	top := wordCount()
	for _, c := range []topology.Contents{
		{Name: "counts", Full: []byte(store)}, {Name: "words", Repartition: true, Full: []byte(repartition)},
	} {
		c.Compare = func(stored []byte) topology.Change { return topology.Change{What: "it was " + string(stored)} }
		if len(c.Full) > 0 {
			top.Contents = append(top.Contents, c)
		}
	}
	return top
}

// run runs an instance until its four tasks have started, and stops it.
func (b *bed) run(top *topology.Topology, cfg Config) {
	b.Helper()
	in := b.start(top, cfg)
	in.await(runs(4, 0))
	in.stop()
}

func (b *bed) grow(topic string, partitions int) {
	b.Helper()
	resp, err := b.adm.UpdatePartitions(b.Context(), partitions, topic)
	must(b, errors.Join(err, resp.Error()))
	b.cl = b.client(kgo.RecordPartitioner(kgo.ManualPartitioner()))
}

func TestChangedContents(t *testing.T) {
	t.Parallel()
	b := newBed(t, 2)
	b.send(100, 2)
	in := b.start(described("", ""), Config{})
	b.checkCounts()
	in.stop()

	// Without any new input, the tasks still commit their descriptions.
	b.run(described("a", "a"), Config{})
	b.start(described("b", "a"), Config{}).fails(`store "counts" has changed: it was a`)
	accepted := Config{AcceptChanges: []string{acceptanceOf(&described("b", "a").Contents[0])}}
	b.run(described("b", "a"), accepted)
	b.start(described("c", "a"), accepted).fails("it was b")

	// The description outlives a deployment without the step.
	b.run(described("", "a"), Config{})
	b.start(described("c", "a"), Config{}).fails("it was b")

	// A repartition topic can change while it has only watermark records, and no instance writes the old format.
	header := []kgo.RecordHeader{{Key: task.MarkHeader}}
	b.produce(&kgo.Record{Topic: "app-words-repartition", Headers: header, Value: []byte{2, 0, 0, 0, 0, 0, 0}})
	in = b.start(described("b", "b"), Config{})
	in.await(func(s Status) bool { return runs(4, 0)(s) && s.Commits > 0 })
	wait.For(t, "the new description", func() error {
		offsets, err := b.adm.FetchOffsets(t.Context(), "app")
		for _, o := range offsets["in"] {
			if d := task.Descriptions(o.Metadata)[described("", "b").Contents[0].ID()]; string(d) != "b" {
				return fmt.Errorf("description %q", d)
			}
		}
		return err
	})
	b.start(described("b", "c"), Config{SessionTimeout: time.Millisecond}).fails("other instances")
	in.stop()
	b.produce(&kgo.Record{Topic: "app-words-repartition", Key: []byte("w1")})
	b.start(described("b", "c"), Config{}).fails("old records are waiting")

	var log bytes.Buffer
	stateless := described("b", "")
	stateless.Repartitions = nil
	stateless.Subtopologies = stateless.Subtopologies[1:]
	stateless.Subtopologies[0].Inputs = []topology.Input{{Topic: "in"}}
	in = b.start(stateless, Config{Logger: slog.New(slog.NewTextHandler(&log, nil))})
	in.await(runs(2, 0))
	in.stop()
	if !strings.Contains(log.String(), "has unprocessed records") {
		t.Errorf("no warning of the abandoned repartition topic:\n%s", &log)
	}
}

// keyedCount counts the keys of "in" without a repartition topic.
func keyedCount(use topology.KeyUse, inputs ...topology.Input) *topology.Topology {
	sub := wordCount().Subtopologies[1]
	sub.Inputs = append([]topology.Input{{Topic: "in", Keys: use}}, inputs...)
	return &topology.Topology{Subtopologies: []topology.Subtopology{sub}}
}

func (b *bed) sendKeys(partitions int32) {
	var records []*kgo.Record
	for i := range 60 {
		key := fmt.Append(nil, "key-", i)
		records = append(records, &kgo.Record{Topic: "in", Key: key, Partition: topology.PartitionOf(key, partitions)})
	}
	b.produce(records...)
}

func TestMorePartitionsNeedRepartition(t *testing.T) {
	t.Parallel()
	b := newBed(t, 2)
	reset := func() ResetPlan {
		plan, err := PlanReset(t.Context(), b.cl, "app")
		must(t, errors.Join(err, Reset(t.Context(), b.cl, plan)))
		return plan
	}
	// warns reports whether an instance that processes n records warns of the partitions.
	warns := func(top *topology.Topology, n int64, cfg Config) bool {
		var log bytes.Buffer
		cfg.Logger = slog.New(slog.NewTextHandler(&log, nil))
		in := b.start(top, cfg)
		in.await(func(s Status) bool { return s.Processed == n })
		in.stop()
		return strings.Contains(log.String(), "call Repartition")
	}
	b.sendKeys(2)
	if warns(keyedCount(topology.KeysGrouped), 60, Config{}) {
		t.Error("a warning before the topic has grown")
	}
	b.grow("in", 4)
	b.start(keyedCount(topology.KeysGrouped), Config{}).fails(`call Repartition on the stream of topic "in"`)
	if plan := reset(); fmt.Sprint(plan.Grown) != "[in]" {
		t.Errorf("the reset has found the grown inputs %v", plan.Grown)
	}

	// No key is in two partitions yet.
	b.start(keyedCount(topology.KeysRecur), Config{ID: "view"}).fails("its first records were written for 2")
	if !warns(keyedCount(topology.KeysGrouped), 60, Config{ID: "early"}) {
		t.Error("no warning of the keys that have moved")
	}

	b.sendKeys(4)
	b.start(keyedCount(topology.KeysGrouped), Config{}).fails("a key has records in partitions")
	if !warns(keyedCount(topology.KeysMayMatter), 120, Config{ID: "processor"}) {
		t.Error("no warning for a processor")
	}
	if warns(keyedCount(topology.KeysGrouped), 120, Config{AcceptChanges: []string{"in:partitions"}}) {
		t.Error("a warning of an accepted change")
	}
	if plan := reset(); len(plan.Grown) > 0 {
		t.Errorf("the reset has found the grown inputs %v", plan.Grown)
	}
}

func TestMorePartitionsInTheSmallerInput(t *testing.T) {
	t.Parallel()
	b := newBed(t, 2)
	b.create(4, "wide")
	b.sendKeys(2)
	in := b.start(keyedCount(topology.KeysGrouped, topology.Input{Topic: "wide"}), Config{})
	in.await(func(s Status) bool { return s.Processed == 60 })
	b.grow("in", 3)
	in.fails("it has 3 partitions, but had 2")
}

func TestFromEnd(t *testing.T) {
	t.Parallel()
	b := newBed(t, 2)
	b.create(1, "table")
	b.produce(&kgo.Record{Topic: "table", Value: []byte("row")})
	b.send(100, 2)
	top := wordCount()
	top.Subtopologies[0].Inputs = append(top.Subtopologies[0].Inputs, topology.Input{Topic: "table", Table: true})
	processes := func(n int64) {
		t.Helper()
		in := b.start(top, Config{FromEnd: true})
		in.await(func(s Status) bool { return s.Processed >= 2*n && s.Lag == 0 }) // each record passes two tasks
		in.stop()
		if got := in.Status().Processed; got != 2*n {
			t.Fatalf("%d records processed, want %d", got, 2*n)
		}
	}
	processes(1)

	b.grow("in", 3)
	b.send(30, 3)
	processes(30)

	// The first instance commits the start even if it processes nothing.
	idle := Config{ID: "idle", FromEnd: true}
	in := b.start(wordCount(), idle)
	in.await(runs(6, 0))
	in.stop()
	b.send(5, 3)
	b.start(wordCount(), idle).await(func(s Status) bool { return s.Processed == 10 })

	_, err := kadm.NewClient(b.cl).DeleteGroup(t.Context(), "app")
	must(t, err)
	b.start(top, Config{FromEnd: true}).fails("has no offsets for its inputs")
}
