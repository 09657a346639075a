package storage

import (
	"errors"
	"math/rand/v2"
	"testing"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/vfs"
)

// After a power failure, a new partition directory may lack its topic ID. The offline check then
// cannot tell whether an entry in .ottla_durable belongs to it or to a deleted topic.
func TestRepairGivesARecreatedTopicNothingOfTheDeletedOne(t *testing.T) {
	const clonesPerOperation = 8
	c := &crashTest{
		t: t, cfg: LogConfig{DeleteDelayMs: -1}, mem: vfs.NewMem(), id: testTopic,
		rng: rand.New(rand.NewPCG(1, 1)), next: map[int64]int32{}, open: map[int64]bool{},
	}
	c.openAll()
	defer c.closeAll()
	c.append(3)
	if err := errors.Join(c.l.Sync(t.Context()), c.f.SaveExtents(), c.f.Delete(c.l, testCause)); err != nil {
		t.Fatal(err)
	}
	if err := c.mem.SyncDir(testRoot); err != nil {
		t.Fatal(err)
	}

	var clones []*vfs.Mem
	c.mem.OnOp(func(vfs.Op) {
		c.mu.Lock()
		defer c.mu.Unlock()
		for range clonesPerOperation {
			clones = append(clones, c.mem.CrashClone(c.rng))
		}
	})
	newID := model.UUID{0: testTopic[0] + 1}
	if _, err := c.f.Open(testPart, newID, LogOptions{}); err != nil {
		t.Fatal(err)
	}
	c.mem.OnOp(nil)

	c.mu.Lock()
	defer c.mu.Unlock()
	for _, disk := range clones {
		wantEmptyLogAfterRepair(t, disk, newID)
	}
}

func wantEmptyLogAfterRepair(t *testing.T, disk *vfs.Mem, id model.UUID) {
	t.Helper()
	if err := RepairOffline(disk, testRoot); err != nil {
		t.Fatal(err)
	}
	dir, err := OpenLogDir(testLogDirConfig(disk))
	if err != nil {
		t.Fatal(err)
	}
	defer dir.Close(-1)
	l, err := dir.Open(testPart, id, LogOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if l.EndOffset() != 0 || l.Loss() != nil {
		t.Fatalf("the new log ends at %d and has lost %+v, want it empty", l.EndOffset(), l.Loss())
	}
}
