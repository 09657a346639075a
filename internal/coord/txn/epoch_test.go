package txn

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
)

// A producer must not notice that its epochs run out, except that it gets another producer ID. The tests in this file
// try every sequence of the steps below, up to a length, near the last epoch and at an ordinary epoch.

const ordinaryEpoch = 5

// walkSteps lists everything that bumps an epoch, and everything that can come between a bump and its retry. A step
// with "lost" loses its response, so the producer's next step is a retry.
var walkSteps = []string{
	"add", "commit", "commit lost", "abort", "abort lost", "recover", "recover lost",
	"take over", "successor adds", "timeout", "lose marker", "markers", "reload",
}

// A walkSetup is the cluster's transaction.version and the request versions of its producers.
type walkSetup struct {
	level    int16
	add, end int
}

var walkSetups = []walkSetup{{2, 5, endBumps}, {2, 3, 4}, {1, 3, 4}, {0, 3, 4}}

// A walk is one transactional ID with two instances of an application.
type walk struct {
	*harness
	setup            walkSetup
	first, successor model.Producer
	written          []model.Producer // the producer of each successful add
}

// newWalk starts with an open transaction in the given epoch, and takes the steps. It returns the last step's outcome.
func newWalk(t *testing.T, setup walkSetup, epoch int16, steps []string) (w *walk, outcome string) {
	w = &walk{harness: newHarness(t), setup: setup, successor: model.NoProducer}
	w.level(setup.level)
	w.play("init a")
	w.play(fmt.Sprint("add a t/0 v=", setup.add))
	w.play(fmt.Sprint("epoch a ", epoch))
	w.first = w.producers["a"]
	w.written = []model.Producer{w.first}
	for _, step := range steps {
		outcome = w.step(step)
	}
	return w, outcome
}

func (w *walk) step(step string) string {
	step, lost := strings.CutSuffix(step, " lost")
	by := &w.first
	if lost {
		by = new(w.first)
	}
	switch step {
	case "add":
		return w.add(w.first)
	case "successor adds":
		return w.add(w.successor)
	case "commit", "abort":
		return w.request(by, fmt.Sprintf("%s a v=%d pid=%d epoch=%d", step, w.setup.end, by.ID, by.Epoch))
	case "recover":
		// As in Kafka, the coordinator aborts an open transaction before it compares the epoch, but not the producer ID.
		// A fenced producer can therefore abort its successor's transaction only while both have the same ID.
		if t := w.m.all["a"]; t.state == ongoing && t.by() != *by {
			return "skipped"
		}
		return w.request(by, fmt.Sprintf("init a pid=%d epoch=%d", by.ID, by.Epoch))
	case "take over": // also `ottla txn abort`, and Kafka's forceTerminateTransaction
		return w.request(&w.successor, "init a")
	case "timeout":
		w.play("sleep 70s")
	case "lose marker":
		return w.resolve()
	case "markers":
		for len(w.pending) > 0 {
			w.play("marked")
		}
	case "reload":
		w.load()
	}
	return ""
}

// request plays a command, and updates by with the response. It returns the error, and which instances of the
// application already had the returned producer ID and epoch.
func (w *walk) request(by *model.Producer, command string) string {
	w.producers["a"] = *by
	w.out.Reset()
	w.play(command)
	got := w.producers["a"]
	if got != *by && (got.Epoch < 0 || got.Epoch == math.MaxInt16) {
		w.t.Errorf("%s returns %s", command, producer(got))
	}
	outcome := fmt.Sprint(w.errorOf(*by), " first=", got == w.first, " successor=", got == w.successor)
	*by = got
	return outcome
}

func (w *walk) add(by model.Producer) string {
	if by == model.NoProducer {
		return "skipped"
	}
	w.out.Reset()
	w.play(fmt.Sprintf("add a t/0 v=%d pid=%d epoch=%d", w.setup.add, by.ID, by.Epoch))
	outcome := w.errorOf(by)
	if outcome == code(0) {
		w.written = append(w.written, by)
	}
	return outcome
}

// errorOf returns the error of the last response to by. As in Kafka, a fenced producer whose ID has been replaced gets
// INVALID_PRODUCER_ID_MAPPING, which counts as PRODUCER_FENCED.
func (w *walk) errorOf(by model.Producer) string {
	lines := strings.Split(strings.TrimSpace(w.out.String()), "\n")
	name := strings.Fields(lines[len(lines)-1])[2]
	if name == kerr.InvalidProducerIDMapping.Message && by.ID != w.m.all["a"].producer {
		return kerr.ProducerFenced.Message
	}
	return name
}

// resolve requests the outcomes of all records so far, as a leader does after an unclean election.
func (w *walk) resolve() string {
	req := &Resolve{Request: kmsg.NewPtrWriteTxnMarkersRequest()}
	for _, by := range w.written {
		d := Unresolved{Partition: model.TopicPartition{Topic: "t"}, ProducerID: by.ID, Epoch: by.Epoch}
		req.Txns = append(req.Txns, d)
	}
	resp := w.do(0, func(int64) kmsg.Request { return req }).(*Resolved)
	var outcomes []Outcome
	for _, d := range req.Txns {
		outcomes = append(outcomes, resp.Outcomes[d])
	}
	return fmt.Sprint(outcomes)
}

// key identifies the state of a walk, apart from times.
func (w *walk) key() string {
	t := w.m.all["a"]
	return fmt.Sprint(t.state, t.by(), t.previous, t.next, t.version, t.last, t.history.spans, w.first, w.successor,
		slices.Compact(slices.Clone(w.written)))
}

// everyWalk calls try for every sequence of walkSteps up to a length, shortest first. try returns the key of the state
// that the steps lead to, and only the first sequence with each key is continued.
func everyWalk(t *testing.T, length int, try func(steps []string) (key string)) {
	seen := map[string]bool{}
	for queue := [][]string{nil}; len(queue) > 0 && !t.Failed(); queue = queue[1:] {
		for _, step := range walkSteps {
			steps := append(slices.Clone(queue[0]), step)
			if key := try(steps); !seen[key] && len(steps) < length {
				seen[key] = true
				queue = append(queue, steps)
			}
		}
	}
}

func TestTheLastEpochsBehaveLikeAnyOther(t *testing.T) {
	for _, setup := range walkSetups {
		for _, epoch := range []int16{32765, 32766} {
			t.Run(fmt.Sprintf("%+v at %d", setup, epoch), func(t *testing.T) {
				t.Parallel()
				everyWalk(t, 7, func(steps []string) string {
					ordinary, want := newWalk(t, setup, ordinaryEpoch, steps)
					last, got := newWalk(t, setup, epoch, steps)
					want += " " + ordinary.m.all["a"].state.String()
					got += " " + last.m.all["a"].state.String()
					if got != want {
						t.Errorf("%q: got %s, but at an ordinary epoch %s", steps, got, want)
					}
					return ordinary.key() + last.key()
				})
			})
		}
	}
}

// Apache Kafka could return the epoch 32767 to a client (KAFKA-20090), and a migration can bring such a transaction. It
// ends like any other. The epoch cannot be bumped, so the coordinator must not begin another transaction in it: the
// producer could otherwise commit the second half of a transaction that has timed out.
func TestATransactionInTheReservedEpochIsTheLastOfItsProducerID(t *testing.T) {
	for _, setup := range walkSetups {
		t.Run(fmt.Sprintf("%+v", setup), func(t *testing.T) {
			t.Parallel()
			everyWalk(t, 5, func(steps []string) string {
				before, _ := newWalk(t, setup, math.MaxInt16, steps[:len(steps)-1])
				w, got := newWalk(t, setup, math.MaxInt16, steps)
				if _, want := newWalk(t, setup, ordinaryEpoch, steps); len(steps) == 1 && got != want {
					t.Errorf("%q: got %s, but at an ordinary epoch %s", steps, got, want)
				}
				now := w.m.all["a"]
				if before.m.all["a"].state != ongoing && now.state == ongoing && now.epoch == math.MaxInt16 {
					t.Errorf("%q begins a transaction in the reserved epoch", steps)
				}
				w.check()
				return w.key()
			})
		})
	}
}
