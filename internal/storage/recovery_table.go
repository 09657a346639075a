package storage

import (
	"math"

	"ottla.dev/ottla/internal/kafka/model"
)

// This file decides what recovery does about invalid bytes and missing offsets. It does no I/O.
//
// The same symptom can need opposite actions. Half a batch after offset 900 is normally a write that a crash
// interrupted (a torn tail), and is truncated. But if .ottla_durable records that the log had reached 1000, truncating
// would hide the loss of acknowledged records. The log is then salvaged: the invalid bytes are moved to a quarantine
// directory, and the offsets 900 to 999 are recorded as a hole, a range of lost offsets to restore from another
// replica.
//
// Recovery gathers the evidence about one place in a log (recovery_check.go), decide finds the first row of the table
// that applies, and recovery (recovery_segments.go, recovery_scan.go) or salvage (salvage.go) carries out its action.
// Both use the same table, so salvage removes exactly the faults that make recovery fail.

// A place is where in a log recovery has a decision to make.
type place int8

const (
	logStart     place = iota // before any segment is read
	segmentStart              // before a segment is read, if the previous segment was read too
	midSegment                // at invalid bytes that an intact batch follows in the same segment
	segmentEnd                // after the last intact batch of a segment that has a successor
	logEnd                    // after the last intact batch of the last segment
)

// evidence is what recovery knows about one place in a log.
type evidence struct {
	at place

	// These fields come from the segments. end is the offset that the log has reached before this place, and next is
	// the offset at which it continues. There is no next at logEnd.
	end, next   model.Offset
	invalid     bool         // invalid bytes follow end
	wholeLast   model.Offset // if the invalid bytes are a full-length batch that ends the file, its number of offsets
	intactLater bool         // a later segment has an intact batch; not looked for if settled
	skipped     bool         // the offsets from end to next were skipped on purpose (offset_gap.go)

	// These fields come from other files. An offset is 0 if it is unknown.
	start        model.Offset // the log start offset in .ottla_durable
	durable      model.Offset // the end offset in .ottla_durable, or the recovery point after a clean shutdown
	marked       model.Offset // the segments were synced up to here (journal_mark.go)
	reported     model.Offset // a refill or an interrupted salvage has reported the log as incomplete up to here
	gapsUpTo     model.Offset // compaction or retention may have left gaps before the segments that start up to here
	shrunk       bool         // the closed segments are smaller than recorded
	bridged      bool         // the journal's replay wrote after missing bytes in this segment (journal_gap.go)
	epochsDiffer bool         // the leader epoch checkpoint contradicts .ottla_durable

	// These fields describe how the log was written and stopped.
	partition   bool // it belongs to a partition; otherwise it is the Raft log or the metadata log
	compacted   bool // its cleanup policy includes compaction
	syncsOnRoll bool // a segment is synced before the next one is created
	settled     bool // this segment lies below the recovery point, so no crash can have torn it
	exact       bool // the log ended exactly at durable
	sameBoot    bool // the machine has not restarted, so no write was reordered or torn within a batch
}

// An action is what recovery does at a place.
type action int8

const (
	accept            action = iota // go on
	truncateLog                     // remove everything from here to the end of the log, and report no loss
	truncateSegment                 // remove the rest of this segment
	salvageHole                     // quarantine the invalid bytes, and record the offsets up to decision.to as lost
	quarantineSegment               // quarantine the whole segment that starts here
	rebuildEpochs                   // take the leader epochs from the batches
)

// A decision is the result of decide.
type decision struct {
	rule   string // name of the row
	action action

	// These fields are set for salvageHole. The offsets in [evidence.end, to) are lost; the range may be empty.
	// endUnknown means that the log may have been longer, so that restoring this range would not make it complete.
	to         model.Offset
	endUnknown bool
}

// A row of the table applies an action if its condition holds. to is set for salvageHole.
type row struct {
	name   string
	when   func(evidence) bool
	action action
	to     func(evidence) model.Offset
}

// decide returns the decision of the first row that applies.
func decide(e evidence) decision {
	for _, r := range recoveryTable {
		if !r.when(e) {
			continue
		}
		v := decision{rule: r.name, action: r.action}
		if r.action == salvageHole {
			v.to = r.to(e)
			v.endUnknown = e.mayExtendBeyond(v.to)
		}
		return v
	}
	return decision{rule: "nothing is wrong", action: accept}
}

// recoveryTable is constant. Its order matters: each row assumes that none above it applies.
var recoveryTable = [...]row{
	// Retention records the new start offset before it deletes a segment, so it cannot be the cause.
	{"first segment is missing", evidence.lacksFirstSegment, salvageHole, evidence.upToNext},
	// .ottla_durable is trusted because it has a checksum, which the epoch checkpoint lacks.
	{"epoch checkpoint is contradicted", evidence.contradictsEpochs, rebuildEpochs, nil},

	// The records before this segment are known to belong to the log, so its name or content is wrong.
	{"segment overlaps durable records", evidence.overlapsDurable, quarantineSegment, nil},
	// A crash interrupted a truncation, and brought back a segment that it had removed.
	{"segment overlaps its predecessor", evidence.overlaps, truncateLog, nil},
	// A power failure kept this segment but not the unsynced end of the previous segment. If synced records were
	// missing or intact batches followed, a row for the previous segmentEnd would already have called for salvage.
	{"segment follows an unsynced tail", evidence.followsLostTail, truncateLog, nil},

	// The metadata quorum verifies its logs before it opens them, and restores them from other voters. They are
	// therefore truncated and never salvaged.
	{"quorum log is corrupt", evidence.corruptQuorumLog, truncateSegment, nil},
	{"quorum log is torn", evidence.tornQuorumLog, truncateLog, nil},
	{"quorum log has no invalid bytes", evidence.quorumLog, accept, nil},

	// The later batch may have been acknowledged. A power failure can also cause this, but a false alarm loses nothing.
	{"intact batch follows invalid bytes", evidence.resumes, salvageHole, evidence.upToNext},

	// The disk lost the end of the segment, and the journal's replay has restored some batches there. More records may
	// have followed them. At least one further offset counts as lost, which keeps the log incomplete after its earlier
	// holes are restored.
	{"replay bridged a lost end", evidence.endsAfterBridge, salvageHole, evidence.beyondLastKnown},
	// A mark file shows that a write which bypassed the journal was acknowledged. The next row may miss its loss,
	// because the batches that replay has restored can reach the offset in .ottla_durable.
	{"log ends below its mark", evidence.endsBelowMark, salvageHole, evidence.upToLastKnown},
	// .ottla_durable is lowered before a log is truncated (invariant D10 in doc.go), so the records were lost.
	{"log ends below its recorded end", evidence.endsBelowDurable, salvageHole, evidence.upToLastKnown},
	// A restart must not make an incomplete log complete.
	{"log ends below a reported loss", evidence.endsBelowReported, salvageHole, evidence.upToLastKnown},

	// The offsets were skipped on purpose, for example by a restore from a backup (offset_gap.go). The empty batches on
	// both sides show that nothing is missing.
	{"gap was skipped", evidence.gapIsSkipped, accept, nil},
	// The log rolled to keep relative offsets from overflowing.
	{"gap is too wide for a segment", evidence.gapIsWide, accept, nil},
	// Compaction leaves gaps, and only the recorded size tells them from a missing segment.
	{"gap is from compaction", evidence.gapIsFromCompaction, accept, nil},
	// The missing records were on disk, so no crash explains their absence.
	{"synced segment ends early", evidence.gapWasSynced, salvageHole, evidence.upToNext},
	// Truncating here would remove intact batches.
	{"intact batch follows a gap", evidence.gapPrecedesBatches, salvageHole, evidence.upToNext},

	// Without a reboot, a write can be cut short, but cannot have its full length and other content.
	{"complete batch is invalid", evidence.wholeBatchInvalid, salvageHole, evidence.throughLastBatch},
	// No offset is missing, but no crash can have left these bytes either.
	{"invalid bytes end a settled segment", evidence.invalidAndSettled, salvageHole, evidence.noOffsets},
	// Nothing shows that these bytes were ever synced or acknowledged.
	{"tail is torn", evidence.hasInvalidBytes, truncateLog, nil},
}

func (e evidence) lacksFirstSegment() bool {
	return e.at == logStart && e.end < e.next && e.end < e.durable
}

func (e evidence) contradictsEpochs() bool { return e.at == logStart && e.epochsDiffer }

func (e evidence) overlaps() bool        { return e.at == segmentStart && e.next < e.end }
func (e evidence) overlapsDurable() bool { return e.overlaps() && e.partition && e.end <= e.durable }

func (e evidence) followsLostTail() bool {
	explained := IsWideGap(e.end, e.next) || e.next <= e.gapsUpTo || e.compacted
	return e.at == segmentStart && e.next > e.end && !explained && !e.syncsOnRoll
}

func (e evidence) quorumLog() bool        { return !e.partition }
func (e evidence) tornQuorumLog() bool    { return e.quorumLog() && e.invalid }
func (e evidence) corruptQuorumLog() bool { return e.tornQuorumLog() && e.settled }

func (e evidence) resumes() bool { return e.at == midSegment }

func (e evidence) endsAfterBridge() bool   { return e.at == logEnd && e.bridged }
func (e evidence) endsBelowMark() bool     { return e.at == logEnd && e.end < e.marked }
func (e evidence) endsBelowDurable() bool  { return e.at == logEnd && e.end < e.durable }
func (e evidence) endsBelowReported() bool { return e.at == logEnd && e.end < e.reported }

// gap reports whether a segment's intact batches end before the next segment starts.
func (e evidence) gap() bool { return e.at == segmentEnd && e.end < e.next }

func (e evidence) gapIsSkipped() bool { return e.gap() && !e.invalid && e.skipped }

func (e evidence) gapIsWide() bool {
	return e.gap() && !e.invalid && !e.shrunk && e.next-e.end > math.MaxInt32/2
}

func (e evidence) gapIsFromCompaction() bool {
	bytesMissing := e.shrunk && e.next > e.start
	return e.gap() && !e.invalid && !bytesMissing && (e.next <= e.gapsUpTo || e.compacted)
}

func (e evidence) gapWasSynced() bool {
	return e.gap() && (e.settled || e.end < e.durable || e.syncsOnRoll)
}

func (e evidence) gapPrecedesBatches() bool { return e.gap() && e.intactLater }

func (e evidence) wholeBatchInvalid() bool { return e.sameBoot && e.wholeLast > 0 }
func (e evidence) invalidAndSettled() bool { return e.invalid && e.settled }
func (e evidence) hasInvalidBytes() bool   { return e.invalid }

// The following methods return the end of a hole.

func (e evidence) noOffsets() model.Offset { return e.end }
func (e evidence) upToNext() model.Offset  { return e.next }

func (e evidence) throughLastBatch() model.Offset {
	if e.at == segmentEnd {
		return max(e.end, e.next)
	}
	return e.end + e.wholeLast
}

// upToLastKnown returns the highest offset that the log is known to have reached. It prefers the recorded offsets to
// the header of an invalid batch, which may be corrupt itself.
func (e evidence) upToLastKnown() model.Offset {
	recorded := max(e.durable, e.marked, e.reported)
	if recorded <= e.end && e.wholeBatchInvalid() {
		return e.throughLastBatch()
	}
	return max(e.end, recorded)
}

func (e evidence) beyondLastKnown() model.Offset { return max(e.upToLastKnown(), e.end+1) }

// mayExtendBeyond reports whether the log may have had records after a hole that ends at the offset to.
func (e evidence) mayExtendBeyond(to model.Offset) bool {
	// The end is known after a clean shutdown, or if the hole is exactly the file's last, full-length batch.
	endsWithTheFile := to == e.end+e.wholeLast
	return e.at == logEnd && (e.bridged || (!e.exact && !endsWithTheFile))
}
