package mirror

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/ottlatest"
)

// The source cluster has three brokers. Node 3 is also the controller, and the topics are on the others.
func TestLeaderChangesAndTruncation(t *testing.T) {
	testbed.Require(t)
	t.Parallel()
	controller := testbed.FreeAddr(t)
	dir := t.TempDir()
	start := func(id int) *ottlatest.Cluster {
		roles := "broker"
		listeners := "PLAINTEXT://127.0.0.1:0"
		if id == 3 {
			roles = "broker,controller"
			listeners = listeners + ",CONTROLLER://" + controller
		}
		return ottlatest.NewCluster(
			t,
			ottlatest.Dir(fmt.Sprint(dir, "/", id)),
			ottlatest.Property("node.id", fmt.Sprint(id)),
			ottlatest.Property("process.roles", roles),
			ottlatest.Property("listeners", listeners),
			ottlatest.Property("controller.listener.names", "CONTROLLER"),
			ottlatest.Property("controller.quorum.voters", "3@"+controller),
			ottlatest.Property("broker.session.timeout.ms", "60000"),
		)
	}
	a := &cluster{t: t, addr: start(3).Bootstrap()[0]}
	one := start(1)
	two := start(2)
	a.client = a.open()
	a.Client = kadm.NewClient(a.client)
	req := kmsg.NewPtrCreateTopicsRequest()
	for _, topic := range []string{"t", "mm2-offset-syncs.b.internal"} {
		req.Topics = append(req.Topics, kmsg.CreateTopicsRequestTopic{
			Topic: topic, NumPartitions: -1, ReplicationFactor: -1,
			ReplicaAssignment: []kmsg.CreateTopicsRequestTopicReplicaAssignment{{Replicas: []int32{1, 2}}},
			Configs: []kmsg.CreateTopicsRequestTopicConfig{
				{Name: "unclean.leader.election.enable", Value: new("true")},
				{Name: "min.insync.replicas", Value: new("1")},
			},
		})
	}
	for _, created := range must(req.RequestWith(t.Context(), a.client))(t).Topics {
		must(0, responseError(created.ErrorCode, created.ErrorMessage))(t)
	}
	awaitLeader := func(id int) {
		t.Helper()
		await(t, fmt.Sprint("leader ", id), func() string {
			topics, err := kadm.NewClient(a.open()).ListTopics(t.Context(), "t")
			return fmt.Sprint("leader ", topics["t"].Partitions[0].Leader, " ", err)
		})
	}
	d := &direct{a: a, b: newCluster(t)}
	awaitLeader(1)
	a.produce(numbered("t", 0, "v", 0, 2)...)
	d.start(nil)
	d.expect("v0", "v1")

	one.Close()
	awaitLeader(2)
	a.produce(numbered("t", 0, "v", 2, 5)...)
	d.expect("v2", "v3", "v4")
	d.awaitProgress("offset_resets:0")
	offsets := d.Stop()

	// A partition without a leader must not restart the checkpoint task, which would lose its offset syncs.
	two.Close()
	awaitLeader(-1)
	env := connecttest.Env(t, checkpointProperties(),
		(&rig{a: a, b: d.b}).config("Checkpoint", taskIndex+"=0", taskCount+"=1"))
	checkpoints := connecttest.StartSource(t, Plugins().Connectors[1], env, nil)
	await(t, "cannot read topic mm2-offset-syncs.b.internal", func() string {
		return fmt.Sprint(env.Host.(*connecttest.Host).Progress())
	})
	checkpoints.Stop()

	// Node 1 has only two records. Its log first ends before the stored offset, and then after it.
	d.start(offsets)
	d.awaitProgress("is unavailable")
	start(1)
	awaitLeader(1)
	a.produce(numbered("t", 0, "new", 0, 1)...)
	d.expect("new0")
	d.awaitProgress("lost offsets 2 to 4")
	d.Stop()
	a.produce(numbered("t", 0, "new", 1, 6)...)
	d.start(offsets)
	d.expect("new0", "new1")
	d.awaitProgress("lost offsets 2 to 4")

	offsets = d.Stop()
	d.start(offsets)
	d.expect("new2")
	d.awaitProgress("offset_resets:0")
}
