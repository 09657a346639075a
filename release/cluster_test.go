//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/test/process"
)

// An engine simulates a container engine. It provides a network bridge with name resolution, and
// containers with what a node uses of the Dockerfile's image: the released binary and /data.
type engine struct {
	bridge    *netns
	binary    string
	hosts     []string          // DNS names of the containers; a name's index determines its IP address
	aliases   map[string]int    // further DNS names → index in hosts
	published map[string]string // address on the host → address of a container
}

// A container is a simulated container: a sandbox attached to the network bridge, with a volume
// that persists across restarts.
type container struct {
	sandbox
	id      int32 // node.id
	ip      string
	args    []string
	grace   time.Duration // grace period between SIGTERM and SIGKILL
	process *process.Process
}

func newEngine(t *testing.T, hosts []string) *engine {
	t.Helper()
	need(t, "ip")
	e := &engine{bridge: newNetns(t), hosts: hosts, published: map[string]string{}}
	e.bridge.ip(t, "link add br0 type bridge", "addr add 10.77.0.1/24 dev br0", "link set br0 up")
	if e.binary = os.Getenv("OTTLA_RELEASE_BINARY"); e.binary == "" {
		e.binary = filepath.Join(unpack(t, releaseFile(t, "*.tar.gz")), "ottla")
	}
	contains(t, "the Dockerfile", readFile(t, "../Dockerfile"), "\nCOPY --from=build /ottla /ottla\n",
		"\nENV OTTLA_CONTAINER=true\n")
	return e
}

func containerIP(index int) string { return fmt.Sprintf("10.77.0.%d", 10+index) }

// create makes the container with the name hosts[index].
func (e *engine) create(t *testing.T, index int) *container {
	t.Helper()
	c := &container{
		sandbox: sandbox{net: newNetns(t), root: t.TempDir(), dir: "/", env: []string{"OTTLA_CONTAINER=true"}},
		ip:      containerIP(index),
	}
	e.bridge.ip(
		t,
		fmt.Sprintf("link add veth%d type veth peer name eth0 netns /proc/%d/fd/%d",
			index, os.Getpid(), c.net.handle.Fd()),
		fmt.Sprintf("link set veth%d master br0 up", index),
	)
	c.net.ip(t, "addr add "+c.ip+"/24 dev eth0", "link set eth0 up")
	hosts := []byte("127.0.0.1 localhost\n")
	for i, name := range e.hosts {
		hosts = fmt.Appendf(hosts, "%s %s\n", containerIP(i), name)
	}
	for name, i := range e.aliases {
		hosts = fmt.Appendf(hosts, "%s %s\n", containerIP(i), name)
	}
	check(t, files{"etc/hosts": hosts}.write(c.root))
	check(t, os.Link(e.binary, filepath.Join(c.root, "ottla")))
	return c
}

func (c *container) run(t *testing.T) {
	t.Helper()
	c.process = c.start(t, append([]string{"/ottla"}, c.args...)...)
}

// client returns a Kafka client that connects either from the host, through published ports, or
// from the containers' network bridge.
func (e *engine) client(t *testing.T, seeds []string, opts ...kgo.Opt) *kgo.Client {
	t.Helper()
	dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
		host, port, _ := net.SplitHostPort(addr)
		if target, ok := e.published[addr]; ok {
			return e.bridge.dial(ctx, network, target)
		} else if i := slices.Index(e.hosts, host); i >= 0 && len(e.published) == 0 {
			return e.bridge.dial(ctx, network, net.JoinHostPort(containerIP(i), port))
		}
		return nil, fmt.Errorf("%s is not reachable for this client", addr)
	}
	client, err := kgo.NewClient(
		append(
			opts,
			kgo.SeedBrokers(seeds...),
			kgo.Dialer(dial),
			kgo.MetadataMinAge(100*time.Millisecond),
			kgo.ProducerBatchCompression(kgo.NoCompression()),
		)...,
	)
	check(t, err)
	t.Cleanup(client.Close)
	return client
}

var errOutOfSync = errors.New("replica out of sync")

// inSync returns an error unless the node with the given ID reports itself in the ISR of every
// partition of the topics.
func inSync(ctx context.Context, client *kgo.Client, id int32, topics ...string) error {
	req := kmsg.NewPtrMetadataRequest()
	for _, topic := range topics {
		req.Topics = append(req.Topics, kmsg.MetadataRequestTopic{Topic: &topic})
	}
	client.ForceMetadataRefresh() // the client forgets a broker while it is stopped
	resp, err := req.RequestWith(ctx, retrying{client.Broker(int(id))})
	if err != nil {
		return err
	}
	for _, topic := range resp.Topics {
		if len(topic.Partitions) == 0 {
			return fmt.Errorf("%s has no partitions", *topic.Topic)
		}
		for _, p := range topic.Partitions {
			if !slices.Contains(p.ISR, id) {
				return fmt.Errorf("%w: node %d is not in the ISR %v of %s-%d",
					errOutOfSync, id, p.ISR, *topic.Topic, p.Partition)
			}
		}
	}
	return nil
}

// retrying retries a request that failed because it was sent on a stale connection to a broker that
// has since restarted.
type retrying struct{ *kgo.Broker }

func (r retrying) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	return r.RetriableRequest(ctx, req)
}

// A rollout is a rolling restart of containers, during which a producer writes with acks=all.
type rollout struct {
	engine *engine
	seeds  []string
	order  []*container
	update func(*container) // called after a container stops and before it starts again; may be nil
	// gate is the readiness check between two restarts. It returns nil once the container that was
	// just restarted is ready enough for the next one to be stopped.
	gate func(restarted, next *container) error
}

// run performs the rolling restart. It throttles replication to keep the first restarted node out
// of sync, and checks that the next restart is held back during that time. At the end, every
// acknowledged record must be consumed exactly once.
func (r rollout) run(t *testing.T) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 3*pollTimeout)
	defer cancel()
	client := r.engine.client(t, r.seeds, kgo.RecordPartitioner(kgo.RoundRobinPartitioner()))
	admin := kadm.NewClient(client)
	throttle := func(op kadm.IncrementalOp) {
		resp, err := admin.AlterBrokerConfigs(ctx, []kadm.AlterConfig{
			{Op: op, Name: "follower.replication.throttled.rate", Value: new("1024")},
		})
		check(t, err)
		check(t, resp[0].Err)
	}
	_, err := admin.CreateTopic(ctx, 6, -1, nil, "events")
	check(t, err)
	_, err = admin.CreateTopic(ctx, 1, -1, map[string]*string{"follower.replication.throttled.replicas": new("*")},
		"backlog")
	check(t, err)
	throttle(kadm.SetConfig)
	finish := produceNumbers(ctx, client, "events")

	for i, c := range r.order {
		next := r.order[(i+1)%len(r.order)]
		stopCleanly(t, c.process, c.grace)
		for n := 0; i == 0 && n < 64; n++ {
			check(t, client.ProduceSync(ctx, &kgo.Record{Topic: "backlog", Value: make([]byte, 512<<10)}).FirstErr())
		}
		if r.update != nil {
			r.update(c)
		}
		c.run(t)
		if i == 0 {
			c.process.Await(t, "the unthrottled topic to be in sync", func() error {
				return inSync(ctx, client, c.id, "events")
			})
			closed := r.gate(c, next)
			if inSync(ctx, client, c.id, "backlog") == nil {
				t.Fatal("the throttle did not keep the replica out of the ISR")
			} else if closed == nil {
				t.Fatalf("node %d may be stopped while node %d is out of sync", next.id, c.id)
			}
			t.Logf("the rollout waits: %v", closed)
			throttle(kadm.DeleteConfig)
		}
		c.process.Await(t, "the rollout to continue", func() error { return r.gate(c, next) })
	}
	acknowledged, err := finish()
	check(t, err)
	consumeNumbers(ctx, t, r.engine.client(t, r.seeds, kgo.ConsumeTopics("events"), kgo.ConsumerGroup("audit")),
		acknowledged)
}

// produceNumbers produces the values 0, 1, 2, … until the returned function, finish, is called.
// finish returns the number of acknowledged records.
func produceNumbers(ctx context.Context, client *kgo.Client, topic string) (finish func() (int, error)) {
	stop := make(chan struct{})
	done := make(chan error, 1)
	count := 0
	go func() {
		tick := time.NewTicker(5 * time.Millisecond)
		defer tick.Stop()
		for {
			err := client.ProduceSync(ctx, &kgo.Record{Topic: topic, Value: []byte(strconv.Itoa(count))}).FirstErr()
			if err != nil {
				done <- fmt.Errorf("producing record %d: %w", count, err)
				return
			}
			count++
			select {
			case <-stop:
				done <- nil
				return
			case <-tick.C:
			}
		}
	}()
	return func() (int, error) {
		close(stop)
		err := <-done
		return count, err
	}
}

func consumeNumbers(ctx context.Context, t *testing.T, client *kgo.Client, count int) {
	t.Helper()
	seen := map[int]bool{}
	for len(seen) < count {
		fetches := client.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			t.Fatalf("after %d of %d acknowledged records: %v", len(seen), count, err)
		}
		for _, record := range fetches.Records() {
			n, err := strconv.Atoi(string(record.Value))
			if err != nil || n >= count || seen[n] {
				t.Fatalf("record %q is a duplicate or was never produced", record.Value)
			}
			seen[n] = true
		}
	}
	t.Logf("consumed all %d acknowledged records", count)
}
