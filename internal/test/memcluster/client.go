package memcluster

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/wire"
	"ottla.dev/ottla/internal/test/wait"
)

// ClientHost is the host from which the clients connect.
const ClientHost = "10.0.0.1"

// metadataMinAge lets a client find a new leader soon.
const metadataMinAge = 100 * time.Millisecond

// Context returns a context that ends after five minutes, or with the test.
func (c *Cluster) Context() context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	c.T.Cleanup(cancel)
	return ctx
}

// Client returns a client of all brokers that is closed with the test.
func (c *Cluster) Client(opts ...kgo.Opt) *kgo.Client {
	c.T.Helper()
	var seeds []string
	for _, n := range c.Nodes {
		if n.IsBroker() {
			seeds = append(seeds, n.BrokerAddr())
		}
	}
	base := []kgo.Opt{
		kgo.SeedBrokers(seeds...),
		kgo.Dialer(Paced(c.Net.Dialer(ClientHost))),
		kgo.MetadataMinAge(metadataMinAge),
		kgo.DisableClientMetrics(),
	}
	client, err := kgo.NewClient(append(base, opts...)...)
	if err != nil {
		c.T.Fatal(err)
	}
	c.T.Cleanup(client.Close)
	return client
}

// Admin returns an admin client that is closed with the test.
func (c *Cluster) Admin() *kadm.Client { return kadm.NewClient(c.Client()) }

// Dial returns one connection, for requests that a test builds itself. It is closed with the test.
func (c *Cluster) Dial(addr string) *wire.Client {
	c.T.Helper()
	conn, err := wire.Dial(context.Background(), c.Net.Dialer(ClientHost), addr, wire.ClientConfig{ClientID: "test"})
	if err != nil {
		c.T.Fatal(err)
	}
	c.T.Cleanup(func() { _ = conn.Close() })
	return conn
}

// CreateTopic creates a topic with the default replication factor, and waits until all running nodes
// know it.
func (c *Cluster) CreateTopic(name string, partitions int32, configs Props) {
	c.T.Helper()
	values := make(map[string]*string)
	for key, value := range configs {
		values[key] = &value
	}
	admin := c.Admin()
	defer admin.Close()
	created, err := admin.CreateTopic(c.Context(), partitions, -1, values, name)
	if err != nil {
		c.T.Fatalf("creating %s: %v: %s", name, err, created.ErrMessage)
	}
	for _, n := range c.Nodes {
		wait.Until(c.T, "the metadata of "+name, func() bool {
			if n.Node == nil {
				return true
			}
			// A node that is behind can still know a deleted topic of the same name.
			topic, known := n.Image().Topic(name)
			return known && [16]byte(topic.ID) == created.ID
		})
	}
}

// Leader waits until a running node names a running leader of a partition, and the leader's own metadata
// agrees. It returns that leader.
func (c *Cluster) Leader(topic string, partition int32) (leader *Node) {
	c.T.Helper()
	wait.Until(c.T, "a leader of "+topic, func() bool {
		for _, n := range c.Nodes {
			if n.Node == nil {
				continue
			}
			leader = c.Node(int32(n.LeaderOf(topic, partition)))
			running := leader != nil && leader.Node != nil
			if running && leader.LeaderOf(topic, partition) == model.NodeID(leader.ID) {
				return true
			}
		}
		return false
	})
	return leader
}
