package storage

import (
	"errors"
	"math"
	"slices"
	"testing"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

// Each case starts from a partition's log whose intact batches end at offset 10, after a power failure.
func TestRecoveryTable(t *testing.T) {
	const (
		wide = 10 + math.MaxInt32/2 + 1
		far  = 10 + math.MaxInt32 + 1
		fine = "nothing is wrong"
	)
	does := func(rule string, a action) decision { return decision{rule: rule, action: a} }
	loses := func(rule string, to model.Offset) decision { return decision{rule: rule, action: salvageHole, to: to} }
	losesAtLeast := func(rule string, to model.Offset) decision {
		return decision{rule: rule, action: salvageHole, to: to, endUnknown: true}
	}
	type example struct {
		given evidence
		want  decision
	}
	partition := []example{
		{evidence{at: logStart, next: 20, durable: 30}, loses("first segment is missing", 20)},
		{evidence{at: logStart, next: 20, durable: 30, epochsDiffer: true}, loses("first segment is missing", 20)},
		{evidence{at: logStart, next: 20}, does(fine, accept)},
		{evidence{at: logStart, next: 5, durable: 30}, does(fine, accept)},
		{evidence{at: logStart, next: 10, epochsDiffer: true}, does("epoch checkpoint is contradicted", rebuildEpochs)},

		{evidence{at: segmentStart, next: 10}, does(fine, accept)},
		{evidence{at: segmentStart, next: 9, durable: 10}, does("segment overlaps durable records", quarantineSegment)},
		{evidence{at: segmentStart, next: 9, durable: 9}, does("segment overlaps its predecessor", truncateLog)},
		{evidence{at: segmentStart, next: 20}, does("segment follows an unsynced tail", truncateLog)},
		{evidence{at: segmentStart, next: 20, gapsUpTo: 20}, does(fine, accept)},
		{evidence{at: segmentStart, next: 20, compacted: true}, does(fine, accept)},
		{evidence{at: segmentStart, next: 20, syncsOnRoll: true}, does(fine, accept)},
		{evidence{at: segmentStart, next: far}, does(fine, accept)},

		{evidence{at: midSegment, next: 12, invalid: true}, loses("intact batch follows invalid bytes", 12)},

		{evidence{at: logEnd, durable: 10, marked: 10, reported: 10}, does(fine, accept)},
		{evidence{at: logEnd, durable: 10, bridged: true}, losesAtLeast("replay bridged a lost end", 11)},
		{evidence{at: logEnd, durable: 14, bridged: true}, losesAtLeast("replay bridged a lost end", 14)},
		{evidence{at: logEnd, durable: 10, marked: 12}, losesAtLeast("log ends below its mark", 12)},
		{evidence{at: logEnd, marked: 12, invalid: true}, losesAtLeast("log ends below its mark", 12)},
		{evidence{at: logEnd, durable: 14, marked: 12}, losesAtLeast("log ends below its mark", 14)},
		{evidence{at: logEnd, durable: 14}, losesAtLeast("log ends below its recorded end", 14)},
		{evidence{at: logEnd, durable: 14, exact: true}, loses("log ends below its recorded end", 14)},
		{evidence{at: logEnd, durable: 14, invalid: true, wholeLast: 4}, loses("log ends below its recorded end", 14)},
		{evidence{at: logEnd, reported: 14}, losesAtLeast("log ends below a reported loss", 14)},

		{evidence{at: segmentEnd, next: 10, settled: true}, does(fine, accept)},
		{evidence{at: segmentEnd, next: 20}, does(fine, accept)},
		{evidence{at: segmentEnd, next: far, skipped: true, shrunk: true}, does("gap was skipped", accept)},
		{evidence{at: segmentEnd, next: wide, settled: true}, does("gap is too wide for a segment", accept)},
		{evidence{at: segmentEnd, next: wide, settled: true, shrunk: true}, loses("synced segment ends early", wide)},
		{evidence{at: segmentEnd, next: 20, settled: true, compacted: true}, does("gap is from compaction", accept)},
		{evidence{at: segmentEnd, next: 20, settled: true, gapsUpTo: 20}, does("gap is from compaction", accept)},
		{
			evidence{at: segmentEnd, next: 20, compacted: true, shrunk: true, start: 20},
			does("gap is from compaction", accept),
		},
		{
			evidence{at: segmentEnd, next: 20, settled: true, compacted: true, shrunk: true},
			loses("synced segment ends early", 20),
		},
		{
			evidence{at: segmentEnd, next: 20, settled: true, compacted: true, invalid: true},
			loses("synced segment ends early", 20),
		},
		{evidence{at: segmentEnd, next: 20, durable: 11}, loses("synced segment ends early", 20)},
		{evidence{at: segmentEnd, next: 20, syncsOnRoll: true}, loses("synced segment ends early", 20)},
		{evidence{at: segmentEnd, next: 20, intactLater: true}, loses("intact batch follows a gap", 20)},

		{evidence{at: logEnd, invalid: true, wholeLast: 3, sameBoot: true}, loses("complete batch is invalid", 13)},
		{
			evidence{at: segmentEnd, next: 20, invalid: true, wholeLast: 3, sameBoot: true},
			loses("complete batch is invalid", 20),
		},
		{evidence{at: logEnd, invalid: true, settled: true}, loses("invalid bytes end a settled segment", 10)},
		{evidence{at: logEnd, invalid: true, wholeLast: 3}, does("tail is torn", truncateLog)},
		{evidence{at: logEnd, invalid: true, sameBoot: true}, does("tail is torn", truncateLog)},
		{evidence{at: segmentEnd, next: 20, invalid: true}, does("tail is torn", truncateLog)},
	}
	quorum := []example{
		{evidence{at: segmentStart, next: 9, durable: 10}, does("segment overlaps its predecessor", truncateLog)},
		{evidence{at: logEnd, invalid: true, settled: true}, does("quorum log is corrupt", truncateSegment)},
		{evidence{at: midSegment, next: 12, invalid: true}, does("quorum log is torn", truncateLog)},
		{evidence{at: segmentEnd, next: 20, settled: true}, does("quorum log has no invalid bytes", accept)},
	}

	tested := make(map[string]bool)
	for i, c := range slices.Concat(partition, quorum) {
		c.given.end = 10
		c.given.partition = i < len(partition)
		tested[c.want.rule] = true
		if got := decide(c.given); got != c.want {
			t.Errorf("%+v: got %+v, want %+v", c.given, got, c.want)
		}
	}
	for _, r := range recoveryTable {
		if !tested[r.name] {
			t.Errorf("no case for the row %q", r.name)
		}
	}
}

// The process is killed just after a roll that did not sync, and the old segment's last batch is corrupt.
func TestACompleteInvalidBatchBeforeAnEmptySegmentIsALoss(t *testing.T) {
	open := func(mem *vfs.Mem) (*LogDir, *Log) {
		cfg := testLogDirConfig(mem)
		cfg.Boot = "boot"
		f, err := OpenLogDir(cfg)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = f.Close(-1) })
		return f, openPart(t, f, LogConfig{FlushMessages: math.MaxInt64})
	}
	mem := vfs.NewMem()
	f, l := open(mem)
	lead(t, l, plain(1, 1, "x"))
	if err := errors.Join(l.Sync(t.Context()), f.SaveExtents()); err != nil {
		t.Fatal(err)
	}
	lead(t, l, plain(1, 1, "x"))
	if err := errors.Join(l.Roll(0), l.Sync(t.Context())); err != nil {
		t.Fatal(err)
	}
	mem = mem.CrashClone(nil)
	alter(t, mem, l.name(0, format.LogSuffix), flipAt(-2))

	_, l = open(mem)
	if loss := l.Loss(); loss == nil || !slices.Equal(loss.Holes, []Hole{{1, 2, model.NoEpoch}}) {
		t.Errorf("the loss is %+v, want offset 1", loss)
	}
}
