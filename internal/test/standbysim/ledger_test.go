package standbysim

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// idHeader identifies a record, which may be a tombstone.
const idHeader = "id"

// A ledger has what the applications have sent, and what may have happened to it.
type ledger struct {
	log *report

	lock    sync.Mutex
	entries []*entry
	byID    map[string]*entry
	byPlace map[place]*entry
	// producers has the cluster that has assigned each producer ID.
	producers map[int64]*site
	// deleted has the offsets below which the deletion of records was requested.
	deleted map[partition]int64
	losses  []*loss
	// keptAll is the time of the last failover that did not return to an instant.
	keptAll time.Time
}

type place struct {
	partition
	offset int64
}

// An entry is a record that has been sent.
type entry struct {
	place       // its offset is valid once it is acknowledged
	id, key     string
	tombstone   bool
	site        *site
	sent, acked time.Time
	txn         *transaction // may be nil
	// leftBehind means that a failover has found it missing, and settled that a failback has followed.
	leftBehind, settled bool
}

func (e *entry) String() string {
	return fmt.Sprintf("record %s (%v at %d in %s, key %q)", e.id, e.partition, e.offset, e.site.name, e.key)
}

// committed returns when the record's producer learned that it counts, or zero.
func (e *entry) committed() time.Time {
	if e.txn != nil {
		return e.txn.committed
	}
	return e.acked
}

type transaction struct {
	entries    []*entry
	committing bool
	committed  time.Time
}

// A loss is an unclean election, which may have removed the records of a partition from an offset on.
type loss struct {
	place
	site *site
	// until is zero while the election lasts.
	until time.Time
	// ofCopy means that the source still has the records.
	ofCopy bool
}

func newLedger(log *report) *ledger {
	return &ledger{
		log:       log,
		byID:      map[string]*entry{},
		byPlace:   map[place]*entry{},
		producers: map[int64]*site{},
		deleted:   map[partition]int64{},
	}
}

func (l *ledger) locked(change func()) {
	l.lock.Lock()
	defer l.lock.Unlock()
	change()
}

func newRecord(p partition, key, value string) *kgo.Record {
	return &kgo.Record{Topic: p.Topic, Partition: p.Partition, Key: []byte(key), Value: []byte(value)}
}

func idOf(r *kgo.Record) string {
	if len(r.Headers) == 0 {
		return ""
	}
	return string(r.Headers[0].Value)
}

func partitionOf(r *kgo.Record) partition { return partition{Topic: r.Topic, Partition: r.Partition} }

// send writes records, which may belong to a transaction.
func (l *ledger) send(ctx context.Context, s *site, client *kgo.Client, txn *transaction, all ...*kgo.Record) error {
	l.locked(func() {
		for _, r := range all {
			e := &entry{id: fmt.Sprint(len(l.entries)), key: string(r.Key), site: s, sent: time.Now(), txn: txn}
			e.place = place{partitionOf(r), -1}
			e.tombstone = r.Value == nil
			r.Headers = []kgo.RecordHeader{{Key: idHeader, Value: []byte(e.id)}}
			l.entries = append(l.entries, e)
			l.byID[e.id] = e
			if txn != nil {
				txn.entries = append(txn.entries, e)
			}
		}
	})
	results := client.ProduceSync(ctx, all...)
	l.locked(func() {
		for _, result := range results {
			if result.Err == nil {
				l.acknowledge(l.byID[idOf(result.Record)], result.Record.Offset)
			}
		}
	})
	return results.FirstErr()
}

func (l *ledger) acknowledge(e *entry, offset int64) {
	e.offset = offset
	e.acked = time.Now()
	if earlier := l.byPlace[e.place]; earlier != nil && !l.mayBeLost(earlier) && !l.mayBeLost(e) {
		l.log.violation("M7: %v has the offset of %v", e, earlier)
	}
	l.byPlace[e.place] = e
}

// noteProducer takes the ID that a cluster has given to a producer.
func (l *ledger) noteProducer(s *site, id int64) {
	l.lock.Lock()
	defer l.lock.Unlock()
	if l.producers[id] == s.other {
		l.log.violation("M7: both clusters have assigned the producer ID %d", id)
	}
	l.producers[id] = s
}

// deleteBelow returns an offset below which the records of a partition have some age, and excuses them.
func (l *ledger) deleteBelow(p partition, age time.Duration) (offset int64) {
	l.lock.Lock()
	defer l.lock.Unlock()
	for _, e := range l.entries {
		if e.partition == p && !e.acked.IsZero() && !e.leftBehind && time.Since(e.acked) >= age {
			offset = e.offset + 1
		}
	}
	l.deleted[p] = max(l.deleted[p], offset)
	return offset
}

// The caller of the following methods holds the lock.

func (l *ledger) mayBeLost(e *entry) bool {
	return slices.ContainsFunc(l.losses, func(x *loss) bool {
		isLater := !x.until.IsZero() && e.sent.After(x.until)
		return x.partition == e.partition && !isLater && (e.acked.IsZero() || e.offset >= x.offset)
	})
}

// isUnproved reports whether an unclean election has lost the marker of a record's transaction, and has reported that.
func (l *ledger) isUnproved(e *entry) bool {
	return e.txn != nil && slices.ContainsFunc(e.txn.entries, func(first *entry) bool {
		return first.partition == e.partition && l.hasLossIn(e.Topic) && l.log.hasUnproved(e.site, first.place)
	})
}

func (l *ledger) hasLossIn(topics ...string) bool {
	return slices.ContainsFunc(l.losses, func(x *loss) bool { return slices.Contains(topics, x.Topic) })
}

// mayBeTorn reports whether a part of a transaction may be visible without the rest.
func (l *ledger) mayBeTorn(txn *transaction) bool {
	return txn.entries[0].sent.Before(l.keptAll) || slices.ContainsFunc(txn.entries, l.mayBeLost) ||
		slices.ContainsFunc(txn.entries, l.isUnproved)
}

// isSuperseded reports whether a later record of the same cluster has the key of a record.
func (l *ledger) isSuperseded(e *entry) bool {
	return slices.ContainsFunc(l.entries, func(later *entry) bool {
		isLater := later.sent.After(e.sent) || later.sent.Equal(e.sent) && later.offset > e.offset
		return isLater && later.site == e.site && later.partition == e.partition && later.key == e.key
	})
}

// mayBeTombstoned reports whether a record is a tombstone, or one has followed it.
func (l *ledger) mayBeTombstoned(e *entry) bool {
	return slices.ContainsFunc(l.entries, func(later *entry) bool {
		return later.tombstone && later.partition == e.partition && later.key == e.key && !later.sent.Before(e.sent)
	})
}
