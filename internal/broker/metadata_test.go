package broker

import (
	"errors"
	"slices"
	"testing"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
)

func TestAReplicaTakesItsRoleFromTheImage(t *testing.T) {
	reassign := func(c *record.PartitionChangeRecord) {
		c.Leader = 2
		c.Replicas = []int32{2}
		c.ISR = []int32{2}
		c.Directories = make([]model.UUID, 1)
	}
	for name, c := range map[string]struct {
		happen func(*replicaRig)
		epoch  model.Epoch
		err    error // of a request to the leader
		hosted bool
	}{
		"follower":    {func(*replicaRig) {}, 0, ErrNotLeader, true},
		"elected":     {func(r *replicaRig) { r.lead(r.id, 1) }, 1, nil, true},
		"no leader":   {func(r *replicaRig) { r.lead(r.id, -1) }, 1, ErrNotLeader, true},
		"smaller ISR": {func(r *replicaRig) { r.setISR(2) }, 0, ErrNotLeader, true},
		"reassigned":  {func(r *replicaRig) { r.change(reassign) }, 0, ErrNotLeader, false},
		"deleted": {
			func(r *replicaRig) { r.apply(&record.RemoveTopicRecord{TopicID: r.id}) }, 0, ErrTopicDeleted, false,
		},
	} {
		t.Run(name, func(t *testing.T) {
			withReplica(t, []int32{2, 1}, func(t *testing.T, r *replicaRig) {
				c.happen(r)
				if role, err := r.p.Lead(model.NoEpoch); role.Epoch != c.epoch || !errors.Is(err, c.err) {
					t.Errorf("got the epoch %d and the error %v, want %d and %v", role.Epoch, err, c.epoch, c.err)
				}
				hosted := r.b.partition(r.p.Name()) != nil
				onDisk := len(r.b.cfg.LogDirs[0].Partitions()) > 0
				if hosted != c.hosted || onDisk != c.hosted {
					t.Errorf("hosted: %v, on disk: %v, want %v", hosted, onDisk, c.hosted)
				}
			})
		})
	}
}

func TestARestartedBrokerServesTheLogsOfItsImage(t *testing.T) {
	for name, c := range map[string]struct {
		meanwhile []record.Metadata // committed while the broker is down
		want      []model.Offset
	}{
		"same topic": {nil, []model.Offset{0, 1}},
		"recreated topic": {[]record.Metadata{
			&record.RemoveTopicRecord{TopicID: model.UUID{9}},
			topicRecord("t", model.UUID{10}),
			partitionRecord(model.UUID{10}, 0, 1),
		}, []model.Offset{0}},
	} {
		t.Run(name, func(t *testing.T) {
			withReplica(t, []int32{1}, func(t *testing.T, r *replicaRig) {
				r.write(r.p)
				err := r.b.Close()
				if err == nil && c.meanwhile != nil {
					r.img, _, err = r.img.Apply(r.img.Offset()+1, 1, c.meanwhile)
				}
				if err != nil {
					t.Fatal(err)
				}
				r.start(r.b.cfg.Settings, nil)
				r.p = r.b.Topic("t").Partition(0)
				r.wantResult(r.produce(AcksAll, plainBatch()), nil)
				if s, got := r.fetch(consumerRead(0)); !slices.Equal(got, c.want) {
					t.Errorf("got the offsets %v and the error %v, want %v", got, s.Err, c.want)
				}
			})
		})
	}
}
