package sim

import (
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
)

// history records what clients observed: acknowledgements, reads, end offsets and commits. All
// methods are safe for concurrent use.
type history struct {
	w *world

	mu            sync.Mutex
	acked         map[part]map[int64]string // records acknowledged with acks=all, by offset
	created       map[partOffset]time.Time  // their timestamps
	read          map[part]map[int64]string // records that consumers have read
	readCommitted map[part]map[int64]string // the subset read by read_committed consumers
	ends          map[part]reportedEnd      // the highest end offset returned to a consumer
	commits       map[string]int64          // the last acknowledged offset commit of each group
	txns          map[string]*txnEntry      // by transaction name
	leaders       map[epochOf]model.NodeID
	noted         map[part]int32 // the last partition epoch that the journal shows
}

type epochOf struct {
	part  model.TopicIDPartition
	epoch model.Epoch
}

// txnEntry is the recorded state of one transaction.
type txnEntry struct {
	producer string
	n        int64 // sequence number among its producer's transactions
	records  int
	offset   bool // the transaction commits n as the group's offset
	outcome  outcome
}

type outcome int

const (
	open      outcome = iota // not ended, or abandoned by its producer: it must end up aborted
	ending                   // a commit was sent but not acknowledged: either outcome is valid
	committed                // the commit was acknowledged
	aborted
)

func (o outcome) String() string { return [...]string{"open", "ending", "committed", "aborted"}[o] }

func newHistory(w *world) *history {
	return &history{
		w:             w,
		acked:         map[part]map[int64]string{},
		created:       map[partOffset]time.Time{},
		read:          map[part]map[int64]string{},
		readCommitted: map[part]map[int64]string{},
		ends:          map[part]reportedEnd{},
		commits:       map[string]int64{},
		txns:          map[string]*txnEntry{},
		leaders:       map[epochOf]model.NodeID{},
		noted:         map[part]int32{},
	}
}

// put records the value at an offset, and reports a violation if a different value was recorded
// there before.
func (b *history) put(where map[part]map[int64]string, rule, how string, p part, offset int64, value string) {
	m := where[p]
	if m == nil {
		m = map[int64]string{}
		where[p] = m
	}
	if before, ok := m[offset]; ok && before != value {
		b.w.violation("%s: %s of %s: offset %d was %q and is %q", rule, how, p, offset, before, value)
	}
	m[offset] = value
}

// ack records an acknowledged batch.
func (b *history) ack(p part, base int64, batch pendingBatch) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for i, r := range batch.records {
		offset := base + int64(i)
		b.put(b.acked, "S1", "ack", p, offset, r.value)
		b.created[partOffset{p, offset}] = batch.created
	}
}

// recordRead records that a consumer has read a record.
func (b *history) recordRead(p part, offset int64, value string, onlyCommitted bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.put(b.read, "S3", "reading", p, offset, value)
	if onlyCommitted {
		b.put(b.readCommitted, "S6", "reading committed records", p, offset, value)
	}
}

// reportedEnd is a partition's end offset as reported by the leader of an epoch.
type reportedEnd struct {
	end   int64
	epoch int32
}

// end records a reported end offset and checks that it has not decreased (invariant S4). before is
// the highest end offset known when the request was sent. A deposed leader may report a lower one,
// because it does not know of later epochs.
func (b *history) end(p part, before, now reportedEnd) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if now.epoch >= before.epoch && now.end < before.end {
		b.w.violation("S4: the end of %s went from %+v to %+v", p, before, now)
	}
	if old := b.ends[p]; now.end > old.end || now.end == old.end && now.epoch < old.epoch {
		b.ends[p] = now
	}
}

func (b *history) endOf(p part) reportedEnd {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.ends[p]
}

// txn applies f to the recorded state of a transaction, creating it if necessary.
func (b *history) txn(name string, f func(*txnEntry)) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.txns[name] == nil {
		b.txns[name] = &txnEntry{}
	}
	f(b.txns[name])
}

// committed records that a group's offset commit was acknowledged.
func (b *history) committed(group string, offset int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.commits[group] = offset
}

// checkLeaders samples the metadata of all running nodes and checks that no partition has two
// leaders in one epoch (invariant S5).
func (b *history) checkLeaders() {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, h := range b.w.hosts {
		n := h.node.Load()
		if n == nil {
			continue
		}
		for topic := range n.Image().Topics() {
			for i, p := range topic.Partitions() {
				b.noteChangeLocked(part{topic.Name, i}, p)
				if p.Leader == model.NoNode {
					continue
				}
				at := epochOf{model.TopicIDPartition{ID: topic.ID, Partition: i}, p.LeaderEpoch}
				if other, ok := b.leaders[at]; ok && other != p.Leader {
					b.w.violation("S5: epoch %d of %s-%d has two leaders, nodes %d and %d",
						p.LeaderEpoch, topic.Name, i, other, p.Leader)
				}
				b.leaders[at] = p.Leader
			}
		}
	}
}

// A rec is a record. Its offset is set only if it was read from a partition.
type rec struct {
	offset int64
	key    string
	value  string // "" in a tombstone
}

// partOffset identifies a record in the cluster.
type partOffset struct {
	part
	offset int64
}

// verify compares the final contents of a partition with the history. all is what a
// read_uncommitted consumer reads, and visible is what a read_committed consumer reads.
func (b *history) verify(p part, all, visible []rec) {
	b.mu.Lock()
	defer b.mu.Unlock()
	at := map[int64]string{}
	for _, r := range all {
		at[r.offset] = r.value
	}
	compare := func(rule, what string, m map[int64]string) {
		for _, offset := range slices.Sorted(maps.Keys(m)) {
			if got, ok := at[offset]; !ok || got != m[offset] {
				b.w.violation("%s: %s: offset %d was %s with %q and has %q (%t); the log ends at %d",
					rule, p, offset, what, m[offset], got, ok, len(all))
			}
		}
	}
	compare("S1", "acknowledged", b.acked[p])
	compare("S3", "read", b.read[p])
	at = map[int64]string{}
	for _, r := range visible {
		at[r.offset] = r.value
	}
	compare("S6", "read as committed", b.readCommitted[p])
}

// checkExactlyOnce checks invariant S2 for one writer: the partition holds its count records, each
// once and in order.
func (b *history) checkExactlyOnce(p part, name string, count int64, all []rec) {
	next := int64(0)
	for _, r := range all {
		id, rest, _ := strings.Cut(r.value, " ")
		if id != name {
			continue
		}
		text, _, _ := strings.Cut(rest, " ")
		n, err := strconv.ParseInt(text, 10, 64)
		if err != nil || n != next {
			b.w.violation("S2: %s at offset %d: record %q of %s, want number %d", p, r.offset, r.value, name, next)
			return
		}
		next++
	}
	if next != count {
		b.w.violation("S2: %s has %d records of %s, want %d", p, next, name, count)
	}
}

// checkAtomicity checks invariant S6 across all partitions: either all records of a transaction are
// visible or none are. It returns, for each producer, the number of its last committed transaction
// that included a group offset.
func (b *history) checkAtomicity(visible map[part][]rec) (last map[string]int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	found := map[string]int{}
	for p, recs := range visible {
		for _, r := range recs {
			name, _, ok := strings.Cut(r.value, " ")
			if !ok || b.txns[name] == nil {
				if strings.HasPrefix(name, "t") {
					b.w.violation("S6: %s has record %q at offset %d, which no producer wrote", p, r.value, r.offset)
				}
				continue
			}
			found[name]++
		}
	}
	last = map[string]int64{}
	for name, t := range b.txns {
		n := found[name]
		switch {
		case n == t.records && (t.outcome == committed || t.outcome == ending):
			if t.offset {
				last[t.producer] = max(last[t.producer], t.n)
			}
		case n == 0 && t.outcome != committed:
		case t.records == 0:
		default:
			b.w.violation("S6: transaction %s is %v, and %d of its %d records can be read",
				name, t.outcome, n, t.records)
		}
	}
	return last
}
