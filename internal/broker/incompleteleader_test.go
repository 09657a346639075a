package broker

import (
	"errors"
	"testing"
	"testing/synctest"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage"
)

// After a leader finds that it has lost records, and until another replica takes over, its leader
// epochs and end offset are wrong. A follower that truncated its log to match them would lose the
// last copy of those records.
func TestALeaderThatHasLostRecordsMakesNoFollowerTruncate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t, nil)
		id := model.UUID{9}
		w.apply(topicRecord("t", id), partitionRecord(id, 1, 1, 2))
		synctest.Wait()
		p := w.b.Topic("t").Partition(0)
		for range 3 {
			w.write(p)
		}
		if err := w.mem.RemoveAll("/data/t-0"); err != nil {
			t.Fatal(err)
		}
		if err := p.Log().Repair().Scrub(t.Context(), nil); !errors.Is(err, storage.ErrCorrupt) {
			t.Fatalf("scrub: %v", err)
		}
		synctest.Wait()
		if !p.Role().Leading || p.Log().Loss() == nil {
			t.Fatalf("want a leader with a loss, got role %+v and loss %v", p.Role(), p.Log().Loss())
		}
		for _, r := range []Read{
			{Offset: 3, LastEpoch: 0},
			{Offset: 5, LastEpoch: 1},
			{Offset: 3, LastEpoch: 2},
			{Offset: 5, LastEpoch: model.NoEpoch},
		} {
			r.Replica = 2
			r.Broker = -1
			r.Epoch = 1
			r.MaxBytes = 1000
			if s := p.Read(r); s.Diverges || !errors.Is(s.Err, ErrNotLeader) {
				t.Errorf("offset %d, last epoch %d: diverges %v, error %v; want %v",
					r.Offset, r.LastEpoch, s.Diverges, s.Err, ErrNotLeader)
			}
		}
	})
}
