package streams_test

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/internal/engine/topology"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/streams"
	"ottla.dev/ottla/streams/internal/graph"
)

// wrapped hides the type of a serde.
type wrapped struct{ streams.Serde[string] }

func (c cluster) awaitRow(get func() (string, bool, error), want string) {
	c.Helper()
	wait.For(c, "the row", func() error {
		if got, _, err := get(); got != want {
			return fmt.Errorf("got %q, %v", got, err)
		}
		return nil
	})
}

func TestRunRejectsAnotherFormatOfState(t *testing.T) {
	c := newCluster(t, "l")
	cfg := c.config()
	// deploy runs a version whose state has a serde until it has added one more record.
	deploy := func(serde streams.Serde[string], want string) {
		b := streams.NewBuilder()
		rows := streams.From(b, streams.NewTopic("l", streams.String, serde)).GroupByKey().Reduce("s", concat)
		c.produce("l", time.Time{}, "k=x")
		app, stop := c.start(b, cfg)
		c.awaitRow(func() (string, bool, error) { return rows.Get(app.State(), "k") }, want)
		stop()
	}
	deploy(streams.String, "x")

	b := streams.NewBuilder()
	streams.Aggregate(left(b).GroupByKey(), "s", concat)
	err := fmt.Sprint(streams.Run(t.Context(), b, cfg))
	acceptance := regexp.MustCompile(
		`deploy_test.go:\d+: store "s" has changed: it was written by Reduce.* add "(.+)" to`,
	).
		FindStringSubmatch(err)
	if acceptance == nil {
		t.Fatalf("got the error %s", err)
	}
	deploy(streams.String, concat("x", "x"))

	cfg.AcceptChanges = acceptance[1:]
	app, _ := c.start(b, cfg)
	wait.Until(c, "the accepted version runs", func() bool { return app.Status().Phase == streams.Running })
}

func TestTheAdviceAfterMorePartitionsGivesRightCounts(t *testing.T) {
	c := newCluster(t, "l")
	cfg := c.config()
	const pairs = "a=1 b=1 c=1 d=1 e=1 f=1 g=1 h=1"
	counts := func(b builder, s streams.Stream[string, string], want int64) {
		table := s.GroupByKey().Count("s")
		app, stop := c.start(b, cfg)
		defer stop()
		wait.For(c, "the counts", func() error {
			for _, key := range chars("abcdefgh") {
				if n, _, err := table.Get(app.State(), key); n != want {
					return fmt.Errorf("key %s has the count %d, %v", key, n, err)
				}
			}
			return nil
		})
	}
	c.produce("l", time.Time{}, pairs)
	b := streams.NewBuilder()
	counts(b, left(b), 1)

	grown, err := kadm.NewClient(c.client).UpdatePartitions(t.Context(), 4, "l")
	must(t, errors.Join(err, grown.Error()))
	c.client = c.connect()
	c.produce("l", time.Time{}, pairs)
	for _, when := range []string{"before", "after"} {
		if err := streams.Run(t.Context(), b, cfg); !strings.Contains(fmt.Sprint(err), "call Repartition") {
			t.Fatalf("%s a reset: %v", when, err)
		}
		_, err = streams.Reset(t.Context(), cfg)
		must(t, err)
	}
	b = streams.NewBuilder()
	counts(b, left(b).Repartition("by-key", 0), 2)
}

func assumptions(t *testing.T, build func(builder)) *topology.Topology {
	b := streams.NewBuilder()
	build(b)
	top, err := (*graph.Builder)(b).Topology(graph.Options{})
	must(t, err)
	(*graph.Builder)(b).AddAssumptions(top)
	return top
}

func keep(s streams.Stream[string, string], stores ...streams.Resource) {
	streams.Process(s, "p", func(*streams.Context[string, string]) func(record) error { return nil }, stores...)
}

func textStore() streams.Resource { return streams.NewStore("s", streams.String, streams.String) }

func TestEveryStoreAndRepartitionTopicIsDescribed(t *testing.T) {
	top := assumptions(t, func(b builder) {
		keep(left(b), textStore(), streams.NewTimers("alarms", streams.String))
		grouped := streams.GroupBy(left(b), "g", letter)
		grouped.Count("count").Suppress("quiet", time.Second)
		grouped.Window(streams.Tumbling(time.Second, 0)).Count("windows")
		streams.LeftJoin(left(b), right(b), "j", streams.Within(0, 0), func(string, *string) string { return "" })
		versions := streams.VersionedTableOf(b, text("v"), time.Second)
		streams.GroupTableBy(versions, "regrouped", letter).Count("rows")
		streams.JoinForeignKey(tableOf(b, "l"), tableOf(b, "r"), "f",
			func(_, v string) (string, bool) { return v, true }, pair)
	})
	described := map[string]bool{}
	for _, c := range top.Contents {
		described[c.Label()] = true
		if c.Full[1] == 0 {
			t.Errorf("%s has an unknown kind of step", c.Label())
		}
	}
	for _, r := range top.Repartitions {
		equal(t, "description of repartition "+r.Name, described[fmt.Sprintf("repartition %q", r.Name)], true)
	}
	for _, sub := range top.Subtopologies {
		for _, s := range sub.Stores {
			// These stores have no changelog, or the formats of another store of their step.
			derived := s.Unlogged || strings.HasSuffix(s.Name, "-timers") ||
				strings.HasSuffix(s.Name, "-shared-join-store")
			equal(t, "description of store "+s.Name, described[fmt.Sprintf("store %q", s.Name)], !derived)
		}
	}
}

func TestANewChangeOfKeyBeforeState(t *testing.T) {
	describe := func(step func(streams.Stream[string, string]) streams.Stream[string, string]) topology.Contents {
		top := assumptions(t, func(b builder) { step(left(b)).Repartition("r", 0).GroupByKey().Count("s") })
		return top.Contents[1]
	}
	type stream = streams.Stream[string, string]
	before := describe(func(s stream) stream { return s }).Full
	filtered := describe(stream.DropTombstones).Compare(before)
	selected := describe(func(s stream) stream { return streams.SelectKey(s, letter) }).Compare(before)
	mapped := describe(func(s stream) stream {
		return streams.Map(s, func(k, v string) (string, string) { return k, v })
	}).Compare(before)
	if filtered.What != "" || selected.What == "" || mapped.What == "" {
		t.Errorf("the changes of a filter, SelectKey and Map are %+v, %+v and %+v", filtered, selected, mapped)
	}
}

func TestInputsWhoseKeysMatter(t *testing.T) {
	for i, c := range []struct {
		build func(builder)
		want  topology.KeyUse
	}{
		{func(b builder) { left(b).DropTombstones().GroupByKey().Count("s") }, topology.KeysGrouped},
		{func(b builder) { streams.VersionedTableOf(b, text("l"), 0) }, topology.KeysGrouped},
		{func(b builder) { streams.JoinTable(left(b), tableOf(b, "r"), pair) }, topology.KeysGrouped},
		{func(b builder) { keep(left(b), textStore()) }, topology.KeysMayMatter},
		{func(b builder) { streams.SelectKey(left(b), letter).MarkPartitioned().ToTable("s") }, topology.KeysMayMatter},
		{func(b builder) { left(b).Repartition("r", 0).ToTable("s") }, topology.KeysUnused},
		{func(b builder) { keep(left(b)) }, topology.KeysUnused},
	} {
		equal(t, fmt.Sprint("use ", i), assumptions(t, c.build).Subtopologies[0].Inputs[0].Keys, c.want)
	}
}

func TestNewWarnsOfStateAfterAChangeOfKey(t *testing.T) {
	for i, c := range []struct {
		build func(streams.Stream[string, string])
		warns bool
	}{
		{func(s streams.Stream[string, string]) { keep(s, textStore()) }, true},
		{func(s streams.Stream[string, string]) { keep(s) }, false},
		{func(s streams.Stream[string, string]) { keep(s.Repartition("r", 0), textStore()) }, false},
		{func(s streams.Stream[string, string]) { keep(s.MarkPartitioned(), textStore()) }, false},
	} {
		var log bytes.Buffer
		b := streams.NewBuilder()
		c.build(streams.SelectKey(left(b), letter))
		_, err := streams.New(b, streams.Config{ID: "app", Logger: slog.New(slog.NewTextHandler(&log, nil))})
		must(t, err)
		equal(t, fmt.Sprint("warning ", i), regexp.MustCompile(`Repartition.*deploy_test.go:\d`).Match(log.Bytes()),
			c.warns)
	}
}

func TestTablesThatAreOnlyQueried(t *testing.T) {
	c := newCluster(t, "l")
	c.produce("l", time.Time{}, "k=1")
	b := streams.NewBuilder()
	table := tableOf(b, "l")
	cfg := c.config()
	cfg.FromEnd = true
	app, _ := c.start(b, cfg)

	b = streams.NewBuilder()
	global := streams.GlobalTableOf(b, text("l"))
	cfg = c.config()
	cfg.ID = "global"
	globalApp, _ := c.start(b, cfg)
	for _, want := range []string{"1", "2"} {
		c.awaitRow(func() (string, bool, error) { return table.Get(app.State(), "k") }, want)
		c.awaitRow(func() (string, bool, error) { return global.Get(globalApp.State(), "k") }, want)
		c.produce("l", time.Time{}, "k=2")
	}
	equal(t, "phase", globalApp.Status().Phase, streams.Running)
}

func TestStepsThatComeAndGoAreReported(t *testing.T) {
	c := newCluster(t, "l")
	admin := kadm.NewClient(c.client)
	var log syncBuffer
	cfg := c.config()
	cfg.Logger = slog.New(slog.NewTextHandler(&log, nil))
	program := func(name string) builder {
		b := streams.NewBuilder()
		left(b).GroupByKey().Reduce(name, concat)
		return b
	}
	// deploy runs the program until both tasks have processed a record.
	deploy := func(name string) {
		t.Helper()
		c.produce("l", time.Time{}, numbered(10, 10))
		app, stop := c.start(program(name), cfg)
		wait.Until(c, "the records", func() bool { return app.Status().Processed >= 10 })
		stop()
	}
	warned := func(text string) bool { return strings.Contains(log.String(), text) }
	deploy("a")
	equal(t, "a warning at the first start", warned("count twice"), false)
	mentions(t, streams.Run(t.Context(), program("b"), cfg), `store "b" is new or renamed`, `"b:empty"`)
	cfg.AcceptChanges = []string{"b:empty"}
	deploy("b")
	cfg.AcceptChanges = nil
	mentions(t, streams.Run(t.Context(), program("a"), cfg), `store "a" is outdated`, `"a:outdated"`)

	var start kadm.Offsets
	start.AddOffset("l", 0, 0, -1)
	must(t, admin.CommitAllOffsets(t.Context(), "app", start))
	deploy("b")
	equal(t, "a warning after the offsets were set", warned("count twice"), true)

	_, err := admin.DeleteTopic(t.Context(), "app-b-changelog")
	must(t, err)
	mentions(t, streams.Run(t.Context(), program("b"), cfg), "ottla topic undelete app-b-changelog")
	cfg.AcceptChanges = []string{"b:empty", "a:outdated"}
	deploy("b")
	deploy("a")
}

func TestStateThatHasMissedRecordsIsRejected(t *testing.T) {
	t.Parallel()
	c := newCluster(t, "l")
	cfg := c.config()
	program := func(steps func(b builder)) builder {
		b := streams.NewBuilder()
		left(b).GroupByKey().Reduce("always", concat)
		steps(b)
		return b
	}
	// deploy runs a program until both tasks have committed new records, and the repartition topics are empty.
	deploy := func(steps func(b builder), processed int64) {
		t.Helper()
		c.produce("l", time.Time{}, numbered(10, 10))
		app, stop := c.start(program(steps), cfg)
		wait.Until(c, "the records", func() bool { return app.Status().Processed >= processed })
		stop()
	}
	total := func(b builder) { streams.GroupBy(left(b), "by-letter", letter).Reduce("total", concat) }
	deploy(total, 20)
	deploy(func(builder) {}, 10)
	mentions(t, streams.Run(t.Context(), program(total), cfg), `store "total" is outdated`)
	cfg.AcceptChanges = []string{"total:outdated"}
	deploy(total, 20)
	cfg.AcceptChanges = nil
	deploy(total, 20)

	withTable := program(func(b builder) { tableOf(b, "l") })
	mentions(t, streams.Run(t.Context(), withTable, cfg), "already read as a stream", `"l:empty"`)
}

func TestOffsetsThatAreSetAboveARepartitionGetAWarning(t *testing.T) {
	t.Parallel()
	c := newCluster(t, "l")
	c.produce("l", time.Time{}, "k=v")
	b := streams.NewBuilder()
	streams.GroupBy(left(b), "by-letter", letter).Reduce("total", concat)
	for _, moved := range []bool{false, true} {
		var log syncBuffer
		cfg := c.config()
		cfg.Logger = slog.New(slog.NewTextHandler(&log, nil))
		app, stop := c.start(b, cfg)
		wait.Until(c, "the record", func() bool { return app.Status().Processed >= 2 })
		stop()
		equal(t, "a warning", strings.Contains(log.String(), "count twice"), moved)
		var start kadm.Offsets
		start.AddOffset("l", 0, 0, -1)
		start.AddOffset("l", 1, 0, -1)
		must(t, kadm.NewClient(c.client).CommitAllOffsets(t.Context(), "app", start))
	}
}

func TestARenamedRepartitionLosesNoRecords(t *testing.T) {
	c := newCluster(t, "l")
	c.produce("l", time.Time{}, "k=v")
	program := func(name string) builder {
		b := streams.NewBuilder()
		fails := func(string) (string, error) { return "", errors.New("down") }
		streams.TryMapValues(left(b).Repartition(name, 0), fails)
		return b
	}
	mentions(t, streams.Run(t.Context(), program("first"), c.config()), "down") // before it has committed the record
	mentions(t, streams.Run(t.Context(), program("second"), c.config()), "app-first-repartition", "unprocessed records")
}
