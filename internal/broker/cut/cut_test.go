package cut_test

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/broker/cut"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/wait"
)

// cluster has no object store.
type cluster struct {
	*memcluster.Cluster
	client *kgo.Client
}

func inCluster(t *testing.T, nodes int, test func(*testing.T, cluster)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := memcluster.Start(t, nodes, memcluster.Props{"default.replication.factor": strconv.Itoa(nodes)})
		test(t, cluster{c, c.Client(kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(0))})
	})
}

func (c cluster) check(err error) {
	c.T.Helper()
	if err != nil {
		c.T.Fatal(err)
	}
}

// cut asks broker 1.
func (c cluster) cut(topics ...string) (map[string]standbyop.CutTopic, error) {
	req := standbyop.CutRequest{Topics: topics}
	resp, err := operation.Call[standbyop.CutResponse](c.Context(), c.client.Broker(1), standbyop.Cut, req)
	return resp.Topics, err
}

// step plays a coordinator.
func (c cluster) step(name string, number int, topics ...string) error {
	req := map[string]any{"cut": map[string]int{"number": number}, "topics": topics}
	_, err := operation.Call[struct{}](c.Context(), c.client.Broker(1), name, req)
	return err
}

// write returns how long a write took.
func (c cluster) write(topic string, partition int32) time.Duration {
	began := time.Now()
	r := &kgo.Record{Topic: topic, Partition: partition}
	if err := c.client.ProduceSync(c.Context(), r).FirstErr(); err != nil {
		c.T.Error(err)
	}
	return time.Since(began)
}

func TestTheCutOfAStandbyIsOneInstant(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c cluster) {
		const partitions = 6
		c.CreateTopic("relay", partitions, nil)
		c.write("relay", 0)
		c.Net.SetDelay(func(from, to string) time.Duration { // so the brokers freeze at different times
			if from == "n1" && to == "n3" {
				return 50 * time.Millisecond
			}
			return 0
		})
		ctx, stop := context.WithCancel(c.Context())
		var relay sync.WaitGroup
		relay.Go(func() {
			for i := int32(1); ctx.Err() == nil; i++ {
				if took := c.write("relay", i%partitions); took > 300*time.Millisecond {
					t.Errorf("a write took %v", took)
				}
				time.Sleep(time.Millisecond)
			}
		})
		var p []standbyop.CutPartition
		for round := range 10 {
			time.Sleep(time.Duration(round) * 7 * time.Millisecond)
			topics, err := c.cut("relay")
			c.check(err)
			p = topics["relay"].Partitions
			for i := 1; i < partitions; i++ {
				if p[i].End > p[i-1].End || p[i].End < p[0].End-1 {
					t.Errorf("the topic never had the offsets %v", p)
				}
			}
		}
		stop()
		relay.Wait()
		if p[0].End < 3 {
			t.Errorf("only %d rounds", p[0].End)
		}
	})
}

func TestCutHasTheRequestedTopicsAndThoseOfTheCoordinators(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, c cluster) {
		c.CreateTopic("a", 1, nil)
		c.CreateTopic("other", 1, nil)
		c.write("a", 0)
		open := c.Client(kgo.TransactionalID("t"))
		c.check(open.BeginTransaction())
		c.check(open.ProduceSync(c.Context(), &kgo.Record{Topic: "a"}).FirstErr())
		topics, err := c.cut("a", "a", "missing")
		c.check(err)
		delete(topics, model.OffsetsTopic)
		if names := slices.Sorted(maps.Keys(topics)); !slices.Equal(names, []string{model.TxnTopic, "a"}) {
			t.Errorf("the cut has %v", names)
		}
		if got := topics["a"].Partitions; !slices.Equal(got, []standbyop.CutPartition{{Stable: 1, End: 2}}) {
			t.Errorf("got %+v", got)
		}
	})
}

func TestOverlappingCutsDoNotUndoEachOther(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, c cluster) {
		c.CreateTopic("a", 1, nil)
		c.CreateTopic("other", 1, nil)
		c.write("a", 0)
		c.check(c.step("cut.freeze", 1, "a")) // its coordinator dies
		frozen := time.Now()
		_, err := c.cut("a")
		c.check(err)
		if took := c.write("other", 0); took > cut.Lease/2 {
			t.Errorf("a topic outside the cuts waited for %v", took)
		}
		c.write("a", 0)
		if took := time.Since(frozen); took < cut.Lease*9/10 || took > cut.Lease*11/10 {
			t.Errorf("the freeze lasted %v, want its lease", took)
		}
		if c.step("cut.thaw", 1) == nil {
			t.Error("a thaw after the lease succeeded")
		}
	})
}

func TestNewLeaderVoidsACut(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, c cluster) {
		c.check(c.step("cut.freeze", 1, "a"))
		c.CreateTopic("a", 1, nil)
		if err := c.step("cut.thaw", 1); err == nil || !strings.Contains(err.Error(), "became the leader of a-0") {
			t.Errorf("the thaw: %v", err)
		}
		b := c.Running().Broker()
		topic, _ := b.Image().Topic("a")
		all := func(_ *image.Image, name string) bool { return name == "a" }
		for want, led := range map[string]map[model.TopicIDPartition]model.Epoch{
			"no working leader": nil,
			"changed during":    {{ID: topic.ID}: 7},
		} {
			_, err := cut.Check(c.Context(), b, []cut.Report{{Broker: 1, Led: led}}, all)
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want %q", err, want)
			}
		}
	})
}

func TestCutFailsWhileABrokerIsUnreachable(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c cluster) {
		c.CreateTopic("a", 3, nil)
		succeeds := func() bool {
			_, err := c.cut("a")
			return err == nil
		}
		wait.Until(t, "a cut", succeeds)
		c.Net.Cut("n1", "n3", true)
		if _, err := c.cut("a"); !errors.Is(err, kerr.LeaderNotAvailable) {
			t.Errorf("got %v, want a retriable error", err)
		}
		c.Net.Cut("n1", "n3", false)
		c.Nodes[2].Kill()
		wait.Until(t, "a cut of the new leaders", succeeds)
	})
}
