package checkpoint_test

import (
	"context"
	"errors"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kversion"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/standby/checkpoint"
	"ottla.dev/ottla/internal/test/bubble"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/wait"
)

type offsets = map[model.TopicIDPartition]checkpoint.Offset

type readFunc func(
	*checkpoint.Reader, context.Context, []checkpoint.Topic, func(string) bool, func(string),
) (*checkpoint.Checkpoint, error)

// bothKinds runs a test for instants and for the other kind of checkpoint.
func bothKinds(t *testing.T, nodes int, test func(t *testing.T, r *rig, read readFunc, instant bool)) {
	t.Helper()
	t.Run("instant", func(t *testing.T) {
		inCluster(t, nodes, nil, func(t *testing.T, r *rig) { test(t, r, (*checkpoint.Reader).Read, true) })
	})
	t.Run("ordered", func(t *testing.T) {
		inCluster(t, nodes, nil, func(t *testing.T, r *rig) { test(t, r, (*checkpoint.Reader).ReadWithoutCut, false) })
	})
}

func ends(start, stable, end model.Offset) checkpoint.Partition {
	return checkpoint.Partition{
		Start: start, Stable: stable, End: end, Keep: model.NoOffset, Position: fetch.At(int64(end)),
	}
}

func TestACheckpointHasTheSelectedTopicsAndGroups(t *testing.T) {
	bothKinds(t, 3, func(t *testing.T, r *rig, read readFunc, instant bool) {
		orders := r.topic("orders", 2, nil)
		other := r.topic("other", 1, nil)
		r.produce(r.client, orders, 0, 5)
		r.produce(r.client, orders, 1, 2)
		_, err := r.admin.DeleteRecords(r.Context(), kadm.Offsets{"orders": {0: {Topic: "orders", At: 1}}})
		r.must(err)
		r.commit("billing", orders, 0, 3, "its metadata")
		r.commit("billing", other, 0, 0, "")
		r.commit("elsewhere", other, 0, 0, "")
		r.commit("excluded", orders, 0, 1, "")
		r.commit("deleted", orders, 0, 1, "")
		r.setShareOffset("workers", orders, 2)
		reader := r.reader()
		selected := func(group string) bool { return group != "excluded" }
		before, err := read(reader, r.Context(), topics(orders), selected, nil)
		r.must(err)
		_, err = r.admin.DeleteGroup(r.Context(), "deleted")
		r.must(err)

		c, err := read(reader, r.Context(), topics(orders), selected, nil)
		r.must(err)
		wantPartitions := map[model.TopicIDPartition]checkpoint.Partition{
			partition(orders, 0): ends(1, 5, 5), partition(orders, 1): ends(0, 2, 2),
		}
		wantGroups := map[string]checkpoint.Group{
			"billing": {Offsets: offsets{partition(orders, 0): {Offset: 3, Metadata: "its metadata"}}},
			"workers": {Share: true, Offsets: offsets{partition(orders, 0): {Offset: 2}}},
		}
		if c.Instant != instant || !reflect.DeepEqual(c.Partitions, wantPartitions) ||
			!reflect.DeepEqual(c.Groups, wantGroups) {
			t.Errorf("got %+v, want %+v and %+v", c, wantPartitions, wantGroups)
		}
		if c.Equal(before, nil) || before.Equal(c, nil) || !c.Equal(before, []model.UUID{other.ID}) {
			t.Error("a deleted group must be a difference, but only in its topics")
		}
		got := before.GroupsOf([]model.UUID{orders.ID})
		if !slices.Equal(got, []string{"billing", "deleted", "workers"}) {
			t.Errorf("the groups are %v", got)
		}
	})
}

func TestGroupOffsetsAreNeverAheadOfTheRecords(t *testing.T) {
	bothKinds(t, 1, func(t *testing.T, r *rig, read readFunc, _ bool) {
		orders := r.topic("orders", 1, nil)
		r.produce(r.client, orders, 0, 2)
		r.commit("billing", orders, 0, 1000, "")
		c, err := read(r.reader(), r.Context(), topics(orders), allGroups, nil)
		r.must(err)
		if got := c.Groups["billing"].Offsets[partition(orders, 0)].Offset; got != 2 {
			t.Errorf("the offset is %d, want the end, 2", got)
		}
	})
}

func TestARecreatedTopicIsNotMixedWithTheOldOne(t *testing.T) {
	bothKinds(t, 1, func(t *testing.T, r *rig, read readFunc, _ bool) {
		orders := r.topic("orders", 1, nil)
		reader := r.reader()
		check := func(what string, topic checkpoint.Topic, want error) {
			t.Helper()
			if _, err := read(reader, r.Context(), topics(topic), allGroups, nil); !errors.Is(err, want) {
				t.Errorf("%s: got %v, want %v", what, err, want)
			}
		}
		check("unchanged", orders, nil)
		_, err := r.admin.DeleteTopic(r.Context(), orders.Name)
		r.must(err)
		again := r.topic("orders", 1, nil)
		check("recreated", orders, checkpoint.ErrTopicChanged)
		orders.OwnID = true
		check("with its own ID", orders, nil)
		check("the new topic", again, nil)
		_, err = r.admin.CreatePartitions(r.Context(), 1, again.Name)
		r.must(err)
		check("with another partition", again, checkpoint.ErrTopicChanged)
		check("missing", checkpoint.Topic{Name: "missing", Partitions: 1}, checkpoint.ErrTopicChanged)
	})
}

func TestACheckpointWaitsForAnOpenTransactionAndNamesIt(t *testing.T) {
	inCluster(t, 1, nil, func(t *testing.T, r *rig) {
		output := r.topic("output", 2, nil)
		r.produce(r.client, output, 1, 1)
		producer := r.begin("transfer")
		r.produce(producer, output, 1, 2)
		named := false
		c, err := r.reader().ReadWithoutCut(r.Context(), topics(output), allGroups, func(reason string) {
			if !named && reason == "a transaction of transactional ID transfer is open in output-1 from offset 1" {
				named = true
				r.must(producer.EndTransaction(r.Context(), kgo.TryCommit))
			}
		})
		r.must(err)
		if got := c.Partitions[partition(output, 1)]; !named || !reflect.DeepEqual(got, ends(0, 4, 4)) {
			t.Errorf("named: %v; got %+v, want the transaction with its marker", named, got)
		}
	})
}

func TestACheckpointWaitsForStableOffsets(t *testing.T) {
	inCluster(t, 1, nil, func(t *testing.T, r *rig) {
		input := r.topic("input", 1, nil)
		output := r.topic("output", 1, nil)
		r.produce(r.client, input, 0, 3)
		r.commit("app", input, 0, 1, "")
		producer := r.begin("app")
		r.produce(producer, output, 0, 1)
		r.commitIn(producer, "app", "app", input, 3)
		var reasons []string
		c, err := r.reader().ReadWithoutCut(r.Context(), topics(input, output), allGroups, func(reason string) {
			reasons = append(reasons, reason)
			if len(reasons) == 1 {
				r.must(producer.EndTransaction(r.Context(), kgo.TryCommit))
			}
		})
		r.must(err)
		offset := c.Groups["app"].Offsets[partition(input, 0)].Offset
		if offset != 3 || c.Partitions[partition(output, 0)].Stable != 2 || !strings.Contains(reasons[0], "group app") {
			t.Errorf("got %+v after waiting for %q", c, reasons)
		}
	})
}

func TestAnInstantDoesNotWaitForAnOpenTransaction(t *testing.T) {
	inCluster(t, 3, nil, func(t *testing.T, r *rig) {
		input := r.topic("input", 1, nil)
		output := r.topic("output", 1, nil)
		r.produce(r.client, input, 0, 3)
		r.commit("app", input, 0, 1, "")
		producer := r.begin("app")
		r.produce(producer, output, 0, 1)
		r.commitIn(producer, "app", "app", input, 3)
		reader := r.reader()
		read := func() (model.Offset, checkpoint.Partition) {
			c, err := reader.Read(r.Context(), topics(input, output), allGroups, nil)
			r.must(err)
			if !c.Instant {
				t.Fatalf("no instant: %s", c.NotInstant)
			}
			return c.Groups["app"].Offsets[partition(input, 0)].Offset, c.Partitions[partition(output, 0)]
		}
		if offset, p := read(); offset != 1 || !reflect.DeepEqual(p, ends(0, 0, 1)) {
			t.Errorf("while the transaction is open: got offset %d and %+v", offset, p)
		}
		r.must(producer.EndTransaction(r.Context(), kgo.TryCommit))
		if offset, p := read(); offset != 3 || p.Stable != 2 && len(p.Commit) != 1 {
			t.Errorf("after its commit: got offset %d and %+v", offset, p)
		}
	})
}

func TestConnectsOffsetsEndBeforeTheRecordsThatTheyDescribe(t *testing.T) {
	inCluster(t, 1, nil, func(t *testing.T, r *rig) {
		positions := r.topic("positions", 1, memcluster.Props{"cleanup.policy": "compact"})
		rows := r.topic("rows", 1, nil)
		save := func() {
			record := &kgo.Record{Topic: "positions", Key: []byte(`["db",{"table":"t"}]`), Value: []byte(`{"row":1}`)}
			r.must(r.client.ProduceSync(r.Context(), record).FirstErr())
		}
		reader := r.reader()
		_, err := reader.ReadWithoutCut(r.Context(), topics(positions, rows), allGroups, nil) // it shows no role yet
		r.must(err)
		save()
		producer := r.begin("slow")
		r.produce(producer, rows, 0, 1)
		saved := false
		c, err := reader.ReadWithoutCut(r.Context(), topics(positions, rows), allGroups, func(string) {
			if !saved {
				saved = true
				save()
				r.must(producer.EndTransaction(r.Context(), kgo.TryCommit))
			}
		})
		r.must(err)
		p := c.Partitions[partition(positions, 0)]
		if p.Keep != 1 || p.End != 2 || c.Partitions[partition(rows, 0)].Keep != model.NoOffset {
			t.Errorf("got %+v", c.Partitions)
		}
		c, err = reader.Read(r.Context(), topics(positions, rows), allGroups, nil)
		r.must(err)
		if keep := c.Partitions[partition(positions, 0)].Keep; keep != 2 {
			t.Errorf("an instant keeps %d offsets, want 2", keep)
		}
	})
}

func withACLs() memcluster.Props {
	return memcluster.Props{
		"authorizer.class.name": config.StandardAuthorizer, "allow.everyone.if.no.acl.found": "true",
	}
}

// deny removes one right of everybody on a resource.
func (r *rig) deny(op kadm.ACLOperation, resource func(*kadm.ACLBuilder) *kadm.ACLBuilder) {
	r.t.Helper()
	for _, acl := range []*kadm.ACLBuilder{
		kadm.NewACLs().Allow("User:*").Operations(kadm.OpAll), kadm.NewACLs().Deny("User:*").Operations(op),
	} {
		results, err := r.admin.CreateACLs(r.Context(), resource(acl).ResourcePatternType(kadm.ACLPatternLiteral))
		r.must(err)
		r.must(results[0].Err)
	}
	bubble.Elapse(time.Second) // the broker learns of it after the controller
}

func TestWithoutTheRightsForACutTheReasonIsGiven(t *testing.T) {
	for name, revoke := range map[string]func(*rig){
		"Alter": func(r *rig) { r.deny(kadm.OpAlter, (*kadm.ACLBuilder).Clusters) },
		"Read": func(r *rig) {
			r.deny(kadm.OpRead, func(b *kadm.ACLBuilder) *kadm.ACLBuilder { return b.Topics(model.OffsetsTopic) })
		},
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, 1, withACLs(), func(t *testing.T, r *rig) {
				orders := r.topic("orders", 1, nil)
				r.produce(r.client, orders, 0, 1)
				r.commit("a", orders, 0, 1, "")
				r.commit("b", orders, 0, 0, "")
				reader := r.reader(kgo.MaxVersions(kversion.V2_8_0()))
				if reason, err := reader.CanCut(r.Context()); reason != "" || err != nil {
					t.Errorf("with all rights: got %q, %v", reason, err)
				}
				revoke(r)
				reason, err := reader.CanCut(r.Context())
				r.must(err)
				c, err := reader.Read(r.Context(), topics(orders), allGroups, nil)
				r.must(err)
				if c.Instant || c.NotInstant != reason || !strings.Contains(reason, name) || len(c.Groups) != 2 {
					t.Errorf("got %+v, and the reason %q", c, reason)
				}
			})
		})
	}
}

func TestAGroupThatCannotBeReadIsNotTakenForDeleted(t *testing.T) {
	inCluster(t, 1, withACLs(), func(t *testing.T, r *rig) {
		orders := r.topic("orders", 1, nil)
		r.commit("secret", orders, 0, 0, "")
		r.deny(kadm.OpDescribe, func(b *kadm.ACLBuilder) *kadm.ACLBuilder { return b.Groups("secret") })
		c, err := r.reader().ReadWithoutCut(r.Context(), topics(orders), allGroups, nil)
		if !errors.Is(err, kerr.GroupAuthorizationFailed) {
			t.Errorf("got %+v, %v", c, err)
		}
	})
}

func TestReadingContinuesAfterTheLossOfABroker(t *testing.T) {
	bothKinds(t, 3, func(t *testing.T, r *rig, read readFunc, instant bool) {
		orders := r.topic("orders", 3, nil)
		r.produce(r.client, orders, 0, 2)
		r.commit("billing", orders, 0, 1, "")
		reader := r.reader()
		_, err := read(reader, r.Context(), topics(orders), allGroups, nil)
		r.must(err)
		r.Leader("orders", 0).Kill()
		r.commit("billing", orders, 0, 2, "")
		var c *checkpoint.Checkpoint
		wait.For(t, "a checkpoint", func() error {
			c, err = read(reader, r.Context(), topics(orders), allGroups, nil)
			return err
		})
		if c.Instant != instant || c.Groups["billing"].Offsets[partition(orders, 0)].Offset != 2 {
			t.Errorf("got %+v", c)
		}
	})
}

type requestCounter struct{ atomic.Int64 }

func (c *requestCounter) OnBrokerWrite(kgo.BrokerMetadata, int16, int, time.Duration, time.Duration, error) {
	c.Add(1)
}

func TestTheNumberOfRequestsDoesNotGrowWithPartitionsAndGroups(t *testing.T) {
	bothKinds(t, 1, func(t *testing.T, r *rig, read readFunc, _ bool) {
		orders := r.topic("orders", 50, nil)
		for group := range int32(26) {
			r.commit(string('a'+group), orders, group, 0, "")
		}
		var requests requestCounter
		reader := r.reader(kgo.WithHooks(&requests))
		for range 2 {
			requests.Store(0)
			_, err := read(reader, r.Context(), topics(orders), allGroups, nil)
			r.must(err)
		}
		if n := requests.Load(); n > 12 {
			t.Errorf("a read took %d requests", n)
		}
	})
}

func TestActiveGroupsAreThoseWithMembers(t *testing.T) {
	inCluster(t, 1, nil, func(t *testing.T, r *rig) {
		orders := r.topic("orders", 1, nil)
		r.commit("idle", orders, 0, 0, "")
		r.commit("busy", orders, 0, 0, "")
		r.join("busy", orders)
		r.join("other", r.topic("other", 1, nil))
		c, err := r.reader().ReadWithoutCut(r.Context(), topics(orders), allGroups, nil)
		r.must(err)
		if active := c.ActiveGroupsOf(nil); !slices.Equal(active, []string{"busy"}) {
			t.Errorf("got %v", active)
		}
	})
}
