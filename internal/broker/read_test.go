package broker

import (
	"testing"

	"ottla.dev/ottla/internal/kafka/model"
)

// A parked fetch does not reread a partition that is unchanged.
func TestAPartitionIsUnchangedUntilAReadWouldDiffer(t *testing.T) {
	id := model.UUID{9}
	for name, c := range map[string]struct {
		from   model.Offset
		happen func(*fixture, *Partition)
		still  bool
	}{
		"nothing happens":       {2, func(*fixture, *Partition) {}, true},
		"there is more to read": {1, func(*fixture, *Partition) {}, false},
		"a record comes":        {2, (*fixture).write, false},
		"the leadership goes":   {2, func(w *fixture, _ *Partition) { w.lead(id, 2) }, false},
		"records are deleted": {2, func(w *fixture, p *Partition) {
			if err := p.Log().AdvanceStart(1); err != nil {
				w.t.Fatal(err)
			}
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			w := newFixture(t, nil)
			w.apply(topicRecord("t", id), partitionRecord(id, 0, 1, 2))
			p := w.b.Topic("t").Partition(0)
			w.write(p)
			w.write(p)
			r := Read{Offset: 2, MaxBytes: 1000, Replica: 2, Broker: -1, Epoch: model.NoEpoch, LastEpoch: model.NoEpoch}
			p.Read(r) // the follower has both records
			r.Offset = c.from
			r.Again = true
			saw := p.Read(r)
			saw.Chunk.Close()
			c.happen(w, p)
			if got := p.Unchanged(&r, &saw); got != c.still {
				t.Fatalf("still: %v, want %v", got, c.still)
			}
		})
	}
}
