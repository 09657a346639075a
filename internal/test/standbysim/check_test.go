package standbysim

import (
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// check compares what the cluster of the applications has with the ledger. What was committed after leftAfter may be
// missing, and is then left behind; that is zero except after a failover.
func (w *world) check(v view, leftAfter time.Time) {
	defer w.endIfFailed()
	w.lock.Lock()
	defer w.lock.Unlock()
	visible := w.checkVisible(v)
	for _, e := range w.entries {
		switch {
		case visible[e] || e.leftBehind || w.isRemoved(v, e):
		case !leftAfter.IsZero() && e.site == w.standby && (e.committed().IsZero() || !e.committed().Before(leftAfter)):
			e.leftBehind = true
		case !leftAfter.IsZero() && e.site == w.standby && w.leftOut[e.Topic].After(leftAfter):
			e.leftBehind = true // the failback must still save it
		case e.committed().IsZero():
		case w.mayBeLost(e) || w.isUnproved(e):
			w.count(recordsOfUncleans)
		default:
			w.violation("M5: %v is missing; it was committed at %v", e, e.committed().Sub(w.report.start))
		}
	}
	w.checkTransactions(v, visible)
	w.checkBalances(v)
	w.checkOutputs(v)
	if w.t.Failed() {
		w.noteRecords(v)
	}
}

func (w *world) noteRecords(v view) {
	for _, p := range v.partitions() {
		for _, r := range v.logs[p].all {
			w.note("%v at %d has %s %q %q of producer %d; visible: %v",
				p, r.Offset, idOf(r), r.Key, r.Value, r.ProducerID,
				slices.ContainsFunc(v.logs[p].committed, func(c *kgo.Record) bool { return c.Offset == r.Offset }))
		}
	}
	for _, e := range w.entries {
		w.note("%v was sent at %v; tombstone: %v, committed: %v", e, e.sent.Sub(w.report.start), e.tombstone,
			!e.committed().IsZero())
	}
}

// checkVisible returns the records that read_committed gives.
func (w *world) checkVisible(v view) map[*entry]bool {
	visible := map[*entry]bool{}
	for _, p := range v.partitions() {
		for _, r := range v.logs[p].committed {
			e := w.byID[idOf(r)]
			switch {
			case e == nil:
				w.violation("M5: nobody has sent the record of %v at offset %d", p, r.Offset)
			case w.mayBeLost(e): // its producer may have sent it again
			case visible[e]:
				w.violation("M5: %v is repeated at offset %d", e, r.Offset)
			case !e.acked.IsZero() && e.offset != r.Offset:
				w.violation("M5: %v is at offset %d", e, r.Offset)
			}
			if e != nil && e.txn != nil && !e.txn.committing {
				w.violation("M5: %v is visible, although its transaction was not committed", e)
			}
			visible[e] = true
		}
	}
	return visible
}

// isRemoved reports whether retention, a deletion or compaction explains why a record is missing.
func (w *world) isRemoved(v view, e *entry) bool {
	l := v.logs[e.partition]
	if l == nil || e.acked.IsZero() {
		return false
	}
	if !w.kinds[e.Topic].compacted {
		return e.offset < l.start && w.mayBeDeleted(e)
	}
	last := lastByKey(l.committed)[e.key]
	removed := last != nil && last.Offset > e.offset || last == nil && w.mayBeTombstoned(e)
	if removed {
		w.count(compactedRecords)
	}
	return removed
}

func (w *world) mayBeDeleted(e *entry) bool {
	return e.offset < w.deleted[e.partition] || w.kinds[e.Topic].expires && time.Since(e.sent) > shortRetention
}

func (w *world) checkTransactions(v view, visible map[*entry]bool) {
	isMissing := func(e *entry) bool { return !visible[e] && !w.isRemoved(v, e) }
	for _, e := range w.entries {
		if e.txn == nil || !visible[e] {
			continue
		}
		at := slices.IndexFunc(e.txn.entries, isMissing)
		switch {
		case at < 0:
		case !w.mayBeTorn(e.txn):
			w.violation("M8: %v is visible without %v of its transaction", e, e.txn.entries[at])
		case e.sent.Before(w.keptAll):
			w.count(tornTransactions)
		}
	}
}

func (w *world) checkBalances(v view) {
	pairs := map[string][]*kgo.Record{}
	for _, p := range v.partitions() {
		for key, r := range lastByKey(v.logs[p].committed) {
			if p.Topic == accounts && r.Attrs.IsTransactional() {
				pairs[key] = append(pairs[key], r)
			}
		}
	}
	for pair, records := range pairs {
		sum := 0
		excused := false
		for _, r := range records {
			balance, _ := strconv.Atoi(string(r.Value))
			sum += balance
			excused = excused || w.mayBeTorn(w.byID[idOf(r)].txn)
		}
		if excused {
			continue
		}
		w.count(checkedBalances)
		if sum != total {
			w.violation("M8: the balances of the accounts %s add up to %d", pair, sum)
		}
	}
}

// checkOutputs checks that exactly the inputs below the group's offsets have an output.
func (w *world) checkOutputs(v view) {
	if w.hasLossIn(input, output) {
		return
	}
	outputs := map[string]int{}
	var inputs []*kgo.Record
	for _, p := range v.partitions() {
		for _, r := range v.logs[p].committed {
			if p.Topic == output && r.Attrs.IsTransactional() {
				outputs[string(r.Key)]++
			} else if p.Topic == input {
				inputs = append(inputs, r)
			}
		}
	}
	for _, r := range inputs {
		e := w.byID[idOf(r)]
		count := outputs[e.id]
		delete(outputs, e.id)
		isConsumed := r.Offset < v.offsets[e.partition]
		switch {
		case isConsumed && count == 0 && !e.sent.Before(w.leftOut[output]):
			w.violation("M8: %v has been skipped; the group is at %d", e, v.offsets[e.partition])
		case isConsumed && count == 1:
			w.count(checkedInputs)
		case count > 0 && !e.sent.Before(w.keptAll):
			w.violation("M8: %v has %d outputs; the group is at %d", e, count, v.offsets[e.partition])
		}
	}
	for id := range outputs {
		if e := w.byID[id]; !e.sent.Before(w.keptAll) {
			w.violation("M8: %v is missing, but has an output", e)
		}
	}
}

// checkSaved checks that a failback has saved what the failover has left behind in a cluster.
func (w *world) checkSaved(from *site, saved map[string]bool) {
	defer w.endIfFailed()
	w.lock.Lock()
	defer w.lock.Unlock()
	for _, e := range w.entries {
		mayBeCompacted := w.kinds[e.Topic].compacted && (e.tombstone || w.isSuperseded(e))
		switch {
		case saved[e.id] && e.txn != nil && !e.txn.committing:
			w.violation("M9: %v was saved, although its transaction was not committed", e)
		case !e.leftBehind || e.site != from || e.settled || e.committed().IsZero():
		case saved[e.id]:
			w.count(savedRecords)
		case !mayBeCompacted && !w.mayBeDeleted(e) && !w.mayBeLost(e) && !w.isUnproved(e):
			w.violation("M9: %v is neither in its topic nor saved", e)
		}
		e.settled = e.leftBehind
	}
}
