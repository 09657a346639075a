package mongodb

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"
	"go.mongodb.org/mongo-driver/v2/mongo/writeconcern"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/connect/internal/bsondoc"
	"ottla.dev/ottla/internal/test/seed"
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/testbed/mongobed"
	"ottla.dev/ottla/internal/test/wait"
)

// Each seed mixes writes, drops, renames, restarts, crashes and step-downs with a source that reads
// only now and then. At the end the topics, replayed by key, must equal the collections, or the task
// must have stopped at a drop or rename that took place.
func TestSmokeRandomHistories(t *testing.T) {
	server := mongobed.Start(t, 2)
	outcomes := map[string]int{}
	// These five seeds cover each variant and each scope, and the variant "tombstones" with and without removals.
	seeds := seed.Each(0, 2, 3, 5, 6, 8)
	if suite.Full() {
		seeds = seed.Each(8)
	}
	for _, n := range seeds {
		t.Run(fmt.Sprint("seed=", n), func(t *testing.T) {
			h := newHistory(&database{T: t, server: server, name: fmt.Sprint("seed", n)}, n)
			outcomes[h.variant+": "+h.play()]++
			outcomes["step-downs"] += h.stepDowns
			h.command("{dropDatabase: 1}")
		})
	}
	t.Logf("outcomes: %v", outcomes)
}

// history is one seed. It is also the worker of its source.
type history struct {
	*database
	connect.SourceTask // the methods that the sources do not call

	random   *rand.Rand
	variant  string
	class    string
	config   properties
	captured []string
	// removals is whether the seed drops and renames collections, and removed whether it has done so.
	removals, removed bool
	stepDowns         int

	records chan connect.Record
	ended   chan error
	cancel  context.CancelFunc
	cause   error // why the task has stopped for good
	topics  map[string]map[string]string
	sawEnd  bool

	mu      sync.Mutex
	offsets [][]byte // all positions so far; a crash loses some of the last
}

func newHistory(d *database, n uint64) *history {
	h := &history{
		database: d,
		random:   rand.New(rand.NewPCG(n, 0)),
		variant:  []string{"truncate", "fail", "tombstones", "repair"}[n%4],
		captured: []string{"a", "b"},
		records:  make(chan connect.Record),
		topics:   map[string]map[string]string{"a": {}, "b": {}, "other": {}, "elections": {}},
	}
	h.removals = h.neverStops() || h.random.IntN(2) == 0
	scope := []string{"deployment", "database", "collection"}[h.random.IntN(3)]
	if scope == "collection" {
		h.captured = []string{"a"}
	}
	h.class = captureClass
	h.config = d.captureConfig(properties{
		"collection.include.list": d.name + `\.[ab]`,
		"json.serialization.mode": "relaxed",
		"capture.scope":           scope,
		"capture.target":          d.name + map[string]string{"collection": ".a"}[scope],
		dropProperty:              h.variant,
	})
	if h.variant == "repair" { // without a real worker, a repair truncates the topic and reads the collection
		h.config[dropProperty] = "warn"
		h.config["ottla.repair.mode"] = "auto"
		h.config["incremental.snapshot.chunk.size"] = "2"
	}
	if h.variant == "tombstones" {
		h.class = sourceClass
		h.config = d.sourceConfig(mirrorConfig(), properties{"collection": map[string]string{"collection": "a"}[scope]})
	}
	return h
}

func (h *history) neverStops() bool { return h.variant == "truncate" || h.variant == "repair" }

func (h *history) Commit(context.Context) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.offsets = h.offsets[max(0, len(h.offsets)-1):]
	return nil
}

// repairing reports whether the last offset has a collection under repair.
func (h *history) repairing() bool {
	var offset struct {
		Repairs string `json:"ottla_repairs"`
	}
	_, err := h.Offset(h.Context(), "", &offset)
	h.check(err)
	return strings.Contains(offset.Repairs, `"tables"`)
}

func (h *history) Offset(_ context.Context, _ connect.SourcePartition, v any) (bool, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.offsets) == 0 {
		return false, nil
	}
	return true, json.Unmarshal(h.offsets[len(h.offsets)-1], v)
}

func (h *history) Advance(p connect.Position) {
	text, err := json.Marshal(p.Offset)
	if err != nil {
		h.Error(err)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.offsets = append(h.offsets, text)
}

func (h *history) Emit(ctx context.Context, r *connect.SourceRecord) error {
	select {
	case h.records <- r.Record:
		h.Advance(r.Position)
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (h *history) launch() {
	c := connector(h.class)
	env := connecttest.Env(h, c.Config, h.config)
	env.Log = slog.New(slog.DiscardHandler)
	ctx, cancel := context.WithCancel(h.Context())
	ended := make(chan error, 1)
	h.cancel = cancel
	h.ended = ended
	go func() { ended <- c.Source(ctx, env, h) }()
}

func (h *history) halt() {
	h.cancel()
	if h.cause == nil {
		<-h.ended
	}
}

// consume takes one record, and reports false if none arrives in time or the task has stopped for good.
func (h *history) consume(timeout time.Duration) bool {
	for deadline := time.After(timeout); h.cause == nil; {
		select {
		case r := <-h.records:
			h.replay(r)
			return true
		case err := <-h.ended:
			h.cancel()
			if strings.Contains(fmt.Sprint(err), dropProperty) {
				h.cause = err
				break
			}
			h.Logf("restarting after: %v", err)
			h.launch()
		case <-deadline:
			return false
		}
	}
	return false
}

func (h *history) replay(r connect.Record) {
	topic := h.topics[r.Topic[strings.LastIndexByte(r.Topic, '.')+1:]]
	key, value := h.decode(r)
	event, _ := r.Value.(*connect.Struct)
	switch {
	case event.Get("op") == "t":
		clear(topic)
	case value == "":
		delete(topic, key)
		h.sawEnd = h.sawEnd || key == `"end"`
	default:
		topic[key] = canonical(h.parse(value))
	}
}

// decode returns the ID and the document of a record as JSON.
func (h *history) decode(r connect.Record) (id, doc string) {
	if key, ok := r.Key.(string); ok {
		doc, _ = r.Value.(string)
		return strings.TrimSuffix(strings.TrimPrefix(key, `{"_id": `), "}"), doc
	}
	key, _ := r.Key.(*connect.Struct)
	event, _ := r.Value.(*connect.Struct)
	id, _ = key.Get("id").(string)
	doc, _ = event.Get("after").(string)
	return id, doc
}

func canonical(doc any) string {
	raw, _ := bson.Marshal(doc)
	return bsondoc.Format{}.Document(raw)
}

// write changes a document. It does not wait for the secondary, so a step-down may take the change back.
func (h *history) write() {
	name := []string{"a", "a", "b", "other"}[h.random.IntN(4)]
	target := h.server.Client.Database(h.name).Collection(name, options.Collection().SetWriteConcern(writeconcern.W1()))
	id := bsondoc.Of("_id", []any{1, 2, 3, 4, 5, "x", "y", true}[h.random.IntN(8)])
	content := bsondoc.Of(fmt.Sprint("f", h.random.IntN(3)), h.random.Int32())
	var err error
	switch h.random.IntN(4) {
	case 0:
		_, err = target.DeleteOne(h.Context(), id)
	case 1:
		_, err = target.ReplaceOne(h.Context(), id, content, options.Replace().SetUpsert(true))
	default:
		_, err = target.UpdateOne(h.Context(), id, bsondoc.Of("$set", content), options.UpdateOne().SetUpsert(true))
	}
	h.check(err)
}

func (h *history) remove() {
	const namespaceNotFound = 26
	names := []string{"a", "b", "other"}
	order := h.random.Perm(len(names))
	var err error
	switch h.random.IntN(6) {
	case 0:
		err = h.server.Client.Database(h.name).Drop(h.Context())
	case 1, 2:
		err = h.collection(names[order[0]]).Drop(h.Context())
	default:
		err = h.rename(names[order[0]], names[order[1]])
	}
	if server, ok := errors.AsType[mongo.ServerError](err); !ok || !server.HasErrorCode(namespaceNotFound) {
		h.check(err)
	}
	h.removed = true
}

func (h *history) restart(crash bool) {
	lost := h.random.IntN(10)
	if h.cause != nil {
		return
	}
	h.halt()
	if crash {
		h.offsets = h.offsets[:max(1, len(h.offsets)-lost)]
	}
	h.launch()
}

func (h *history) stepDown() {
	var hello struct{ Primary string }
	h.check(h.server.Client.Database("admin").RunCommand(h.Context(), bsondoc.Of("hello", 1)).Decode(&hello))
	next := 0
	if hello.Primary == h.server.Addrs[0] {
		next = 1
	}
	h.server.Elect(next)
	h.stepDowns++
	// Drops and renames are not retried, so the client must know the new primary.
	h.insert("elections", "{}")
}

func (h *history) play() (outcome string) {
	for range 15 {
		h.write()
	}
	h.launch()
	defer h.halt()
	wait.Within(h, testbed.Timeout, "the source has an offset", func() error {
		if found, _ := h.Offset(h.Context(), "", new(any)); !found {
			return errors.New("it has none")
		}
		return nil
	})
	for range 60 {
		switch step := h.random.IntN(300); {
		case step < 1:
			h.stepDown()
		case step < 15 && h.removals:
			h.remove()
		case step < 25 && h.variant == "repair":
			for h.repairing() && h.random.IntN(12) > 0 { // the next steps meet any stage of the repair
				h.consume(100 * time.Millisecond)
			}
		case step < 40:
			h.restart(step%2 == 0)
		case step < 120:
			for n := h.random.IntN(4); n >= 0 && h.consume(10*time.Millisecond); {
				n--
			}
		default:
			h.write()
		}
	}
	return h.finish()
}

func (h *history) finish() (outcome string) {
	// Only the stream can report this delete, after all earlier changes.
	h.insert("a", "{_id: 'end'}")
	h.delete("a", "end")
	for !h.sawEnd && h.consume(testbed.Timeout) {
	}
	for deadline := time.Now().Add(testbed.Timeout); h.cause == nil && h.repairing(); {
		if !h.consume(10*time.Millisecond) && time.Now().After(deadline) {
			h.Fatal("a repair does not end")
		}
	}
	switch {
	case h.cause != nil && (!h.removed || h.neverStops()):
		h.Fatalf("the task has stopped without a reason: %v", h.cause)
	case h.cause != nil:
		return "stopped and named the cause"
	case !h.sawEnd:
		h.Fatal("the source has not caught up")
	}
	for _, name := range h.captured {
		want := map[string]string{}
		for _, doc := range h.documents(name) {
			want[bsondoc.Format{}.Value(doc.Lookup("_id"))] = canonical(doc)
		}
		if !maps.Equal(h.topics[name], want) {
			h.Errorf("%v: the topic of %s has\n%v\nwant\n%v", h.config, name, h.topics[name], want)
		}
	}
	return "equal"
}
