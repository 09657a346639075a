package worker_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/internal/test/workertest"
	"ottla.dev/ottla/internal/worker"
)

func TestExactlyOnceWithTheWorkersProducersInAnotherCluster(t *testing.T) {
	r := newRig(t)
	other := newCluster(t).Bootstrap()[0]
	cfg := workertest.Config(
		with(r.props, "exactly.once.source.support",
			"enabled", "producer.bootstrap.servers", other, "admin.bootstrap.servers", other),
		r.plugins(),
	)
	for limit := 1; limit <= 2; limit++ {
		r.setLimit(limit)
		if err := worker.Run(t.Context(), cfg, counter("name", "c", "finish", "true"), nil); err != nil {
			t.Fatal(err)
		}
	}
	equal(t, string(testbed.Consume(t, other, "out", 2)[1].Value), "0:1")
}

// awaitMember returns the ID of the only member of the workers' group, once it is not old.
func (r *rig) awaitMember(old string) (id string) {
	wait.For(r.T, "the group has a new member", func() error {
		groups, _ := r.admin.DescribeGroups(r.Context(), "g")
		if g := groups["g"]; g.State != "Stable" || len(g.Members) != 1 || g.Members[0].MemberID == old {
			return fmt.Errorf("%+v", g)
		}
		id = groups["g"].Members[0].MemberID
		return nil
	})
	return id
}

func TestAZombieThatHasJoinedAgainCannotCommit(t *testing.T) {
	r := newRig(t)
	var starts atomic.Int32
	found := make(chan bool, 8)
	rejoined := make(chan struct{})
	w := workertest.Start(
		t,
		with(r.props, "offset.flush.interval.ms", "600000"),
		script(func(ctx context.Context, task connect.SourceTask) error {
			stored, err := task.Offset(ctx, `{}`, new(counted))
			first := starts.Add(1) == 1
			if first {
				task.Advance(connect.Position{Partition: `{}`, Offset: counted{1}})
			}
			found <- stored
			<-ctx.Done()
			if first {
				<-rejoined
			}
			return err
		}),
	)
	w.Put("c", props{"connector.class": "Script"})
	<-found
	old := r.awaitMember("")
	cl, _ := kgo.NewClient(kgo.SeedBrokers(r.bootstrap))
	defer cl.Close()
	leave := kmsg.NewPtrLeaveGroupRequest()
	leave.Group = "g"
	leave.Members = []kmsg.LeaveGroupRequestMember{{MemberID: old}}
	_, err := leave.RequestWith(t.Context(), cl)
	equal(t, err, nil)
	r.awaitMember(old)
	awaitBody(t, w.URL, "/health", `"healthy"`)
	close(rejoined)
	equal(t, <-found, false)
}

type failing struct {
	memory
	down *atomic.Bool
}

func (f failing) Put(ctx context.Context, records []*connect.SinkRecord) error {
	if f.down.Load() {
		return errors.New("the target is down")
	}
	return f.memory.Put(ctx, records)
}

func TestASinkThatStartsAtTheEndSkipsNothingLater(t *testing.T) {
	r := newRig(t)
	r.produce("in", "old")
	r.produce("idle", "old")
	var down atomic.Bool
	down.Store(true)
	w := workertest.Start(t, r.props, connect.Plugins{Connectors: []connect.Connector{{
		Class: "Memory", Sink: func(_ context.Context, _ connect.Env, task connect.SinkTask) (connect.Sink, error) {
			return failing{memory{r, task}, &down}, nil
		},
	}}})
	w.Put("c", sink("topics", "in,idle", "consumer.override.auto.offset.reset", "latest"))
	for _, topic := range []string{"in", "idle"} {
		awaitBody(t, w.URL, "/connectors/c/offsets", `"`+topic+`"},"offset":{"kafka_offset":1}`)
	}
	r.produce("in", "new")
	awaitStatus(w, "c", all(1, "FAILED"))
	r.produce("idle", "new")
	down.Store(false)
	r.awaitReceived("new", "new")
}

func TestAnOpenConfigTransactionDoesNotBlockATakeover(t *testing.T) {
	testbed.Require(t)
	r := newRig(t)
	a := r.start("session.timeout.ms", "3000")
	b := r.start()
	a.Put("c", counter("tasks.max", "2"))
	awaitStatus(a, "c", spread(map[*workertest.Worker]int{a: 1, b: 1}))
	crashed, _ := kgo.NewClient(kgo.SeedBrokers(r.bootstrap), kgo.TransactionalID("crashed"),
		kgo.TransactionTimeout(2*testbed.Timeout))
	defer crashed.Close()
	equal(t, crashed.BeginTransaction(), nil)
	equal(
		t,
		crashed.ProduceSync(t.Context(), &kgo.Record{
			Topic: r.props["config.storage.topic"],
			Key:   []byte("k"),
		}).FirstErr(),
		nil,
	)
	b.Stop()
	r.setLimit(1)
	r.values("out", 2) // one from each task
}

func TestAnOffsetIsNotDeletedWhileTheWorkersTopicKeepsIt(t *testing.T) {
	r := newRigWithACLs(t)
	r.props["exactly.once.source.support"] = "enabled"
	store := func(offset any) string {
		return r.runScript(
			props{"offsets.storage.topic": "own"},
			func(_ context.Context, task connect.SourceTask) error {
				task.Advance(connect.Position{Partition: `{}`, Offset: offset})
				return nil
			},
		).Trace
	}
	equal(t, store(counted{1}), "")
	_, err := r.admin.CreateACLs(t.Context(), kadm.NewACLs().Topics("g-offset").Allow("User:*").AllowHosts("*").
		Operations(kadm.OpRead, kadm.OpDescribe).ResourcePatternType(kadm.ACLPatternLiteral))
	equal(t, err, nil)
	wait.For(t, "the ACLs are in force", func() error {
		acls, _ := r.admin.DescribeACLs(
			t.Context(),
			kadm.NewACLs().
				Topics("g-offset").
				Allow().
				AllowHosts().
				Operations(kadm.OpRead).
				ResourcePatternType(kadm.ACLPatternLiteral),
		)
		if len(acls) == 0 || len(acls[0].Described) == 0 {
			return errors.New("not yet")
		}
		return nil
	})
	equal(t, store(counted{2}), "") // the copy of a value is optional
	contains(t, store(nil), "cannot write to topic g-offset")
}

func TestRunReportsAFailedLastCommit(t *testing.T) {
	for _, kind := range []string{"source", "sink"} {
		t.Run(kind, func(t *testing.T) {
			r := newRig(t)
			r.produce("in", "a")
			var network link
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			plugins := r.plugins().With(script(func(ctx context.Context, task connect.SourceTask) error {
				task.Advance(connect.Position{Partition: `{}`, Offset: counted{1}})
				network.set(false)
				cancel()
				<-ctx.Done()
				return nil
			}))
			cfg := workertest.Config(
				with(r.props, "offset.flush.interval.ms", "600000", "task.shutdown.graceful.timeout.ms", "100"),
				plugins)
			network.option(&cfg)
			config := map[string]props{"source": {"connector.class": "Script"}, "sink": sink()}[kind]
			err := worker.Run(ctx, cfg, with(config, "name", "c"), func(s worker.Status) {
				if len(s.Tasks) > 0 && s.Tasks[0].Details.Records > 0 {
					network.set(false)
					cancel()
				}
			})
			if !strings.Contains(fmt.Sprint(err), "the last commit failed") {
				t.Fatal(err)
			}
		})
	}
}
