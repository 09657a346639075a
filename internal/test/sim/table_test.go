package sim

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
)

// A table is the model of a compacted partition with one producer. The producer chooses its keys
// from a window that moves on, so a wrong latest value is not soon hidden by a newer one. Only the
// producer's goroutine uses the table until the producer has stopped.
type table struct {
	part    part
	updates []update
}

type update struct {
	rec
	txn string // "" if the update is not transactional
}

const (
	keyWindow     = 30 // the number of keys that are in use at a time
	updatesPerKey = 3  // the window moves by one key after this many updates
)

// update records and returns the next update, which sets a key to value or deletes it.
func (t *table) update(rng *rand.Rand, txn, value string) rec {
	r := rec{key: fmt.Sprint("key ", len(t.updates)/updatesPerKey+rng.IntN(keyWindow)), value: value}
	if rng.IntN(3) == 0 {
		r.value = ""
	}
	t.updates = append(t.updates, update{r, txn})
	return r
}

// applied returns the updates that took effect, given the names of the committed transactions.
func (t *table) applied(committed map[string]bool) (out []rec) {
	for _, u := range t.updates {
		if u.txn == "" || committed[u.txn] {
			out = append(out, u.rec)
		}
	}
	return out
}

// latestValues returns the state that a consumer builds from the records of a compacted partition.
func latestValues(records []rec) map[string]string {
	latest := map[string]string{}
	for _, r := range records {
		if r.value == "" {
			delete(latest, r.key)
		} else if r.value != probeValue {
			latest[r.key] = r.value
		}
	}
	return latest
}

// difference describes the first key whose values differ, or returns "".
func difference(got, want map[string]string) string {
	keys := slices.AppendSeq(slices.Collect(maps.Keys(got)), maps.Keys(want))
	slices.Sort(keys)
	for _, key := range keys {
		if got[key] != want[key] {
			return fmt.Sprintf("%q is %.20q, want %.20q", key, got[key], want[key])
		}
	}
	return ""
}

// replicaContents is what one replica serves to a read_committed consumer.
type replicaContents struct {
	node       model.NodeID
	start, end int64
	records    []rec
}

// readReplica reads one replica up to at least offset end. It returns why it cannot, or "".
func (c *client) readReplica(p part, id model.NodeID, end reportedEnd) (replicaContents, string) {
	out := replicaContents{node: id}
	l := leader{c.w.host(id).name + ":9092", end.epoch}
	// Only a successful fetch returns the log start offset.
	last, err := c.fetchPartition(l, p, end.end, true)
	if err != nil || last.ErrorCode != 0 {
		return out, fmt.Sprintf("node %d at the end offset %d: %v, %v", id, end.end, err, codeOf(last.ErrorCode))
	}
	out.start = last.LogStartOffset
	out.end = out.start
	for out.end < end.end {
		r, err := c.fetchPartition(l, p, out.end, true)
		records, next := c.visible(p, r, out.end)
		if next == out.end {
			return out, fmt.Sprintf("node %d serves nothing at offset %d of %d: %v, %v, offsets %d to %d, stable to %d",
				id, out.end, end.end, err, codeOf(r.ErrorCode), r.LogStartOffset, r.HighWatermark, r.LastStableOffset)
		}
		out.records = append(out.records, records...)
		out.end = next
	}
	return out, ""
}

// readInSyncReplicas reads all in-sync replicas of a partition up to the same offset.
func (w *world) readInSyncReplicas(p part) (all []replicaContents) {
	w.within(time.Minute, fmt.Sprint("to read each replica of ", p), func() string {
		all = nil
		end, ok := w.admin.end(p)
		if !ok {
			return "no end offset: " + w.admin.lastErr
		}
		var read []replicaContents
		for _, id := range w.partition(p).ISR {
			contents, why := w.admin.readReplica(p, id, end)
			if why != "" {
				return why
			}
			if contents.end != end.end {
				return fmt.Sprintf("node %d ends at offset %d, and the leader at %d", id, contents.end, end.end)
			}
			read = append(read, contents)
		}
		all = read
		return ""
	})
	return all
}

// verifyTable checks invariant S11 for a workload's compacted partition. It returns the number of
// deleted keys of which a replica has no record left, not even the tombstone.
func (w *world) verifyTable(t *table, committed map[string]bool) (removedTombstones int) {
	applied := t.applied(committed)
	want := latestValues(applied)
	for _, replica := range w.readInSyncReplicas(t.part) {
		if diff := difference(latestValues(replica.records), want); diff != "" {
			w.violation("S11: %s on node %d: %s", t.part, replica.node, diff)
		}
		missing := map[string]bool{}
		for _, r := range applied {
			missing[r.key] = true
		}
		for _, r := range replica.records {
			delete(missing, r.key)
		}
		removedTombstones += len(missing)
	}
	return removedTombstones
}

// verifyNoAbortedReads checks invariant S6 for the records that read_committed consumers have read
// from a table of transactions, including those that compaction has removed since.
func (w *world) verifyNoAbortedReads(t *table, committed map[string]bool) {
	for offset, value := range w.history.readCommitted[t.part] {
		txn, _, _ := strings.Cut(value, " ")
		if value != "" && value != probeValue && !committed[txn] {
			w.violation("S6: %s: offset %d was read as committed, but transaction %s was not", t.part, offset, txn)
		}
	}
}

// verifySameLatestValues checks invariant S11 for a compacted partition that has no model.
func (w *world) verifySameLatestValues(p part) {
	replicas := w.readInSyncReplicas(p)
	for _, replica := range replicas {
		if diff := difference(latestValues(replica.records), latestValues(replicas[0].records)); diff != "" {
			w.violation("S11: %s on node %d, compared with node %d: %s", p, replica.node, replicas[0].node, diff)
		}
	}
}

// verifyRetention checks invariant S12: each in-sync replica serves every acknowledged record from
// its log start offset on, and has deleted none that is younger than retention.
func (w *world) verifyRetention(p part, retention time.Duration) {
	for _, replica := range w.readInSyncReplicas(p) {
		served := map[int64]string{}
		for _, r := range replica.records {
			served[r.offset] = r.value
		}
		acked := w.history.acked[p]
		for _, offset := range slices.Sorted(maps.Keys(acked)) {
			age := time.Since(w.history.created[partOffset{p, offset}])
			if expired := offset < replica.start && age >= retention; !expired && served[offset] != acked[offset] {
				w.violation("S12: %s on node %d starts at offset %d, and has %.20q at offset %d, which is %v old",
					p, replica.node, replica.start, served[offset], offset, age)
				break
			}
		}
	}
}
