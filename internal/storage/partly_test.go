package storage

import (
	"errors"
	"sync"
	"syscall"
	"testing"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/vfs"
)

// together submits a list of appends at once and waits for all of them.
func together(l *Log, list ...*Append) {
	var wg sync.WaitGroup
	wg.Add(len(list))
	for _, a := range list {
		a.Done = func(*Append) { wg.Done() }
	}
	l.AppendAll(list...)
	wg.Wait()
}

// If a roll fails on a full disk, the rollback must not include the batches acknowledged before it.
// Otherwise the producer state would lose them.
func TestAFailedRollEndsTheWriteBeforeIt(t *testing.T) {
	in := vfs.Inject(vfs.NewMem())
	l := openPart(t, openLogDir(t, in), LogConfig{SegmentBytes: 1000})
	roll := in.Add(vfs.Rule{Kind: vfs.OpCreate, Path: "*.snapshot", Err: syscall.ENOSPC})
	write := in.Add(vfs.Rule{Kind: vfs.OpWrite, Path: "*.log", After: 1, Err: syscall.ENOSPC})
	first := &Append{Batch: produced(1, 0, 0, 1, 1)}
	rolls := &Append{Batch: produced(2, 0, 0, 65, 1)}
	fails := &Append{Batch: produced(1, 0, 1, 1, 1)}
	together(l, first, rolls, fails)
	if first.Err != nil || !errors.Is(rolls.Err, ErrFull) || !errors.Is(fails.Err, ErrFull) {
		t.Fatalf("%v, %v, %v", first.Err, rolls.Err, fails.Err)
	}
	roll.Remove()
	write.Remove()
	if a := lead(t, l, produced(1, 0, 0, 1, 1)); !a.Duplicate || a.Base != 0 {
		t.Errorf("a batch that was acknowledged is taken again, at %d", a.Base)
	}
	if a := lead(t, l, produced(1, 0, 1, 1, 1)); a.Base != 1 {
		t.Errorf("the next one is at %d", a.Base)
	}
}

// An append that follows a rejected write in the same round takes the offsets of the rejected
// write.
func TestARejectedWriteLeavesNoGap(t *testing.T) {
	in := vfs.Inject(vfs.NewMem())
	l := openPart(t, openLogDir(t, in), LogConfig{SegmentBytes: 1000})
	lead(t, l, plain(1, 1, "x"))
	in.Add(vfs.Rule{Kind: vfs.OpCreate, Path: "*.snapshot", Err: syscall.ENOSPC, Times: 1})
	in.Add(vfs.Rule{Kind: vfs.OpWrite, Path: "*.log", Err: syscall.ENOSPC, Times: 1})
	refused := &Append{Batch: plain(3, 1, "x")}
	rolls := &Append{Batch: plain(80, 1, "x")}
	last := &Append{Batch: plain(1, 1, "x")}
	together(l, refused, rolls, last)
	if !errors.Is(refused.Err, ErrFull) || !errors.Is(rolls.Err, ErrFull) || last.Err != nil {
		t.Fatalf("%v, %v, %v", refused.Err, rolls.Err, last.Err)
	}
	if last.Base != 1 || l.EndOffset() != 2 {
		t.Errorf("the log has one record, the next is at %d, the end at %d", last.Base, l.EndOffset())
	}
}

// Followers, log directory moves and Raft submit many batches at once. If the first ones fail on a
// full disk, the later ones must not be appended in their place.
func TestAReplicaAppendsNothingAfterARejectedBatch(t *testing.T) {
	fill := func(base model.Offset, n int) (list []*Append) {
		for i := range n {
			b := plain(1, 1, "x")
			b.SetBaseOffset(base + model.Offset(i))
			list = append(list, &Append{Batch: b, Replica: true})
		}
		return list
	}
	for name, c := range map[string]LogConfig{"one segment": {}, "a roll between": {SegmentBytes: 20_000}} {
		t.Run(name, func(t *testing.T) {
			in := vfs.Inject(vfs.NewMem())
			l := openPart(t, openLogDir(t, in), c)
			rule := in.Add(vfs.Rule{Kind: vfs.OpWrite, Path: "*.log", Err: syscall.ENOSPC, Times: 1})
			list := fill(0, maxVec+10) // enough batches for two writes
			together(l, list...)
			if last := list[len(list)-1]; rule.Hits() != 1 || !errors.Is(last.Err, ErrFull) || l.EndOffset() != 0 {
				t.Errorf("the first write was refused, the last batch is told %v, the log ends at %d",
					last.Err, l.EndOffset())
			}
			list = fill(l.EndOffset(), 2*maxVec)
			together(l, list...)
			if last := list[len(list)-1]; last.Err != nil || len(contents(t, l, 0, 1<<20)) != len(list) {
				t.Errorf("when there is room again: %v, end %d", last.Err, l.EndOffset())
			}
		})
	}
}

// segment.bytes may have been lowered since the leader accepted a batch.
func TestAReplicaTakesBatchesLargerThanASegment(t *testing.T) {
	l := openPart(t, openLogDir(t, vfs.NewMem()), LogConfig{SegmentBytes: 1000})
	for i := range model.Offset(4) {
		b := sized(100 + 3000*int(i%2))
		b.SetBaseOffset(i)
		if a := put(l, &Append{Batch: b, Replica: true}); a.Err != nil {
			t.Fatal(a.Err)
		}
	}
	if got := contents(t, l, 0, 100); len(got) != 4 {
		t.Errorf("%d batches", len(got))
	}
}
