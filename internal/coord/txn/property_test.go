package txn

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"pgregory.net/rapid"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/producerepoch"
)

// client simulates a transactional producer. It occasionally misses a response and retries, as real
// clients do.
type client struct {
	w    *harness
	h    *history
	name string
	id   string
	old  bool // uses transaction.version 0

	by     model.Producer // producer ID and epoch; the ID is -1 before the first InitProducerId
	fenced bool           // a newer producer has been initialized
	added  []model.TopicPartition
	retry  func() // the request to retry before anything else
}

// history records the responses that the clients received.
type history struct {
	owner   map[model.Producer]string // the client that was given each producer ID and epoch
	clients []*client
}

// given records a producer ID and epoch returned to c, which no other client may have received
// (INV-TXN-1).
func (h *history) given(c *client, by model.Producer) {
	if was, ok := h.owner[by]; ok && was != c.name {
		c.w.t.Errorf("%s was given to %s and now to %s", producer(by), was, c.name)
	}
	h.owner[by] = c.name
}

// init takes over the transactional ID. If known is set, it recovers from an error instead
// (KIP-360).
func (c *client) init(known, lost bool) {
	req := kmsg.NewPtrInitProducerIDRequest()
	req.TransactionalID = &c.id
	req.TransactionTimeoutMillis = 60000
	if known = known && c.by.ID != none; known {
		req.ProducerID = c.by.ID
		req.ProducerEpoch = c.by.Epoch
	}
	r := c.w.do(5, func(fresh int64) kmsg.Request { return &Init{req, fresh} }).(*kmsg.InitProducerIDResponse)
	if r.ErrorCode != 0 {
		return
	}
	if known && c.fenced {
		c.w.t.Errorf("%s is fenced and goes on", c.name)
	}
	by := model.Producer{ID: r.ProducerID, Epoch: r.ProducerEpoch}
	c.h.given(c, by)
	for _, other := range c.h.clients {
		if other != c && other.id == c.id {
			other.fenced = true
		}
	}
	c.fenced = false
	c.added = nil
	if lost {
		c.retry = func() { c.init(known, false) }
		return
	}
	c.by = by
}

func (c *client) add(list []model.TopicPartition, lost bool) {
	version := int16(5)
	if c.old {
		version = 3
	}
	req := addRequest(version, c.id, c.by, false, list)
	codes := addCodes(c.w.do(version, func(int64) kmsg.Request { return req }).(*kmsg.AddPartitionsToTxnResponse))
	if codes[0] != 0 {
		return
	}
	if c.fenced {
		c.w.t.Errorf("%s is fenced and adds partitions", c.name)
	}
	if lost {
		c.retry = func() { c.add(list, false) }
		return
	}
	c.added = append(c.added, list...)
}

func (c *client) end(commit, lost bool) {
	version := int16(endBumps)
	if c.old {
		version = 4
	}
	req := kmsg.NewPtrEndTxnRequest()
	req.TransactionalID = c.id
	req.ProducerID = c.by.ID
	req.ProducerEpoch = c.by.Epoch
	req.Commit = commit
	from := len(c.w.log)
	r := c.w.do(version, func(fresh int64) kmsg.Request { return &End{req, fresh} }).(*kmsg.EndTxnResponse)
	if r.ErrorCode == kerr.ConcurrentTransactions.Code || r.ErrorCode == kerr.CoordinatorNotAvailable.Code { // the outcome is unknown, so the client must retry before doing anything else
		c.retry = func() { c.end(commit, false) }
	}
	if r.ErrorCode != 0 {
		return
	}
	if c.fenced {
		c.w.t.Errorf("%s is fenced and ends a transaction", c.name)
	}
	if len(c.w.log) > from { // the transaction was just prepared, and must include every acknowledged partition
		t, _ := parseValue(c.id, c.w.log[from].Value)
		for _, p := range c.added {
			// After the coordinator's own abort in the last epoch, the record only replaces the producer ID.
			if !has(t.parts, p) && (commit || t.state != completeAbort) {
				c.w.t.Errorf("%s added %s, and the transaction ends with %v", c.name, p, t.parts)
			}
		}
	}
	if lost {
		c.retry = func() { c.end(commit, false) }
		return
	}
	c.added = nil
	if !c.old {
		c.by = model.Producer{ID: r.ProducerID, Epoch: r.ProducerEpoch}
		c.h.given(c, c.by)
	}
}

func (c *client) step(t *rapid.T) {
	lost := rapid.IntRange(0, 4).Draw(t, "lost") == 0
	if retry := c.retry; retry != nil {
		c.retry = nil
		retry()
		return
	}
	switch op := rapid.IntRange(0, 9).Draw(t, "op"); {
	case c.by.ID == none || op == 0:
		c.init(false, lost)
	case op == 1:
		c.init(true, lost)
	case op < 6:
		n := rapid.IntRange(1, 3).Draw(t, "partitions")
		var list []model.TopicPartition
		for range n {
			list = append(list, model.TopicPartition{Topic: "t", Partition: rapid.Int32Range(0, 5).Draw(t, "p")})
		}
		c.add(list, lost)
	default:
		c.end(op < 9, lost)
	}
}

// follows lists the valid state transitions (see the diagram in doc.go).
var follows = map[state][]state{
	empty:          {empty, ongoing, prepareAbort},
	ongoing:        {ongoing, prepareCommit, prepareAbort},
	prepareCommit:  {completeCommit},
	prepareAbort:   {completeAbort},
	completeCommit: {empty, ongoing, prepareAbort},
	completeAbort:  {empty, ongoing, prepareAbort},
}

// checkLog verifies INV-TXN-2, and that no transaction changes its outcome.
func checkLog(w *harness) {
	last := map[string]*transaction{}
	for i, r := range w.log {
		id, ok := parseKey(r.Key)
		if !ok {
			w.t.Fatalf("record %d has no key", i)
		}
		if r.Value == nil {
			delete(last, id)
			continue
		}
		t, ok := parseValue(id, r.Value)
		if !ok {
			w.t.Fatalf("record %d cannot be read", i)
		}
		if was := last[id]; was != nil {
			// After the coordinator's abort in the last epoch, a record of its own replaces the producer ID.
			replaces := was.state == completeAbort && t.state == completeAbort &&
				was.epoch == producerepoch.Reserved && t.epoch == 0
			if !slices.Contains(follows[was.state], t.state) && !replaces {
				w.t.Errorf("record %d: %s after %s", i, t.state, was.state)
			}
			if was.producer == t.producer && t.epoch < was.epoch || t.producer < was.producer {
				w.t.Errorf("record %d: from %s to %s", i, producer(was.by()), producer(t.by()))
			}
			if was.state == ongoing && t.state != ongoing && !slices.Equal(was.parts, t.parts) {
				w.t.Errorf("record %d: the transaction had %v and ends with %v", i, was.parts, t.parts)
			}
		}
		last[id] = &t
	}
}

func TestTransactionsKeepTheirOutcomeAndMakeProgress(t *testing.T) {
	for range 20 { // some failures need a rare sequence of events
		rapid.Check(t, transactions)
	}
}

func transactions(t *rapid.T) {
	w := newHarness(t)
	w.level(rapid.Int16Range(0, 2).Draw(t, "transaction.version"))
	h := &history{owner: map[model.Producer]string{}}
	for i := range rapid.IntRange(1, 4).Draw(t, "clients") {
		h.clients = append(h.clients, &client{
			w: w, h: h, name: fmt.Sprint("c", i), id: rapid.SampledFrom([]string{"x", "y"}).Draw(t, "id"),
			old: rapid.Bool().Draw(t, "old"), by: model.NoProducer,
		})
	}
	for range rapid.IntRange(1, 60).Draw(t, "steps") {
		w.few = rapid.IntRange(0, 9).Draw(t, "few") == 0
		switch rapid.IntRange(0, 12).Draw(t, "what") {
		case 0:
			w.load()
		case 1:
			w.advance(time.Duration(rapid.IntRange(1, 70).Draw(t, "seconds")) * time.Second)
		case 2: // jump close to epoch exhaustion, which is otherwise too rare
			const near = producerepoch.Last - 2
			for _, c := range h.clients {
				tx := w.m.all[c.id]
				if tx != nil && tx.by() == c.by && tx.state == empty && tx.epoch < near && c.retry == nil {
					w.play(fmt.Sprintf("epoch %s %d", c.id, rapid.IntRange(near, producerepoch.Last).Draw(t, "epoch")))
					c.by.Epoch = w.m.all[c.id].epoch
					h.given(c, c.by)
					break
				}
			}
		case 3, 4, 5, 6:
			if len(w.pending) > 0 {
				w.mark(rapid.IntRange(0, len(w.pending)-1).Draw(t, "effect"), rapid.IntRange(1, 6).Draw(t, "n"))
			}
		default:
			rapid.SampledFrom(h.clients).Draw(t, "client").step(t)
		}
		w.check()
	}
	checkLog(w)
	w.few = false
	settle(w)
}

// settle checks that every transactional ID is still usable: pending markers are written, and a new
// producer completes a transaction.
func settle(w *harness) {
	everything := func() {
		for len(w.pending) > 0 {
			w.mark(0, 1<<20)
		}
	}
	for _, id := range []string{"x", "y"} {
		for _, end := range []string{"commit", "abort"} {
			w.out.Reset()
			everything()
			w.play("init " + id)
			everything()
			w.play("init " + id)
			w.play("add " + id + " t/0")
			w.play(end + " " + id)
			everything()
			if t := w.m.all[id]; t == nil || !t.state.idle() || t.state == empty {
				w.t.Errorf("%s is stuck: %+v\n%s", id, t, w.out.String())
			}
		}
	}
	w.check()
	checkLog(w)
}
