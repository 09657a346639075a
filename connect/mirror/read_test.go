package mirror

import (
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/ottlatest"
)

func TestLostOffsetSyncsAreForgotten(t *testing.T) {
	testbed.Require(t)
	t.Parallel()
	const topic = "mm2-offset-syncs.b.internal"
	nodes := ottlatest.NewCluster(t, ottlatest.Nodes(testbed.UncleanNodes))
	addr := nodes.Bootstrap()[0]
	unclean := testbed.CreateUncleanTopic(t, nodes, testbed.Client(t, addr), topic, "compact")
	r := &rig{a: &cluster{addr: addr}, b: &cluster{addr: addr}}
	task := &checkpointTask{
		flow:      newFlow(connecttest.Env(t, checkpointProperties(), r.config("Checkpoint"))),
		wanted:    func(string) bool { return true },
		syncs:     map[topicPartition]history{},
		syncsRead: position{next: -1},
	}
	defer task.close()
	write := func(name string) {
		key := appendPartition(nil, topicPartition{Topic: name})
		value := offsetSync{1, 1}.appendTo(nil)
		testbed.Produce(t, addr, &kgo.Record{Topic: topic, Key: key, Value: value})
	}
	expect := func(want string) {
		t.Helper()
		await(t, want, func() string {
			_, _ = task.readSyncs(t.Context()) // it may fail while the leader changes
			var names []string
			for tp := range task.syncs {
				names = append(names, tp.Topic)
			}
			slices.Sort(names)
			return strings.Join(names, " ")
		})
	}
	write("kept")
	unclean.StopFollower()
	write("lost")
	expect("kept lost")
	unclean.ElectFollower()
	write("new1")
	write("new2")
	expect("kept new1 new2")
	testbed.Recreate(t, addr, topic, "compact")
	write("other")
	expect("other")
}
