package sim

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
)

// The clients of TestOldDisks write in rounds, so that the simulation decides which side of a conflict has taken
// writes. Each round has new clients, because a client ignores leader epochs that have gone back.

// The topics whose records have rules of their own.
const (
	plainTopic     = "plain"
	compactedTopic = "compacted"
	txnTopic       = "transactional"
	tieredTopic    = "tiered"
	expiringTopic  = "expiring"
)

// roundLimit is the time after which the clients of a round stop retrying.
const roundLimit = 2 * time.Second

// A ledger holds what the clients have written.
type ledger struct {
	written    []part // the partitions that a round writes to, if they exist
	idempotent bool   // each round obtains new producer IDs, which changes the metadata after a restart
	commits    bool   // each round commits an offset

	retention time.Duration // of expiringTopic

	ledgerMu sync.Mutex
	names    int
	entries  []*entry
}

// An entry is a record, or the offset commit of a group of its own.
type entry struct {
	part    part
	name    string // appears in the record's bytes, and in no other record
	key     string
	created time.Time
	period  period
	acked   bool
	outcome outcome // committed outside of transactions
	side    side
	// losesMarker is set if only the restored node had the marker of the record's transaction.
	losesMarker bool
	// isDeleted is set once the record's deletion has been requested, and isDeletedForSure once its tombstone is
	// acknowledged.
	isDeleted, isDeletedForSure bool
	// isEarly is set if the record was acknowledged after the rollback, while no sound in-sync replica was up.
	isEarly bool
}

// A side is one of the two histories in a conflict of the metadata, after the operator's choice.
type side int

const (
	noSide side = iota
	keptSide
	givenUpSide
)

func (e *entry) String() string {
	return fmt.Sprintf("%s of %s (%v, written %v)", e.name, e.part, e.outcome, e.period)
}

func (l *ledger) newName(prefix string) string {
	l.ledgerMu.Lock()
	defer l.ledgerMu.Unlock()
	l.names++
	return fmt.Sprintf("%s_%04d", prefix, l.names)
}

// newEntry adds an entry that is not acknowledged yet. Only the caller may change it until the round ends.
func (r *rollback) newEntry(p part) *entry {
	e := &entry{part: p, name: r.newName("record"), key: "k", created: time.Now(), period: r.period, outcome: committed}
	r.ledgerMu.Lock()
	defer r.ledgerMu.Unlock()
	r.entries = append(r.entries, e)
	return e
}

// records returns the entry's record, which is so large that a few rounds fill a segment.
func (e *entry) records() []rec { return []rec{{key: e.key, value: e.name + strings.Repeat(" ", 500)}} }

func (r *rollback) acknowledge(e *entry) {
	e.acked = true
	e.isEarly = r.period == afterRollback &&
		!slices.ContainsFunc(r.soundISR[e.part], func(h *host) bool { return h.node.Load() != nil })
	r.note("ACK %v", e)
}

// prepareClients creates the topics, and writes to all of them.
func (r *rollback) prepareClients() bool {
	if !r.within(time.Minute, "all nodes to start", r.replicated) {
		return false
	}
	r.createTopics()
	r.commits = r.rng.IntN(3) == 0
	r.idempotent = r.rng.IntN(3) == 0
	elapse(100 * time.Millisecond)
	return r.within(time.Minute, "the first writes", r.writeRound) &&
		r.within(time.Minute, "all in sync at first", r.replicated)
}

func (r *rollback) createTopics() {
	create := func(name string, partitions int32, replicas int16, configs ...string) {
		r.within(time.Minute, "creating "+name, func() string {
			return unless(kerr.TopicAlreadyExists, r.createWith(name, partitions, replicas, configs...))
		})
		for i := range partitions {
			r.written = append(r.written, part{name, i})
		}
	}
	twoOrThree := func() int16 { return int16(2 + r.rng.IntN(2)) }
	create(plainTopic, 1+r.rng.Int32N(3), 3)
	if r.rng.IntN(2) == 0 {
		create("single", 1+r.rng.Int32N(2), 3, "min.insync.replicas=1")
	}
	if r.rng.IntN(3) > 0 {
		create("pair", 1+r.rng.Int32N(3), 2)
	}
	if r.rng.IntN(3) == 0 {
		create(compactedTopic, 1, twoOrThree(),
			"cleanup.policy=compact", "min.cleanable.dirty.ratio=0", "delete.retention.ms=1000")
	}
	if r.rng.IntN(3) == 0 {
		create(txnTopic, 1, twoOrThree())
	}
	if r.store != nil {
		create(tieredTopic, 1, twoOrThree(), r.topicConfigs...)
	}
	if r.rng.IntN(4) == 0 {
		r.retention = time.Duration(2+r.rng.IntN(20)) * time.Second
		create(expiringTopic, 1, twoOrThree(), fmt.Sprint("retention.ms=", r.retention.Milliseconds()))
	}
}

// addTopic tries to create a topic, to which the following rounds write.
func (r *rollback) addTopic() {
	name := r.newName("later")
	err := r.createWith(name, 1, int16(2+r.rng.IntN(2)))
	r.note("creating %s: %v", name, err)
	r.written = append(r.written, part{name, 0})
	elapse(100 * time.Millisecond)
}

// allParts returns the partitions that the clients use and a running node knows, with those of the coordinators.
func (r *rollback) allParts() []part {
	return r.known(append([]part{offsetsPart, txnStatePart}, r.written...))
}

func (r *rollback) known(parts []part) []part {
	return slices.DeleteFunc(slices.Clone(parts), func(p part) bool { return r.partition(p) == nil })
}

// inParallel calls use for each partition, with a new client that stops after roundLimit.
func (r *rollback) inParallel(parts []part, use func(*client, part)) {
	ctx, cancel := context.WithTimeout(context.Background(), roundLimit)
	defer cancel()
	var wg sync.WaitGroup
	for _, p := range parts {
		c := r.client(ctx, r.newName("client"))
		wg.Go(func() {
			defer c.close()
			use(c, p)
		})
	}
	wg.Wait()
}

// writeRound writes a few records to each partition. It returns "" if all were acknowledged, or else an error.
func (r *rollback) writeRound() (why string) {
	parts := r.known(r.written)
	if r.commits {
		parts = append(parts, offsetsPart)
	}
	var mu sync.Mutex
	r.inParallel(parts, func(c *client, p part) {
		write := r.produceSome
		switch p.topic {
		case txnTopic:
			write = r.transact
		case model.OffsetsTopic:
			write = r.commitOffset
		case compactedTopic:
			write = func(c *client, p part) bool { return r.deleteKey(c, p) && r.produceSome(c, p) }
		}
		if !write(c, p) {
			mu.Lock()
			defer mu.Unlock()
			why = fmt.Sprintf("%s rejects writes: %s", p, c.lastErr)
		}
	})
	if r.period == afterSnapshot {
		r.noteSoundCopies()
	}
	return why
}

// persist calls try until it succeeds or the client is stopped.
func (c *client) persist(try func() bool) bool {
	for !try() {
		if !c.pause(300 * time.Millisecond) {
			return false
		}
	}
	return true
}

// produce sends one batch to the partition's leader, and reports whether it was acknowledged.
func (c *client) produce(p part, acks int16, data []byte) bool {
	l, ok := c.leader(p)
	if !ok {
		return false
	}
	resp, err := one[*kmsg.ProduceResponse](c, l.addr, 12, c.w.produceRequest(p, acks, data))
	if err == nil {
		err = codeOf(resp.Topics[0].Partitions[0].ErrorCode)
	}
	if err != nil {
		c.failed("producing at %s: %v", l.addr, err)
		c.forget(p)
	}
	return err == nil
}

func (r *rollback) produceSome(c *client, p part) bool {
	o := batch.Plain(0, model.NoEpoch)
	hasID := func() bool {
		o.Producer = c.producerID()
		return o.Producer != model.NoProducer
	}
	if r.idempotent && !c.persist(hasID) {
		return false
	}
	for i := range 1 + c.rng.Int32N(5) {
		e := r.newEntry(p)
		if p.topic == compactedTopic {
			e.key = []string{"a", "b", "c", e.name}[c.rng.IntN(4)]
		}
		if r.idempotent {
			o.Sequence = i
		}
		data := build(o, e.records())
		if !c.persist(func() bool { return c.produce(p, -1, data) }) {
			return false
		}
		r.acknowledge(e)
	}
	return true
}

// deleteKey writes a tombstone after the snapshot, for a key that the snapshot has and that is not written again.
func (r *rollback) deleteKey(c *client, p part) bool {
	r.ledgerMu.Lock()
	entries := r.entries
	r.ledgerMu.Unlock()
	at := slices.IndexFunc(entries, func(e *entry) bool {
		return e.part == p && e.period == beforeSnapshot && e.key == e.name && !e.isDeleted
	})
	if at < 0 || r.period != afterSnapshot {
		return true
	}
	e := entries[at]
	e.isDeleted = true
	data := build(batch.Plain(0, model.NoEpoch), []rec{{key: e.key}})
	e.isDeletedForSure = c.persist(func() bool { return c.produce(p, -1, data) })
	return e.isDeletedForSure
}

// transact runs transactions of one record. Before the recovery, it may leave the last one open.
func (r *rollback) transact(c *client, p part) bool {
	x := &transactor{w: r.world, c: c, name: "t", legacy: c.rng.IntN(2) == 0}
	if !c.persist(x.initProducer) {
		return false
	}
	for left := c.rng.IntN(3); left >= 0; left-- {
		e := r.newEntry(p)
		e.outcome = open
		if !x.write(p, e.records()) {
			return false
		}
		r.acknowledge(e)
		if left == 0 && c.rng.IntN(3) == 0 {
			break
		}
		commit := c.rng.IntN(3) > 0
		if commit {
			e.outcome = ending
		}
		if !x.end(commit) {
			return false
		}
		e.outcome = aborted
		if commit {
			e.outcome = committed
		}
	}
	return true
}

// committedPart is the partition for which the groups commit the offset 1.
var committedPart = part{plainTopic, 0}

func (r *rollback) commitOffset(c *client, p part) bool {
	e := r.newEntry(p)
	x := &committer{w: r.world, c: c, group: e.name, of: committedPart}
	return c.persist(func() bool {
		if code, ok := x.commit(1); !ok || code != 0 {
			c.forgetCoordinator(0, e.name)
			return false
		}
		r.acknowledge(e)
		return true
	})
}

// duringWrites calls f, in half of the runs while records are on their way to the replicas. Their producers use acks=1,
// so the cluster may drop them, and must not mistake them for a conflict.
func (r *rollback) duringWrites(f func()) {
	if r.rng.IntN(2) == 0 {
		f()
		return
	}
	parts := slices.DeleteFunc(r.known(r.written), func(p part) bool { return p.topic == txnTopic })
	var writing sync.WaitGroup
	writing.Go(func() {
		r.inParallel(parts, func(c *client, p part) {
			data := build(batch.Plain(0, model.NoEpoch), []rec{plainRecord("unreplicated")})
			for i := 0; i < 4 && c.produce(p, 1, data); {
				i++
			}
		})
	})
	elapse(time.Duration(3000+r.rng.IntN(5000)) * time.Microsecond)
	f()
	writing.Wait()
}

// useCluster reads and writes between two starts.
func (r *rollback) useCluster() {
	if r.rng.IntN(4) == 0 {
		r.addTopic()
	}
	r.inParallel(r.known(r.written), func(c *client, p part) {
		records, ok := c.readRetained(p)
		r.note("READ %d records of %s: %t", len(records), p, ok)
	})
	if r.rng.IntN(4) > 0 {
		r.writeRound()
	}
}

// readRetained reads a partition from its log start offset. Unlike readAll, it merely fails if retention or a new
// leader removes the next offset meanwhile.
func (c *client) readRetained(p part) (all []rec, ok bool) {
	const earliest = -2
	start, hasStart := c.listOffset(p, earliest)
	end, hasEnd := c.end(p)
	c.failed("%s has no leader that reports its offsets", p)
	for at := start.end; hasStart && hasEnd && at < end.end; {
		resp, err := c.fetchPartition(c.leaders[p], p, at, false)
		records, next := c.visible(p, resp, at)
		if next == at {
			c.failed("fetching %s from %d: error %d, %v", p, at, resp.ErrorCode, err)
			return all, false
		}
		all = append(all, records...)
		at = next
	}
	return all, hasStart && hasEnd
}
