package coord

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
)

// memLog is an in-memory partition whose high watermark the test controls.
type memLog struct {
	mu        sync.Mutex
	data      []batch.Batch
	end       model.Offset
	high      model.Offset
	auto      bool   // advance the high watermark automatically with each append
	appendErr error  // returned by appends
	readErr   error  // returned by reads
	appends   int    // number of accepted appends
	slow      func() // called in each append
	lost      error  // error set by the lose method, which simulates a leader change
	readyErr  error  // returned by ready
	admit     func(batches int) error
	waiting   []memWait
}

type memWait struct {
	at model.Offset
	f  func(error)
}

func (l *memLog) Append(
	batches []batch.Batch, _ model.Epoch, written func(model.Offset, error), committed func(error),
) {
	l.mu.Lock()
	if err := l.appendErr; err != nil {
		l.mu.Unlock()
		written(0, err)
		return
	}
	for _, b := range batches {
		b = slices.Clone(b)
		b.SetBaseOffset(l.end)
		l.end = b.NextOffset()
		l.data = append(l.data, b)
	}
	l.appends++
	end := l.end
	l.waiting = append(l.waiting, memWait{end, committed})
	auto := l.auto
	slow := l.slow
	l.mu.Unlock()
	if slow != nil {
		slow()
	}
	written(end, nil)
	if auto {
		l.commit(end)
	}
}

// commit moves the high watermark.
func (l *memLog) commit(to model.Offset) {
	l.mu.Lock()
	l.high = max(l.high, to)
	var ready []memWait
	l.waiting = slices.DeleteFunc(l.waiting, func(w memWait) bool {
		if w.at <= l.high {
			ready = append(ready, w)
		}
		return w.at <= l.high
	})
	l.mu.Unlock()
	for _, w := range ready {
		w.f(nil)
	}
}

// lose simulates a leader change by failing all waiters.
func (l *memLog) lose() {
	l.mu.Lock()
	ws := l.waiting
	l.waiting = nil
	l.lost = errors.New("not the leader")
	l.mu.Unlock()
	for _, w := range ws {
		w.f(l.lost)
	}
}

func (l *memLog) Committed(offset model.Offset, f func(error)) {
	l.mu.Lock()
	if l.high < offset {
		l.waiting = append(l.waiting, memWait{offset, f})
		l.mu.Unlock()
		return
	}
	l.mu.Unlock()
	f(nil)
}

func (l *memLog) Read(from model.Offset, _ int64) ([]byte, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.readErr != nil {
		return nil, l.readErr
	}
	for _, b := range l.data {
		if b.NextOffset() > from {
			return slices.Clone(b), nil // one batch at a time, so that loading needs several reads
		}
	}
	return nil, nil
}

func (l *memLog) Admit(model.Producer, uint64) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.admit == nil {
		return nil
	}
	return l.admit(len(l.data))
}

func (l *memLog) ready() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.readyErr
}

func (l *memLog) AdmitMarker(m Marker) error { return l.Admit(m.Producer, 0) }

func (l *memLog) Start() model.Offset { return 0 }

func (l *memLog) End() model.Offset {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.end
}

func (l *memLog) set(f func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f()
}

// notes is a test state machine that keeps a list of words per name. Its requests are Heartbeat
// requests whose group is the name and whose member ID is one of these commands:
//
//	add W…       write each W and respond with the list
//	sweep W…     like add, but Divisible
//	ask W        like add, but Rejectable
//	read         respond with the list
//	park [W]     write W and park the request until a wake
//	wake         write a record and respond to all parked requests
//	timer T D    set timer T to fire after D, or cancel it if D is 0; it adds T to the list
//	effect W     write W and emit it as an effect
//	txn W        write W in a transaction
type notes struct {
	lists   map[string][]string
	parked  map[string][]Token
	open    map[int64][]string // words of open transactions, by producer ID
	factory *factory
}

// factory creates state machines and holds the test state that outlives a reload.
type factory struct {
	mu       sync.Mutex
	machines int
	deltas   []*image.Delta
	onLoaded func() Result
	current  *notes
}

func (m *factory) new() Machine {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.machines++
	m.current = &notes{
		lists:   map[string][]string{},
		parked:  map[string][]Token{},
		open:    map[int64][]string{},
		factory: m,
	}
	return m.current
}

func note(name, word string) Record { return Record{Key: []byte(name), Value: []byte(word)} }

func (n *notes) Replay(_ model.Offset, _ int64, by model.Producer, r Record) {
	if by.ID >= 0 {
		n.open[by.ID] = append(n.open[by.ID], string(r.Value))
		return
	}
	n.lists[string(r.Key)] = append(n.lists[string(r.Key)], string(r.Value))
}

func (n *notes) EndTxn(by model.Producer, commit bool) {
	if commit {
		n.lists["txn"] = append(n.lists["txn"], n.open[by.ID]...)
	}
	delete(n.open, by.ID)
}

func (n *notes) Loaded(Env) (r Result) {
	n.factory.mu.Lock()
	defer n.factory.mu.Unlock()
	if n.factory.onLoaded != nil {
		r = n.factory.onLoaded()
	}
	return r
}

func (n *notes) Handle(env Env, t Token, req kmsg.Request, _ Client) Result {
	r := req.(*kmsg.HeartbeatRequest)
	f := strings.Fields(r.MemberID)
	out := Result{About: r.Group, Response: reply(strings.Join(n.lists[r.Group], " "))}
	switch f[0] {
	case "add", "effect", "sweep", "ask":
		for _, word := range f[1:] {
			out.Records = append(out.Records, note(r.Group, word))
		}
		out.Divisible = f[0] == "sweep"
		out.Rejectable = f[0] == "ask"
		out.Response = reply(strings.Join(append(slices.Clone(n.lists[r.Group]), f[1:]...), " "))
		if f[0] == "effect" {
			out.Effects = []any{f[1]}
		}
	case "park":
		n.parked[r.Group] = append(n.parked[r.Group], t)
		out.Response = nil
		if len(f) > 1 {
			out.Records = []Record{note(r.Group, f[1])}
		}
	case "wake":
		out.Records = []Record{note(r.Group, "woken")}
		for _, t := range n.parked[r.Group] {
			out.Wake = append(out.Wake, Wake{t, reply("woken")})
		}
		delete(n.parked, r.Group)
	case "timer":
		d, _ := time.ParseDuration(f[2])
		at := env.Now.Add(d)
		if d == 0 {
			at = time.Time{}
		}
		out.Timers = []Timer{{Key: r.Group + "/" + f[1], At: at}}
	case "txn":
		// the records belong to producer ID 0, epoch 0
		out.Records = []Record{note(r.Group, f[1])}
		out.Txn = true
	}
	return out
}

func (n *notes) Timeout(_ Env, key string) Result {
	name, word, _ := strings.Cut(key, "/")
	return Result{About: name, Records: []Record{note(name, word)}}
}

func (n *notes) Changed(_ Env, d *image.Delta) Result {
	n.factory.mu.Lock()
	defer n.factory.mu.Unlock()
	n.factory.deltas = append(n.factory.deltas, d)
	return Result{Records: []Record{note("meta", fmt.Sprint(len(d.Topics)))}}
}

func reply(text string) kmsg.Response {
	r := kmsg.NewPtrHeartbeatResponse()
	r.UnknownTags.Set(0, []byte(text))
	return r
}

// fixture holds a Shard, its log, and the responses and effects that it has produced.
type fixture struct {
	t     *testing.T
	log   *memLog
	made  *factory
	shard *Shard

	onEffect func(string) // optional

	batchBytes int // defaults to 200

	mu        sync.Mutex
	responses map[string]string // by request name
	order     []string
}

func newFixture(t *testing.T, l *memLog) *fixture {
	b := &fixture{t: t, log: l, made: &factory{}, responses: map[string]string{}}
	b.open()
	return b
}

func (b *fixture) open() {
	b.shard = NewShard(ShardConfig{
		Machine:        b.made.new,
		Log:            b.log,
		Epoch:          3,
		Image:          image.Empty,
		Now:            time.Now,
		Rand:           rand.New(rand.NewPCG(1, 1)),
		Ready:          b.log.ready,
		Codecs:         batch.NewCodecs(),
		BatchBytes:     cmp.Or(b.batchBytes, 200),
		MaxResultBytes: 1000,
		CommitTimeout:  time.Hour,
		Logger:         slog.New(slog.NewTextHandler(b.t.Output(), nil)),
		Effect: func(e any) {
			b.got("effect", e.(string))
			if b.onEffect != nil {
				b.onEffect(e.(string))
			}
		},
	})
}

func (b *fixture) got(name, what string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if _, twice := b.responses[name]; twice {
		b.t.Errorf("%s is answered twice: %s, %s", name, b.responses[name], what)
	}
	b.responses[name] = what
	b.order = append(b.order, name)
}

// do submits a request and stores its response under name.
func (b *fixture) do(name, about, command string) {
	r := kmsg.NewPtrHeartbeatRequest()
	r.Group = about
	r.MemberID = command
	b.shard.Do(r, Client{}, b.collect(name))
}

// collect returns a callback that stores a response under name.
func (b *fixture) collect(name string) func(kmsg.Response, error) {
	return func(resp kmsg.Response, err error) {
		if err != nil {
			b.got(name, err.Error())
			return
		}
		h := resp.(*kmsg.HeartbeatResponse)
		text := ""
		h.UnknownTags.Each(func(_ uint32, v []byte) { text = string(v) })
		b.got(name, text)
	}
}

// end writes a marker and stores the outcome under name.
func (b *fixture) end(name string, m Marker) {
	b.shard.EndTxn(m, func(err error) {
		if err != nil {
			b.got(name, err.Error())
			return
		}
		b.got(name, "")
	})
}

// want checks the response stored under name.
func (b *fixture) want(name, text string) {
	b.t.Helper()
	b.mu.Lock()
	defer b.mu.Unlock()
	got, ok := b.responses[name]
	switch {
	case !ok && text != none:
		b.t.Errorf("%s has no answer, want %q", name, text)
	case ok && got != text:
		b.t.Errorf("%s is answered with %q, want %q", name, got, text)
	}
}

const none = "no answer"
