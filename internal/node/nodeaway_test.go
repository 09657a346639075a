package node_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/test/memcluster"
)

func TestATopicGetsReplicasInAStoppedZone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := memcluster.New(t, 3, memcluster.Props{"default.replication.factor": "3"})
		alone := c.Add(4, memcluster.Broker)
		for i, zone := range []string{"a", "b", "a", "c"} {
			c.Nodes[i].Props["broker.rack"] = zone
		}
		c.Start(c.Nodes...)
		c.CreateTopic("orders", 6, nil) // only a broker that leads a partition enters controlled shutdown
		c.Stop(alone)

		c.CreateTopic("payments", 6, nil)
		topic, _ := c.Running().Image().Topic("payments")
		for i, p := range topic.Partitions() {
			if !slices.Contains(p.Replicas, 2) || !slices.Contains(p.Replicas, 4) || slices.Contains(p.ISR, 4) {
				t.Errorf("partition %d has the replicas %v and the ISR %v", i, p.Replicas, p.ISR)
			}
		}
	})
}

func TestADedicatedControllerAppliesItsDynamicConfig(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := memcluster.New(t, 0, nil)
		n := c.Add(3, memcluster.Controller)
		c.Props["controller.quorum.voters"] = c.Voters()
		c.Start(n)

		resp, err := c.Dial(n.ControllerAddr()).Do(c.Context(), &kmsg.IncrementalAlterConfigsRequest{
			Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
				ResourceType: kmsg.ConfigResourceTypeBroker,
				ResourceName: "3",
				Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{
					{Name: "max.connections.per.ip", Value: new("1")},
				},
			}},
		})
		if err != nil {
			t.Fatal(err)
		}
		if code := resp.(*kmsg.IncrementalAlterConfigsResponse).Resources[0].ErrorCode; code != 0 {
			t.Fatalf("error code %d", code)
		}
		time.Sleep(time.Second)
		if _, err := c.Dial(n.ControllerAddr()).Do(c.Context(), kmsg.NewPtrApiVersionsRequest()); err == nil {
			t.Error("the controller serves a second connection of the same host")
		}
	})
}
