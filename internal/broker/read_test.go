package broker

import (
	"testing"

	"ottla.dev/ottla/internal/model"
)

// A waiting fetch does not read again what is still.
func TestAPartitionIsStillUntilAReadWouldDiffer(t *testing.T) {
	id := model.UUID{9}
	for name, c := range map[string]struct {
		from   model.Offset
		happen func(*world, *Partition)
		still  bool
	}{
		"nothing happens":       {2, func(*world, *Partition) {}, true},
		"there is more to read": {1, func(*world, *Partition) {}, false},
		"a record comes":        {2, (*world).write, false},
		"the leadership goes":   {2, func(w *world, _ *Partition) { w.lead(id, 2) }, false},
		"records are deleted": {2, func(w *world, p *Partition) {
			if err := p.Log().AdvanceStart(1); err != nil {
				w.t.Fatal(err)
			}
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, nil)
			w.apply(topicRecord("t", id), partitionRecord(id, 0, 1, 2))
			p := w.b.Topic("t").Partition(0)
			w.write(p)
			w.write(p)
			r := Read{Offset: 2, MaxBytes: 1000, Replica: 2, Broker: -1, Epoch: model.NoEpoch, LastEpoch: model.NoEpoch}
			p.Read(r) // the follower has both
			r.Offset, r.Again = c.from, true
			saw := p.Read(r)
			saw.Chunk.Close()
			c.happen(w, p)
			if got := p.Still(&r, &saw); got != c.still {
				t.Fatalf("still: %v, want %v", got, c.still)
			}
		})
	}
}
