package storage

import (
	"testing"

	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/wait"
)

func TestAppendsAfterARollDoNotWaitForTheOldIndexes(t *testing.T) {
	r := usingJournal(t, 1, 1<<20)
	l := r.logs[0]
	hung := r.fs.Add(vfs.Rule{Kind: vfs.OpSync, Path: "*index", Hang: true})
	defer hung.Remove()
	const muchLater = 1 << 40 // rolls the segment because of its age
	for range 3 {
		lead(t, l, plain(1, muchLater, "small"))
		awaitFlushed(t, l)
		r.survives()
	}
	wait.Until(t, "the old segment's index is being synced", func() bool { return hung.Hits() > 0 })
}

func TestAppendsDoNotWaitForTheEpochCheckpointAfterRetention(t *testing.T) {
	r := usingJournal(t, 1, 1<<20)
	l := r.logs[0]
	hung := r.fs.Add(vfs.Rule{Kind: vfs.OpSync, Path: "leader-epoch-checkpoint*", Hang: true})
	defer hung.Remove()
	r.must(l.RaiseStart(1, testCause))
	l.wantSync(false)
	wait.Until(t, "the checkpoint is being rewritten", func() bool { return hung.Hits() > 0 })
	r.round()
	r.survives()
}
