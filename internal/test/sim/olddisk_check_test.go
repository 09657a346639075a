package sim

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/destructive"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/tier/segment"
)

// choices holds what the operator has decided.
type choices struct {
	kept              map[part]*keptReplica
	hasChosenMetadata bool
}

func (c choices) hasChosen() bool { return c.hasChosenMetadata || len(c.kept) > 0 }

// keptReplica is the side that the operator has chosen in the conflict of a partition.
type keptReplica struct {
	batches []byte // of its log at that moment
	// hasEarlyMarker is set if the restored node had written a transaction marker before a sound in-sync replica was
	// up. Consumers may have passed its offset, so it counts as a write.
	hasEarlyMarker bool
}

// reportedLoss is a range of offsets, [from, to), in a node's history of destructive events.
type reportedLoss struct {
	part      part
	from, to  model.Offset
	kind      destructive.Kind
	isFinding bool // health reports the event too
}

// replayed returns a copy of a disk whose segments also have the batches that are only in its write-ahead journal.
func (r *rollback) replayed(disk *vfs.Mem) *vfs.Mem {
	disk = disk.KillClone()
	for dir := range strings.SplitSeq(r.props["log.dirs"], ",") {
		if _, err := storage.ReplayJournal(disk, dir, true); err != nil {
			r.violation("replaying the journal of %s: %v", dir, err)
		}
	}
	return disk
}

// batches is like world.batches, but includes the journal.
func (r *rollback) batches(disk *vfs.Mem, p part) []stored {
	return r.world.batches(r.replayed(disk), p)
}

// allBatches returns the batches of all partitions on a host's disk, including its journal.
func (r *rollback) allBatches(h *host) []stored { return storedBelow(r.replayed(h.disk), "/") }

// storedBelow returns the valid batches of all segment files below a directory, except in deleted partitions.
func storedBelow(disk *vfs.Mem, dir string) (all []stored) {
	entries, _ := disk.ReadDir(dir)
	for _, e := range entries {
		name := path.Join(dir, e.Name())
		if e.IsDir() && !strings.HasSuffix(name, format.DeleteSuffix) {
			all = append(all, storedBelow(disk, name)...)
		} else if path.Ext(name) == ".log" {
			all = append(all, batchesIn(disk, name)...)
		}
	}
	return all
}

func concat(batches []stored) (all []byte) {
	for _, b := range batches {
		all = append(all, b.Batch...)
	}
	return all
}

func (e *entry) isIn(batches []byte) bool { return bytes.Contains(batches, []byte(e.name)) }

// noteSoundCopies adds the batches of the running sound nodes to soundBatches.
func (r *rollback) noteSoundCopies() {
	elapse(10 * time.Millisecond) // a follower outside the ISR syncs what it has fetched
	for _, h := range r.brokers() {
		if h != r.restored {
			r.soundBatches = append(r.soundBatches, concat(r.allBatches(h))...)
		}
	}
}

// noteLostMarkers marks the entries whose transactions have their marker only on the disk that is about to go back.
func (r *rollback) noteLostMarkers() {
	log := r.batches(r.restored.disk, part{txnTopic, 0})
	for _, e := range r.entries {
		at := slices.IndexFunc(log, func(b stored) bool { return e.isIn(b.Batch) })
		if at < 0 {
			continue
		}
		if n := slices.IndexFunc(log[at:], stored.Control); n >= 0 {
			e.losesMarker = !bytes.Contains(r.soundBatches, log[at+n].Batch)
		}
	}
}

// noteMetadataChoice assigns the entries to the sides of a conflict of the metadata. A broker that has stayed up takes
// writes under the earlier history even after the rollback, until it exits.
func (r *rollback) noteMetadataChoice(exited []*host, keepExited bool) {
	r.choices.hasChosenMetadata = true
	var batches []byte
	for _, h := range exited {
		batches = append(batches, concat(r.allBatches(h))...)
	}
	for _, e := range r.entries {
		e.side = givenUpSide
		if isEarlier := e.period != afterRollback || e.isIn(batches); isEarlier == keepExited {
			e.side = keptSide
		}
	}
}

// noteReplicaChoice records the side of a partition's conflict that the operator is about to keep.
func (r *rollback) noteReplicaChoice(p part, h *host) {
	r.choices.kept[p] = &keptReplica{batches: concat(r.batches(h.disk, p)), hasEarlyMarker: r.hasEarlyMarker(p)}
}

// hasEarlyMarker reports whether the restored node has a transaction marker from before a sound in-sync replica was up.
func (r *rollback) hasEarlyMarker(p part) bool {
	return slices.ContainsFunc(r.batches(r.restored.disk, p), func(b stored) bool {
		written := time.UnixMilli(b.MaxTimestamp())
		wasUp := func(h *host) bool { return h.node.Load() != nil && r.supervisors[h].upSince.Before(written) }
		return b.Control() && written.After(r.rolledBack) && !slices.ContainsFunc(r.soundISR[p], wasUp)
	})
}

// noteDeletion records that the operator is about to delete the offsets below end. Until then, S24 holds for them.
func (r *rollback) noteDeletion(p part, end model.Offset) {
	owed, _ := r.owed()
	files := r.checkDisks(owed)
	for _, e := range r.entries {
		if len(r.lossesOf(e, files, []reportedLoss{{part: p, to: end}})) > 0 {
			e.isDeleted = true
		}
	}
}

// owed returns the acknowledged entries, without the deleted and expired ones. It only counts the entries that the
// rollback has taken from the only disk that had them.
func (r *rollback) owed() (owed []*entry, exempt int) {
	for _, e := range r.entries {
		switch {
		case !e.acked, e.isDeleted, e.part.topic == expiringTopic && time.Since(e.created) >= r.retention:
		case e.period == afterSnapshot && !e.isIn(r.soundBatches):
			exempt++
		default:
			owed = append(owed, e)
		}
	}
	return owed, exempt
}

// isOrReplacedIn reports whether batches has the entry, or a later one for which compaction may have removed it.
func (r *rollback) isOrReplacedIn(e *entry, batches []byte) bool {
	if e.part.topic != compactedTopic {
		return e.isIn(batches)
	}
	return slices.ContainsFunc(r.entries[slices.Index(r.entries, e):], func(later *entry) bool {
		return later.part == e.part && later.key == e.key && later.isIn(batches)
	})
}

// check verifies the invariants in a cluster that serves.
func (r *rollback) check() {
	all, visible := r.readEverything()
	if r.t.Failed() {
		return
	}
	owed, exempt := r.owed()
	r.covered[onlyOnRestoredDisk] += exempt
	files := r.checkDisks(owed)
	r.countFiles(files)
	losses := r.reportedLosses()
	for _, e := range owed {
		r.checkReadable(e, all[e.part], visible[e.part], r.lossesOf(e, files, losses))
	}
	for _, e := range r.entries {
		switch {
		case e.isDeletedForSure && r.isHarmless(e.part):
			r.checkDeleted(e, visible[e.part])
		case e.outcome != aborted && e.outcome != open, !e.isIn(visible[e.part]):
		case e.losesMarker:
			r.covered[changedOutcomes]++
		default:
			r.violation("S21: read_committed returns %v", e)
		}
	}
	r.checkOperatorWasNeeded()
	r.checkReplicas()
}

// readEverything returns the values that consumers get with each isolation level. The values of offsetsPart are the
// groups that have their offset.
func (r *rollback) readEverything() (all, visible map[part][]byte) {
	r.admin.close()
	*r.admin = *r.client(context.Background(), "admin") // it forgets the leader epochs
	if r.partition(txnStatePart) != nil {
		x := &transactor{w: r.world, c: r.admin, name: "t"}
		r.within(time.Minute, "the last transaction to end", func() string { return x.unless(x.initProducer()) })
		// Without a loss, no transaction may hang.
		if r.choices.hasChosen() || slices.ContainsFunc(r.entries, func(e *entry) bool { return e.losesMarker }) {
			r.abortHanging()
		}
	}
	values := func(records map[part][]rec) map[part][]byte {
		joined := map[part][]byte{}
		for p := range records {
			for _, record := range records[p] {
				joined[p] = append(joined[p], cmp.Or(record.value, tombstoneOf(record.key))...)
			}
		}
		for _, e := range r.entries {
			if e.part == offsetsPart && r.hasOffset(e.name) {
				joined[e.part] = append(joined[e.part], e.name...)
			}
		}
		return joined
	}
	uncommitted, committed := r.readFinal(slices.DeleteFunc(r.known(r.written), startsAnywhere))
	for _, p := range r.known(r.written) {
		if !startsAnywhere(p) {
			continue
		}
		r.within(time.Minute, fmt.Sprint("to read ", p), func() string {
			var ok bool
			if uncommitted[p], ok = r.admin.readRetained(p); !ok {
				return r.admin.lastErr
			}
			return ""
		})
		committed[p] = uncommitted[p]
	}
	return values(uncommitted), values(committed)
}

// startsAnywhere reports whether the replicas of a partition delete their oldest segments.
func startsAnywhere(p part) bool { return p.topic == expiringTopic || p.topic == tieredTopic }

// tombstoneOf stands for a tombstone in the results of readEverything.
func tombstoneOf(key string) string { return "deleted " + key }

// checkDeleted checks that consumers get either the tombstone of a deleted entry, or neither of the two.
func (r *rollback) checkDeleted(e *entry, visible []byte) {
	switch {
	case !e.isIn(visible):
		r.covered[removedTombstones(e.part)]++
	case !bytes.Contains(visible, []byte(tombstoneOf(e.key))):
		r.violation("S27: the deleted key of %v has come back", e)
	}
}

func (r *rollback) hasOffset(group string) bool {
	var offset int64
	r.within(time.Minute, "the offset of "+group, func() (why string) {
		var ok bool
		if offset, ok = r.admin.committedOffset(group, committedPart); !ok {
			return "none: " + r.admin.lastErr
		}
		return ""
	})
	return offset == 1
}

// objectPrefix distinguishes the keys of objects from the names of files.
const objectPrefix = "s3:"

// checkDisks checks invariant S24, and returns the batches of all disks and of the object store.
func (r *rollback) checkDisks(owed []*entry) (files []stored) {
	for _, h := range r.hosts {
		files = append(files, r.allBatches(h)...)
	}
	for _, key := range r.cluster.Store.Keys("") {
		if strings.HasSuffix(key, segment.LogSuffix) {
			content, _ := r.cluster.Store.Bytes(key)
			files = append(files, batchesOf(objectPrefix+key, content)...)
		}
	}
	onDisks := concat(files)
	for _, e := range owed {
		if !r.isOrReplacedIn(e, onDisks) {
			r.violation("S24: %v was acknowledged, and has been deleted from all disks", e)
		}
	}
	return files
}

func (r *rollback) countFiles(files []stored) {
	for situation, text := range map[string]string{
		runsWithSetAside: format.SetAsideDir + "/",
		runsWithStrays:   format.StraySuffix + "/",
		runsWithUploads:  objectPrefix,
	} {
		if slices.ContainsFunc(files, func(b stored) bool { return strings.Contains(b.file, text) }) {
			r.covered[situation]++
		}
	}
}

// lossesOf returns the reports that cover an entry. The disks show its offset, which an offset commit does not return.
func (r *rollback) lossesOf(e *entry, files []stored, losses []reportedLoss) []reportedLoss {
	return slices.DeleteFunc(slices.Clone(losses), func(x reportedLoss) bool {
		return x.part != e.part || !slices.ContainsFunc(files, func(b stored) bool {
			return x.from <= b.BaseOffset() && b.BaseOffset() < x.to && r.isOrReplacedIn(e, b.Batch)
		})
	})
}

// checkReadable checks invariants S26 and S27 for one acknowledged entry.
func (r *rollback) checkReadable(e *entry, all, visible []byte, reports []reportedLoss) {
	isStored := r.isOrReplacedIn(e, all)
	if isStored && (e.outcome != committed || r.isOrReplacedIn(e, visible)) {
		return
	}
	kept := r.choices.kept[e.part]
	switch {
	case isStored && e.losesMarker:
		r.covered[changedOutcomes]++
	case isStored && (kept != nil || r.choices.kept[txnStatePart] != nil || r.choices.hasChosenMetadata):
		r.covered[givenUpByOperator]++ // with the side that had the commit
	case isStored && r.hasMarkerSetAside(e):
		r.covered[reportedAsSetAside]++
	case isStored:
		r.violation("S26: read_committed does not return %v", e)
	case e.period == beforeSnapshot:
		r.violation("S26: %v cannot be read, although both sides had it", e)
	case r.isHarmless(e.part):
		r.violation("S27: %v cannot be read, although a sound replica started in time", e)
	case kept != nil && e.isIn(kept.batches):
		r.violation("S26: %v cannot be read, although the operator has kept a replica that had it", e)
	// The objects that only the given-up side has listed are given up with that side's __ottla_tier.
	case kept != nil,
		e.side == givenUpSide && (len(reports) > 0 || r.partition(e.part) == nil || e.part.topic == tieredTopic):
		r.covered[givenUpByOperator]++
	case e.side == keptSide:
		r.violation("S26: %v cannot be read, although the operator has kept the metadata of its side", e)
	case slices.ContainsFunc(reports, func(x reportedLoss) bool { return x.isFinding }):
		r.covered[reportedByHealth]++
	case len(reports) > 0:
		r.note("SET ASIDE without a finding: %v", e)
		r.covered[reportedAsSetAside]++
	default:
		r.violation("S26: %v cannot be read, and the cluster has not reported that", e)
	}
}

// hasMarkerSetAside reports whether a replica has set the marker aside that followed an entry, although the condition
// of invariant S27 does not rule that out.
func (r *rollback) hasMarkerSetAside(e *entry) bool {
	return !r.isHarmless(e.part) && slices.ContainsFunc(r.hosts, func(h *host) bool {
		log := r.batches(h.disk, e.part)
		at := slices.IndexFunc(log, func(b stored) bool { return e.isIn(b.Batch) })
		return at >= 0 && slices.ContainsFunc(r.allBatches(h), func(b stored) bool {
			return strings.Contains(b.file, path.Join(e.part.String(), format.SetAsideDir)) &&
				b.Control() && b.BaseOffset() == log[at].NextOffset()
		})
	})
}

// isHarmless reports whether the condition of invariant S27 holds for a partition: a sound in-sync replica has stayed
// up or was one of the first two brokers to start, and nothing was acknowledged before such a replica was up.
func (r *rollback) isHarmless(p part) bool {
	brokers := slices.DeleteFunc(slices.Clone(r.started), func(h *host) bool { return !h.broker() })
	inTime := slices.ContainsFunc(r.soundISR[p], func(h *host) bool {
		return slices.Index(brokers, h) < max(2, r.stayedUp)
	})
	early := slices.ContainsFunc(r.entries, func(e *entry) bool { return e.part == p && e.isEarly })
	early = early || r.hasEarlyMarker(p) || r.choices.kept[p] != nil && r.choices.kept[p].hasEarlyMarker
	return inTime && !early && !r.staleMajority
}

// checkOperatorWasNeeded checks the other half of invariant S27.
func (r *rollback) checkOperatorWasNeeded() {
	if r.choices.hasChosenMetadata && !r.staleMajority {
		r.violation("S27: the metadata needed an operator, although each majority had a controller with all of it")
	}
	for _, p := range r.allParts() {
		if !r.isHarmless(p) {
			continue
		}
		r.covered[harmlessPartitions]++
		if r.choices.kept[p] != nil {
			r.violation("S27: %s needed an operator, although a sound replica started in time", p)
		}
	}
	if !r.choices.hasChosen() {
		r.covered[recoveredAlone]++
	}
	if r.staleMajority {
		r.covered[staleMajorities]++
	}
	if slices.ContainsFunc(r.entries, func(e *entry) bool { return e.isEarly && len(r.soundISR[e.part]) > 0 }) {
		r.covered[earlyWrites]++
	}
}

// checkReplicas stops the nodes and compares the replicas.
func (r *rollback) checkReplicas() {
	elapse(100 * time.Millisecond) // for the markers of the last transaction
	parts := r.allParts()
	r.stopSupervisors()
	r.stopAtOnce()
	for _, p := range parts {
		switch {
		case p.topic == compactedTopic:
			r.compareLatestValues(p)
		case startsAnywhere(p):
			r.compareCommonOffsets(p)
		default:
			r.compareReplicas([]part{p})
		}
	}
}

// compareCommonOffsets compares replicas that start at different offsets.
func (r *rollback) compareCommonOffsets(p part) {
	first := map[model.Offset]batch.Batch{}
	for _, h := range r.hosts {
		for _, b := range r.batches(h.disk, p) {
			if other, ok := first[b.BaseOffset()]; ok && !bytes.Equal(other, b.Batch) {
				r.violation("S7: %s: node %d has another batch at offset %d", p, h.id, b.BaseOffset())
			}
			first[b.BaseOffset()] = b.Batch
		}
	}
}

// compareLatestValues compares replicas that each compact by themselves.
func (r *rollback) compareLatestValues(p part) {
	var first map[string]string
	for _, h := range r.hosts {
		latest := map[string]string{}
		for _, b := range r.batches(h.disk, p) {
			for record := range batch.NewCodecs().Records(b.Batch, 1<<30) {
				latest[string(record.Key)] = fmt.Sprintf("%.11s at %d", record.Value, record.Offset)
				if record.Value == nil {
					delete(latest, string(record.Key))
				}
			}
		}
		if len(first) == 0 {
			first = latest
		} else if len(latest) > 0 && !maps.Equal(first, latest) {
			r.violation("S11: node %d has %v in %s, and another node %v", h.id, latest, p, first)
		}
	}
}
