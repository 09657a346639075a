package node_test

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/wait"
)

// As in Apache Kafka, a broker without the controller role auto-creates topics with the defaults
// from its own properties, which the controller may not have.
func TestAutoCreatedTopicsHaveTheBrokersDefaults(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, nil)
	m := c.Add(2, memcluster.Broker)
	m.Props = map[string]string{"num.partitions": "3", "default.replication.factor": "2"}
	c.Start(m)
	cl := clientOf(m)
	defer cl.c.Close()
	name := "t"
	req := kmsg.NewPtrMetadataRequest()
	rt := kmsg.NewMetadataRequestTopic()
	rt.Topic = &name
	req.Topics = append(req.Topics, rt)
	req.AllowAutoTopicCreation = true
	wait.Until(c.T, "the topic", func() bool {
		got := do[*kmsg.MetadataResponse](cl, req, 12).Topics[0]
		if got.ErrorCode != 0 {
			return false
		}
		if len(got.Partitions) != 3 || len(got.Partitions[0].Replicas) != 2 {
			t.Fatalf("%d partitions with %d replicas, want 3 with 2",
				len(got.Partitions), len(got.Partitions[0].Replicas))
		}
		return true
	})
}
