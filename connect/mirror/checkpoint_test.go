package mirror

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/wait"
)

// memHost connects both sides of a flow to one cluster in memory.
type memHost struct {
	connect.Host
	options []kgo.Opt
}

func (h memHost) KafkaOptions(map[string]string) ([]kgo.Opt, error) { return h.options, nil }

func TestAnOfflineCoordinatorStopsOnlyItsGroups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := memcluster.Start(t, 3, memcluster.Props{
			"offsets.topic.num.partitions": "3", "offsets.topic.replication.factor": "1",
		})
		c.CreateTopic("orders", 1, nil)
		at := func(offset int64) (offsets kadm.Offsets) {
			offsets.AddOffset("orders", 0, offset, -1)
			return offsets
		}
		groups := []string{"a", "b", "c"} // one in each partition
		for _, group := range groups {
			wait.For(t, "the commit", func() error { return c.Admin().CommitAllOffsets(t.Context(), group, at(0)) })
		}
		offline := c.Leader(model.OffsetsTopic, model.CoordinatorPartition("a", 3))
		c.Stop(offline)
		time.Sleep(time.Minute)

		side := &cluster{addr: c.Running().BrokerAddr()}
		env := connecttest.Env(t, checkpointProperties(), (&rig{a: side, b: side}).config("Checkpoint"))
		env.Host = memHost{Host: env.Host, options: c.Client().Opts()}
		must(checkpointTasks(t.Context(), env, 1))(t)

		task := &checkpointTask{
			flow:      newFlow(env),
			wanted:    func(string) bool { return false },
			groups:    []string{"a"},
			syncsRead: position{next: -1},
			emitted:   map[checkpointKey]*checkpoint{{group: "a"}: {}},
			current:   map[string]kadm.Offsets{"a": at(7), "b": at(7)},
		}
		defer task.close()
		must(0, task.refresh(t.Context()))(t)
		if !slices.Equal(task.groups, groups) || len(task.emitted) != 1 || task.warnings["groups"] == nil {
			t.Errorf("groups %v, checkpoints %v, warnings %v", task.groups, task.emitted, task.warnings)
		}
		must(0, task.syncGroups(t.Context()))(t)
		admin := kadm.NewClient(c.Client(kgo.SeedBrokers(side.addr))) // the stopped node must not be a seed
		if got := must(admin.FetchOffsets(t.Context(), "b"))(t)["orders"][0].At; got != 7 {
			t.Errorf("the available group is at offset %d", got)
		}

		c.Start(offline)
		time.Sleep(time.Minute)
		must(0, task.translate(t.Context()))(t)
		if warnings := task.warnings["groups"]; warnings != nil {
			t.Errorf("after the outage: %v", warnings)
		}
	})
}
