package migrations_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

// The tables that are copied.
const (
	migrated  = "orders"
	bystander = "notes"
)

const (
	initialRows = 30
	// The application never writes the first coldRows, so only a repair can bring a migration's changes to them.
	coldRows = 12
	// After each release it writes for a few seconds, in which a repair takes place. A fixed number keeps a slow
	// machine from getting more work.
	writeInterval    = 500 * time.Millisecond
	writesPerRelease = 10
	// The row of each mark has this ID plus its number. The application does not write those either.
	firstMark = 1_000_000
)

// A source is the database of a seed. Its methods are called one at a time.
type source interface {
	// config returns the properties that the capture connector requires.
	config() map[string]string
	topic(table string) string
	migrations() []migration
	// write changes a few rows of a table, as an application does.
	write(random *rand.Rand, table string) error
	// mark inserts a row with a text into the bystander.
	mark(id int, text string) error
	read(table string) (*original, error)
}

// A migration is the statements that a tool issues for one change. weight is its share of all migrations. run does
// nothing and returns false if the table has no column that it suits.
type migration struct {
	name   string
	weight int
	run    func() bool
}

// A history is the run of one seed.
type history struct {
	*testing.T
	wave    *wave
	seed    uint64
	name    string // of the database and the capture connector, and the prefix of everything else
	random  *rand.Rand
	worker  testbed.REST
	source  source
	targets []target
	sinks   []string // the connectors of the targets
	notes   *kgo.Client
	marks   int

	// turn is held for each use of the source. A migration holds it, and does the writes between its statements.
	turn       sync.Mutex
	writesLeft int // guarded by turn

	journal  []string // the statements and faults, for a failure
	events   []string // for the tally
	allEqual bool
	// viewOutdated means that the view selects a column that is gone. It has failed, and is equal only in the others.
	viewOutdated bool
}

func newHistory(t *testing.T, w *wave, seed uint64) *history {
	return &history{
		T:          t,
		wave:       w,
		seed:       seed,
		writesLeft: writesPerRelease,
		name:       fmt.Sprint(w.prefix, seed),
		random:     rand.New(rand.NewPCG(seed, 0)),
		worker:     testbed.REST{TB: t, URL: "http://" + w.at.Connect},
	}
}

func (h *history) must(err error) {
	h.Helper()
	if err != nil {
		h.Fatal(err)
	}
}

func (h *history) chance(percent int) bool { return h.random.IntN(100) < percent }

func pick[T any](random *rand.Rand, choices ...T) T { return choices[random.IntN(len(choices))] }

// note adds an event to the journal and to the tally.
func (h *history) note(event string) {
	h.journal = append(h.journal, "-- "+event)
	h.events = append(h.events, event)
}

func (h *history) play(ready, halfway func()) {
	defer func() {
		if h.Failed() || !h.allEqual {
			h.Logf("repeat it with OTTLA_SEED=%d; without the writes, it ran:\n%s",
				h.seed, strings.Join(h.journal, "\n"))
		}
		if h.Failed() {
			ready()
			halfway()
			h.Logf("the node last logged about it:\n%s", h.nodeLog())
		}
	}()
	h.source = h.wave.newSource(h)
	stopWriting := h.keepWriting()
	defer stopWriting()
	config := h.source.config()
	if *repairMode != "" {
		config["ottla.repair.mode"] = *repairMode
	}
	h.request("PUT", h.name+"/config", config)
	h.notes = testbed.Client(h.T, h.wave.at.Broker, kgo.ConsumeTopics(h.source.topic(bystander)))
	h.awaitCapture()
	h.createTargets()
	ready()
	h.wave.ready.Wait()

	h.deploy()
	halfway()
	for range 1 + h.random.IntN(2) {
		h.deploy()
	}
	<-h.wave.restarted
	if h.chance(70) { // or else the table is idle from its last migration on
		h.awaitCapture()
		wait.Until(h.T, "the last writes", func() bool {
			h.turn.Lock()
			defer h.turn.Unlock()
			return h.writesLeft == 0 || h.Failed()
		})
	}
	stopWriting()
	h.awaitCapture()
	h.judge()
}

var errWriting = errors.New("the application is still running")

// keepWriting starts the application, and returns the function that stops it.
func (h *history) keepWriting() (stop func()) {
	ctx, cancel := context.WithCancel(h.Context())
	random := rand.New(rand.NewPCG(h.seed, 1))
	var writer sync.WaitGroup
	writer.Go(func() {
		_ = wait.Every(ctx, writeInterval, wait.Forever, func() error { // it ends with the context
			h.turn.Lock()
			defer h.turn.Unlock()
			if h.writesLeft == 0 {
				return errWriting
			}
			h.writesLeft--
			if err := h.source.write(random, pick(random, migrated, migrated, bystander)); err != nil {
				h.Error(err)
				return nil
			}
			return errWriting
		})
	})
	return func() {
		cancel()
		writer.Wait()
	}
}

// deploy runs one release of the project, which has up to three migrations.
func (h *history) deploy() {
	behind := h.chance(30)
	if behind {
		h.note("fault: the connector is stopped")
		h.request("PUT", h.name+"/stop", nil)
		wait.For(h.T, "the connector to stop", func() error { return h.status(h.name).stopped() })
	}
	for range 1 + h.random.IntN(3) {
		h.migrate()
	}
	switch {
	case behind:
		h.request("PUT", h.name+"/resume", nil)
	case h.chance(25):
		h.note("fault: the connector restarts")
		h.request("POST", h.name+"/restart?includeTasks=true", nil)
	}
	if h.chance(30) {
		h.note("fault: a sink restarts")
		h.request("POST", pick(h.random, h.sinks...)+"/restart?includeTasks=true", nil)
	}
	// Otherwise the next release meets a connector that is behind, or a repair that is under way.
	if h.chance(60) {
		h.journal = append(h.journal, "-- the connector catches up")
		h.awaitCapture()
	}
}

func (h *history) migrate() {
	h.turn.Lock()
	defer h.turn.Unlock()
	h.writesLeft = writesPerRelease
	var lots []migration
	for _, m := range h.source.migrations() {
		lots = append(lots, slices.Repeat([]migration{m}, m.weight)...)
	}
	for {
		m := pick(h.random, lots...)
		h.note("migration: " + m.name)
		if m.run() {
			break
		}
		h.journal = h.journal[:len(h.journal)-1]
		h.events = h.events[:len(h.events)-1]
	}
	if h.chance(70) {
		h.interleave()
	}
}

// interleave writes between two statements of a migration. Its random numbers are its own, because how many it needs
// depends on the writes before it.
func (h *history) interleave() {
	random := rand.New(rand.NewPCG(h.random.Uint64(), 0))
	for range 2 {
		h.must(h.source.write(random, migrated))
	}
}

// request repeats a request about a connector, because the node may be down.
func (h *history) request(method, path string, body any) {
	h.Helper()
	wait.For(h.T, method+" "+path, func() error { return h.worker.Try(method, "/connectors/"+path, body, nil) })
}

// awaitCapture waits until the connector has written a change that follows all others.
func (h *history) awaitCapture() {
	h.marks++
	text := fmt.Sprintf("mark-%d-", h.marks)
	h.turn.Lock()
	err := h.source.mark(firstMark+h.marks, text)
	h.turn.Unlock()
	h.must(err)
	ctx, cancel := context.WithTimeout(h.Context(), wait.Limit)
	defer cancel()
	hasMark := func(r *kgo.Record) bool { return bytes.Contains(r.Value, []byte(text)) }
	for !slices.ContainsFunc(h.notes.PollFetches(ctx).Records(), hasMark) {
		if ctx.Err() != nil {
			h.Fatalf("the table %s is not captured: %v", bystander, h.status(h.name))
		}
	}
}

func (h *history) nodeLog() string {
	const wanted = 25
	aboutSeed := regexp.MustCompile(`\b` + h.name + `(\b|_)`)
	<-h.wave.restarted
	lines := slices.DeleteFunc(strings.Split(h.wave.node.Output(), "\n"), func(line string) bool {
		return !aboutSeed.MatchString(line)
	})
	return strings.Join(lines[max(0, len(lines)-wanted):], "\n")
}
