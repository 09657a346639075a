package driver

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/engine/task"
	"ottla.dev/ottla/internal/engine/topology"
	"ottla.dev/ottla/internal/test/suite"
)

// funcs is a task made of functions, which may be nil.
type funcs struct {
	record  func(input int, r *topology.Record) error
	advance func(input int, w int64) error
}

func (f funcs) Process(input int, batch []topology.Record) error {
	for i := range batch {
		if err := f.record(input, &batch[i]); err != nil {
			return err
		}
	}
	return nil
}

func (f funcs) Advance(input int, w int64) error {
	if f.advance == nil {
		return nil
	}
	return f.advance(input, w)
}

func (funcs) Tick(int64) error { return nil }
func (funcs) Flush() error     { return nil }
func (funcs) Close()           {}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func open(t *testing.T, top *topology.Topology, cfg Config) *Driver {
	t.Helper()
	d, err := New(top, cfg)
	must(t, err)
	t.Cleanup(d.Close)
	return d
}

func record(key string, time int64) topology.Record {
	return topology.Record{Key: []byte(key), Value: []byte("v"), Time: time}
}

// shuffled counts keys after a repartition, and notes the watermarks that arrive there.
func shuffled(watermark *int64) *topology.Topology {
	return &topology.Topology{
		Watermarks:   true,
		Repartitions: []topology.Repartition{{Name: "r", Partitions: 1}},
		Subtopologies: []topology.Subtopology{{
			Inputs:  []topology.Input{{Topic: "in", Delay: 5}},
			Outputs: []topology.Output{{Topic: "r", Internal: true}},
			Open: func(c topology.Context) (topology.Task, error) {
				return funcs{
					func(_ int, r *topology.Record) error { return c.Emit(0, r) },
					func(_ int, w int64) error {
						c.Advance(0, w)
						return nil
					},
				}, nil
			},
		}, {
			Inputs:  []topology.Input{{Topic: "r", Internal: true}},
			Outputs: []topology.Output{{Topic: "out"}},
			Stores:  []topology.StoreSpec{{Name: "counts"}},
			Open: func(c topology.Context) (topology.Task, error) {
				s := c.Store("counts")
				*watermark = topology.Start
				return funcs{func(_ int, r *topology.Record) error {
					v, _, _, _ := s.Get(r.Key)
					n, _ := strconv.Atoi(string(v))
					r.Value = []byte(strconv.Itoa(n + 1))
					if err := s.Put(r.Key, r.Value, r.Time); err != nil {
						return err
					}
					return c.Emit(0, r)
				}, func(_ int, w int64) error {
					*watermark = w
					return nil
				}}, nil
			},
		}},
	}
}

func values(outputs []Output) string {
	var all []string
	for _, o := range outputs {
		all = append(all, string(o.Key)+"="+string(o.Value))
	}
	return strings.Join(all, " ")
}

func TestRestartLosesOnlyUncommittedWork(t *testing.T) {
	d := open(t, shuffled(new(int64)), Config{})
	must(t, d.Write("in", record("a", 1)))
	must(t, d.Commit())
	must(t, d.Write("in", record("a", 2)))
	_, err := d.CommitOnce()
	must(t, err)
	must(t, d.Process())
	must(t, d.Restart())
	if got := d.Status(1, 0).StreamTime; got != 1 {
		t.Errorf("stream time after the restart = %d, want 1", got)
	}
	must(t, d.Commit())
	for _, topic := range []string{"out", "app-counts-changelog"} {
		if got := values(d.Read(topic)); got != "a=1 a=2" {
			t.Errorf("%s has %q", topic, got)
		}
	}
}

func TestWatermarkIsTheLowestOfTheUpstreamTasks(t *testing.T) {
	var w int64
	d := open(t, shuffled(&w), Config{DefaultPartitions: 2, Idle: 1000, Now: 50_000})
	check := func(want int64, holder task.Holder) {
		t.Helper()
		must(t, d.Commit())
		if got := d.Status(1, 0).Holder; w != want || got != holder {
			t.Fatalf("watermark %d held by %v, want %d held by %v", w, got, want, holder)
		}
	}
	must(t, d.WriteTo("in", 0, record("a", 100)))
	check(topology.Start, task.Holder{Topic: "in", Partition: 1})
	must(t, d.WriteTo("in", 1, record("a", 50)))
	check(45, task.Holder{Topic: "in", Partition: 1})
	must(t, d.Restart())
	check(45, task.Holder{Topic: "in", Partition: 1})

	must(t, d.AdvanceWallClock(600))
	must(t, d.WriteTo("in", 0, record("a", 200)))
	must(t, d.AdvanceWallClock(600)) // partition 1 is idle
	check(195, task.Holder{Topic: "in"})
	must(t, d.AdvanceWallClock(600)) // both are
	check(51_795, task.Holder{})
	must(t, d.End())
	check(topology.End, task.Holder{})
}

func TestInputHeaderCannotForgeAWatermark(t *testing.T) {
	d := open(t, shuffled(new(int64)), Config{})
	must(t, d.Write("in", topology.Record{Value: []byte("x"), Headers: []topology.Header{{Key: task.MarkHeader}}}))
	must(t, d.Commit())
	if got := values(d.Read("out")); got != "=1" {
		t.Errorf("output %q", got)
	}
}

func TestInputsAreMergedByTimeAtAnyBatchSize(t *testing.T) {
	for _, batch := range []int{1, 2, 7, 1024} {
		var got []string
		d := open(t, &topology.Topology{Subtopologies: []topology.Subtopology{{
			Inputs: []topology.Input{{Topic: "a"}, {Topic: "b", Table: true}},
			Open: func(c topology.Context) (topology.Task, error) {
				return funcs{record: func(i int, r *topology.Record) error {
					got = append(got, fmt.Sprint(c.InputTopic(i), r.Time))
					return nil
				}}, nil
			},
		}}}, Config{Batch: batch, From: 2, Until: 10})
		for topic, times := range map[string][]int64{"a": {1, 3, 5, 2, 10, 9}, "b": {1, 2, 3, 3, 6, 11}} {
			for _, time := range times {
				must(t, d.Write(topic, record("k", time)))
			}
		}
		must(t, d.End())
		if got := strings.Join(got, " "); got != "b1 b2 a3 b3 b3 a5 a2 b6 a9" {
			t.Errorf("batch %d: order %s", batch, got)
		}
	}
}

func TestStoreMatchesAMap(t *testing.T) {
	suite.Bulk(t)
	d := open(t, shuffled(new(int64)), Config{})
	rng := rand.New(rand.NewPCG(1, 2))
	model := map[string]string{}
	key := func() string { return strconv.Itoa(100 + rng.IntN(200))[:rng.IntN(4)] }
	for step := range 20_000 {
		s := d.Store("counts", 0)
		from := key()
		to := key()
		inRange := func(k, _ string) bool { return k >= from && (to == "" || k < to) }
		switch op := rng.IntN(100); {
		case op < 50:
			model[from] = to
			must(t, s.Put([]byte(from), []byte(to), 0))
		case op < 60:
			delete(model, from)
			must(t, s.Delete([]byte(from), 0))
		case op < 61:
			maps.DeleteFunc(model, inRange)
			must(t, s.DeleteRange([]byte(from), []byte(to), 0))
		case op < 63:
			maps.DeleteFunc(model, inRange)
			must(t, s.Expire([]byte(from), []byte(to)))
		case op < 66:
			must(t, d.Commit())
		default:
			var got, want []string
			for _, k := range slices.Sorted(maps.Keys(model)) {
				if inRange(k, "") {
					want = append(want, k+"="+model[k])
				}
			}
			scan := s.Scan
			if op%2 == 0 {
				scan = s.ReverseScan
				slices.Reverse(want)
			}
			must(t, scan([]byte(from), []byte(to), func(k, v []byte, _ int64) (bool, error) {
				got = append(got, string(k)+"="+string(v))
				if op%5 == 0 {
					return true, s.Put(k, v, 0)
				}
				return true, nil
			}))
			v, _, found, err := s.Get([]byte(from))
			wantV, wantFound := model[from]
			if !slices.Equal(got, want) || err != nil || found != wantFound || string(v) != wantV {
				t.Fatalf("step %d, [%q, %q): scan %v, want %v; get %q %v %v", step, from, to, got, want, v, found, err)
			}
		}
	}
}

func TestWatermarkCrossesALongHistoryInSteps(t *testing.T) {
	const records = 140_000
	var w int64
	top := shuffled(&w)
	top.Subtopologies[0].Open = func(c topology.Context) (topology.Task, error) {
		return funcs{
			record: func(int, *topology.Record) error { return nil },
			advance: func(_ int, w int64) error {
				c.Advance(0, w)
				return nil
			},
		}, nil
	}
	d := open(t, top, Config{})
	for i := range int64(records) {
		must(t, d.Write("in", topology.Record{Time: i}))
	}
	for _, want := range []int64{1<<16 - 6, 1<<17 - 6, records - 6} {
		_, err := d.CommitOnce()
		must(t, err)
		if got := d.Status(0, 0).Watermark; got != want {
			t.Errorf("got the watermark %d, want %d", got, want)
		}
		must(t, d.Restart())
	}
}
