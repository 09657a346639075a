package checkpoint_test

import (
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/standby/checkpoint"
	"ottla.dev/ottla/internal/test/bubble"
	"ottla.dev/ottla/internal/test/memcluster"
)

type groups = map[string]checkpoint.Group

func at(topic checkpoint.Topic, offset model.Offset) checkpoint.Group {
	return checkpoint.Group{Offsets: offsets{partition(topic, 0): {Offset: offset}}}
}

// covering returns a checkpoint of the topics.
func covering(g groups, all ...checkpoint.Topic) *checkpoint.Checkpoint {
	c := &checkpoint.Checkpoint{Partitions: map[model.TopicIDPartition]checkpoint.Partition{}, Groups: g}
	for _, t := range all {
		for index := range t.Partitions {
			c.Partitions[partition(t, index)] = ends(0, 100, 100)
		}
	}
	return c
}

func (r *rig) applier() *checkpoint.Applier {
	return checkpoint.NewApplier(r.client, r.store().Ledger("dr"))
}

func (r *rig) apply(a *checkpoint.Applier, g groups, all ...checkpoint.Topic) []standbyop.GroupStatus {
	r.t.Helper()
	statuses, err := a.Apply(r.Context(), covering(g, all...), all)
	r.must(err)
	return statuses
}

// checkOffsets compares the offsets of a group with words such as orders-0=3.
func (r *rig) checkOffsets(group, want string) {
	r.t.Helper()
	fetched, err := r.admin.FetchOffsets(r.Context(), group)
	r.must(err)
	var words []string
	for _, o := range fetched.Sorted() {
		words = append(words, fmt.Sprintf("%s-%d=%d", o.Topic, o.Partition, o.At))
	}
	if got := strings.Join(words, " "); got != want {
		r.t.Errorf("group %s has %q, want %q", group, got, want)
	}
}

func TestOffsetsAreCommittedWithoutALeaderEpochAndOnlyForMirrors(t *testing.T) {
	inCluster(t, 1, nil, func(t *testing.T, r *rig) {
		mirror := r.topic("mirror", 300, nil)
		promoted := r.topic("promoted", 1, nil)
		g := at(promoted, 1)
		metadata := strings.Repeat("m", 4000) // together more than a batch can hold
		for index := range mirror.Partitions {
			g.Offsets[partition(mirror, index)] = checkpoint.Offset{Offset: 7, Metadata: metadata}
		}
		statuses, err := r.applier().Apply(r.Context(), covering(groups{"app": g}, mirror, promoted), topics(mirror))
		if want := []standbyop.GroupStatus{{Name: "app", Partitions: 300}}; !reflect.DeepEqual(statuses, want) {
			t.Fatalf("got %+v, %v", statuses, err)
		}
		fetched, err := r.admin.FetchOffsets(r.Context(), "app")
		r.must(err)
		want := kadm.Offset{Topic: "mirror", Partition: 299, At: 7, LeaderEpoch: -1, Metadata: metadata}
		got := fetched["mirror"][299].Offset
		got.TopicID = want.TopicID
		if got != want || len(fetched.Sorted()) != 300 {
			t.Errorf("got %d offsets, the last of them %+v", len(fetched.Sorted()), got)
		}
	})
}

func TestResetsAndDeletionsAreCopiedButLocalOffsetsStay(t *testing.T) {
	inCluster(t, 1, nil, func(t *testing.T, r *rig) {
		orders := r.topic("orders", 2, nil)
		gone := r.topic("gone", 1, nil)
		r.commit("local", orders, 0, 9, "")
		r.commit("deleted", orders, 1, 9, "")
		a := r.applier()
		first := groups{
			"reset": at(orders, 5), "deleted": at(orders, 5), "taken": at(orders, 5), "later": at(orders, 5),
			"stopped": at(gone, 5),
		}
		r.apply(a, first, orders, gone)
		r.commit("taken", orders, 0, 8, "")
		// The source has deleted the topic "gone", so the checkpoint has nothing about it.
		second := covering(groups{"reset": at(orders, 2), "later": at(orders, 5)}, orders)
		_, err := a.Apply(r.Context(), second, topics(orders, gone))
		r.must(err)
		r.checkOffsets("reset", "orders-0=2")
		r.checkOffsets("deleted", "orders-1=9")
		r.checkOffsets("taken", "orders-0=8")
		r.checkOffsets("stopped", "gone-0=5")

		r.apply(r.applier(), nil, orders) // another coordinator
		r.checkOffsets("later", "")
		r.checkOffsets("taken", "orders-0=8")
		r.checkOffsets("local", "orders-0=9")
	})
}

func TestAGroupWithLocalMembersIsSkippedAndReported(t *testing.T) {
	inCluster(t, 1, nil, func(t *testing.T, r *rig) {
		orders := r.topic("orders", 1, nil)
		a := r.applier()
		r.apply(a, groups{"busy": at(orders, 0)}, orders)
		member := r.join("busy", orders)
		next := groups{"busy": at(orders, 5), "idle": at(orders, 5)}
		statuses := r.apply(a, next, orders)
		if !strings.Contains(statuses[0].Problem, "has members") || statuses[1].Problem != "" {
			t.Errorf("got %+v", statuses)
		}
		r.checkOffsets("busy", "orders-0=0")
		r.checkOffsets("idle", "orders-0=5")
		member.Close()
		r.apply(a, next, orders)
		r.checkOffsets("busy", "orders-0=5")
	})
}

func TestRejectedOffsetsStopOnlyTheirGroup(t *testing.T) {
	inCluster(t, 1, memcluster.Props{"offset.metadata.max.bytes": "1"}, func(t *testing.T, r *rig) {
		orders := r.topic("orders", 1, nil)
		long := checkpoint.Group{Offsets: offsets{partition(orders, 0): {Offset: 1, Metadata: "long"}}}
		statuses := r.apply(r.applier(), groups{"long": long, "short": at(orders, 5)}, orders)
		if !strings.Contains(statuses[0].Problem, "OFFSET_METADATA_TOO_LARGE") {
			t.Errorf("got %+v", statuses)
		}
		r.checkOffsets("short", "orders-0=5")
	})
}

func TestCopiedOffsetsOfIdleGroupsDoNotExpire(t *testing.T) {
	props := memcluster.Props{"offsets.retention.minutes": "70", "offsets.retention.check.interval.ms": "60000"}
	inCluster(t, 1, props, func(t *testing.T, r *rig) {
		orders := r.topic("orders", 1, nil)
		r.commit("local", orders, 0, 5, "")
		a := r.applier()
		r.apply(a, groups{"idle": at(orders, 5)}, orders)
		commits := func() (n int64) {
			listed, err := r.admin.ListEndOffsets(r.Context(), model.OffsetsTopic)
			r.must(err)
			listed.Each(func(end kadm.ListedOffset) { n += end.Offset })
			return n
		}
		before := commits()
		r.apply(a, groups{"idle": at(orders, 5)}, orders)
		if commits() != before {
			t.Error("an unchanged offset was committed again at once")
		}
		bubble.Elapse(61 * time.Minute)
		r.apply(a, groups{"idle": at(orders, 5)}, orders)
		bubble.Elapse(11 * time.Minute)
		r.checkOffsets("local", "")
		r.checkOffsets("idle", "orders-0=5")
	})
}

func TestTheStartOffsetsOfShareGroupsAreCopied(t *testing.T) {
	inCluster(t, 1, nil, func(t *testing.T, r *rig) {
		orders := r.topic("orders", 1, nil)
		r.produce(r.client, orders, 0, 3)
		a := r.applier()
		reader := r.reader()
		shared := func(offset model.Offset) groups {
			return groups{"workers": {Share: true, Offsets: at(orders, offset).Offsets}}
		}
		for _, want := range []groups{shared(2), shared(1), {}} {
			statuses := r.apply(a, want, orders)
			c, err := reader.ReadWithoutCut(r.Context(), topics(orders), allGroups, nil)
			r.must(err)
			if !reflect.DeepEqual(c.Groups, want) {
				t.Errorf("got %+v and %+v, want %+v", c.Groups, statuses, want)
			}
		}
	})
}
