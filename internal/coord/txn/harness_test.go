package txn

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/coord"
	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/image"
)

// tb is the common interface of *testing.T and *rapid.T.
type tb interface {
	Helper()
	Fatalf(string, ...any)
	Errorf(string, ...any)
}

// harness drives a state machine as a Shard would, with a log that accepts every write. It also
// stands in for the request handlers and the marker writer.
type harness struct {
	t      tb
	cfg    Config
	m      *Machine
	img    *image.Image
	now    time.Time
	log    []coord.Record
	timers map[string]time.Time
	fresh  int64 // last producer ID allocated
	few    bool  // too few replicas are in sync, so Rejectable requests fail

	lossEnd model.Offset // the log's end after its last loss

	pending   []Markers                         // effects that have not been carried out yet
	marked    map[string][]model.TopicPartition // partitions with a marker since each ID's transaction was prepared
	producers map[string]model.Producer         // producer ID and epoch last returned for each transactional ID
	out       strings.Builder
}

func newHarness(t tb) *harness {
	w := &harness{
		t:         t,
		img:       image.Empty(),
		now:       time.Unix(1000, 0),
		fresh:     1000,
		producers: map[string]model.Producer{},
		marked:    map[string][]model.TopicPartition{},
		cfg: Config{
			MaxTimeout:  15 * time.Minute,
			AbortCheck:  10 * time.Second,
			Expiration:  7 * 24 * time.Hour,
			ExpireCheck: time.Hour,
		},
	}
	w.level(2)
	w.load()
	return w
}

// level sets transaction.version of the cluster.
func (w *harness) level(version int16) {
	r := record.NewFeatureLevelRecord()
	r.Name = feature.TransactionVersion
	r.FeatureLevel = version
	img, _, err := w.img.Apply(w.img.Offset()+1, 1, []record.Metadata{r})
	if err != nil {
		w.t.Fatalf("%v", err)
	}
	w.img = img
}

// load simulates a failover: the log is replayed, and timers and pending effects are dropped.
func (w *harness) load() {
	w.m = w.replayed()
	w.timers = map[string]time.Time{}
	w.pending = nil
	w.take(w.m.Loaded(w.env()))
}

func (w *harness) replayed() *Machine {
	m := New(w.cfg)
	m.SetLoss(w.lossEnd)
	for i, r := range w.log {
		m.Replay(model.Offset(i), 0, model.NoProducer, r)
	}
	return m
}

func (w *harness) env() coord.Env {
	return coord.Env{Now: w.now, Image: w.img, Rand: rand.New(rand.NewPCG(1, 2))}
}

func (w *harness) take(r coord.Result) {
	for _, rec := range r.Records {
		w.checkMarked(rec)
		w.log = append(w.log, rec)
		w.m.Replay(model.Offset(len(w.log)-1), 0, model.NoProducer, rec)
		fmt.Fprintf(&w.out, "  %s\n", w.show(rec))
	}
	for _, t := range r.Timers {
		delete(w.timers, t.Key)
		if !t.At.IsZero() {
			w.timers[t.Key] = t.At
		}
	}
	for _, e := range r.Effects {
		m := e.(Markers)
		w.pending = append(w.pending, m)
		fmt.Fprintf(&w.out, "  markers for %s: %s tv=%d %s %s\n",
			m.TransactionalID, producer(m.Producer), m.Version, word(m.Commit), parts(m.Partitions))
	}
}

// do submits the request that ask builds, supplying a fresh producer ID if one is needed.
func (w *harness) do(version int16, ask func(fresh int64) kmsg.Request) kmsg.Response {
	req := ask(none)
	setVersion(req, version)
	if m, ok := req.(*MarkersWritten); ok {
		if t := w.m.all[m.TransactionalID]; t != nil && t.by() == m.Producer {
			w.marked[t.id] = append(w.marked[t.id], m.Partitions...)
		}
	}
	r := w.m.Handle(w.env(), 0, req, coord.Client{})
	if _, need := r.Response.(*NeedProducerID); need {
		if len(r.Records)+len(r.Effects)+len(r.Timers) > 0 {
			w.t.Errorf("it needs a producer id and decides something all the same: %+v", r)
		}
		w.fresh++
		req = ask(w.fresh)
		setVersion(req, version)
		r = w.m.Handle(w.env(), 0, req, coord.Client{})
	}
	if r.Response == nil {
		w.t.Fatalf("no answer to %T", req)
	}
	if w.few && r.Rejectable && len(r.Records) > 0 {
		r = coord.Result{Response: r.Response, Timers: r.Timers}
		setCode(r.Response, kerr.CoordinatorNotAvailable.Code)
	}
	w.take(r)
	return r.Response
}

// setCode sets every error code in a response.
func setCode(resp kmsg.Response, code int16) {
	switch r := resp.(type) {
	case *kmsg.InitProducerIDResponse:
		r.ErrorCode = code
	case *kmsg.EndTxnResponse:
		r.ErrorCode = code
	case *kmsg.AddPartitionsToTxnResponse:
		for _, t := range r.Topics {
			for i := range t.Partitions {
				t.Partitions[i].ErrorCode = code
			}
		}
		for _, x := range r.Transactions {
			for _, t := range x.Topics {
				for i := range t.Partitions {
					t.Partitions[i].ErrorCode = code
				}
			}
		}
	}
}

func setVersion(req kmsg.Request, version int16) {
	if _, own := req.(*MarkersWritten); !own {
		req.SetVersion(version)
	}
}

// advance moves the clock forward and fires the timers that become due.
func (w *harness) advance(d time.Duration) {
	end := w.now.Add(d)
	for {
		key := ""
		for _, k := range slices.Sorted(maps.Keys(w.timers)) {
			if !w.timers[k].After(end) && (key == "" || w.timers[k].Before(w.timers[key])) {
				key = k
			}
		}
		if key == "" {
			w.now = end
			return
		}
		if at := w.timers[key]; at.After(w.now) {
			w.now = at
		}
		delete(w.timers, key)
		w.take(w.m.Timeout(w.env(), key))
	}
}

// mark reports markers for up to n partitions of the i-th pending effect.
func (w *harness) mark(i, n int) {
	e := w.pending[i]
	n = min(n, len(e.Partitions))
	req := &MarkersWritten{TransactionalID: e.TransactionalID, Producer: e.Producer, Partitions: e.Partitions[:n]}
	if e.Partitions = e.Partitions[n:]; len(e.Partitions) == 0 {
		w.pending = slices.Delete(w.pending, i, i+1)
	} else {
		w.pending[i] = e
	}
	w.do(0, func(int64) kmsg.Request { return req })
}

// checkMarked verifies that no transaction completes before all its markers are written.
func (w *harness) checkMarked(r coord.Record) {
	id, _ := parseKey(r.Key)
	was := w.m.all[id]
	t, ok := parseValue(id, r.Value)
	switch {
	case !ok:
	case t.state.prepared():
		w.marked[id] = nil
	case was != nil && was.state.prepared():
		for _, p := range was.parts {
			if !slices.Contains(w.marked[id], p) {
				w.t.Errorf("%s is %s, and %s has no marker", id, t.state, p)
			}
		}
	}
}

// check verifies INV-COORD-1 and INV-TXN-3.
func (w *harness) check() {
	w.t.Helper()
	if live, log := hard(w.m), hard(w.replayed()); !reflect.DeepEqual(live, log) {
		w.t.Errorf("the machine has\n%s\nits log gives\n%s", strings.Join(live, "\n"), strings.Join(log, "\n"))
	}
	latest := map[string]model.Offset{} // the records that compaction retains
	for i, r := range w.log {
		latest[string(r.Key)] = model.Offset(i)
	}
	compacted := New(w.cfg)
	for _, at := range latest {
		compacted.replay(w.log[at], at < w.lossEnd)
	}
	if live, log := hard(w.m), hard(compacted); !reflect.DeepEqual(live, log) {
		w.t.Errorf("the machine has\n%s\nits compacted log gives\n%s",
			strings.Join(live, "\n"), strings.Join(log, "\n"))
	}
	for id, t := range w.m.all {
		if !t.state.prepared() {
			continue
		}
		if !slices.ContainsFunc(w.pending, func(m Markers) bool {
			return m.TransactionalID == id && m.Producer == t.by() &&
				!slices.ContainsFunc(t.left, func(p model.TopicPartition) bool { return !has(m.Partitions, p) })
		}) {
			w.t.Errorf("%s is in %s, lacks markers at %v, and nobody writes them", id, t.state, t.left)
		}
	}
}

// hard lists the state that must survive a failover.
func hard(m *Machine) (out []string) {
	for _, id := range slices.Sorted(maps.Keys(m.all)) {
		t := *m.all[id]
		t.last = model.NoProducer
		t.carried = model.NoProducer
		t.left = nil
		t.history = outcomeHistory{}
		t.began = time.Time{}
		t.loaded = false
		out = append(out, fmt.Sprintf("%+v", t))
	}
	return out
}

func word(commit bool) string {
	if commit {
		return "commit"
	}
	return "abort"
}

func producer(p model.Producer) string { return fmt.Sprintf("%d/%d", p.ID, p.Epoch) }

func parts(list []model.TopicPartition) string {
	var words []string
	for _, p := range list {
		words = append(words, p.String())
	}
	return "[" + strings.Join(words, " ") + "]"
}

// show formats a record as text. Times are in seconds since the start of the test.
func (w *harness) show(r coord.Record) string {
	id, ok := parseKey(r.Key)
	if !ok {
		return fmt.Sprintf("key %x", r.Key)
	}
	if r.Value == nil {
		return id + " gone"
	}
	t, ok := parseValue(id, r.Value)
	if !ok {
		return fmt.Sprintf("%s %x", id, r.Value)
	}
	s := fmt.Sprintf("%s v%d %s %s timeout=%dms", id, r.Value[1], t.state, producer(t.by()), t.timeout)
	if t.previous != none {
		s += fmt.Sprintf(" previous=%d", t.previous)
	}
	if t.next != none {
		s += fmt.Sprintf(" next=%d", t.next)
	}
	if t.version != 0 {
		s += fmt.Sprintf(" tv=%d", t.version)
	}
	if t.state != empty {
		s += " " + parts(t.parts)
	}
	if t.started != none {
		s += fmt.Sprintf(" started=%gs", float64(t.started)/1000-1000)
	}
	return s + fmt.Sprintf(" updated=%gs", float64(t.updated)/1000-1000)
}

func code(c int16) string {
	if err := kerr.TypedErrorForCode(c); err != nil {
		return err.Message
	}
	return "ok"
}
