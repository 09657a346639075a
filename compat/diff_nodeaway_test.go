package compat_test

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/test/wait"
)

// TestDiffNodeAway compares three nodes of Ottla with three of Apache Kafka on an ordinary day: while node 3 is
// stopped, killed, just back or draining, and during reassignments. java/NodeAway.java runs the operations of Kafka's
// own clients in each state. testdata/nodeaway has Kafka's outcomes, which ./test record writes.
//
// Each scenario has a new cluster, so its first state also creates the topics of the coordinators.
func TestDiffNodeAway(t *testing.T) {
	setUp(t)
	t.Parallel()
	t.Run("stop", func(t *testing.T) {
		c := newAwayCluster(t)
		c.leaveAndReturn("stopped", "back-after-stop", func(b *broker) { b.stop(t) })
	})
	t.Run("kill", func(t *testing.T) {
		c := newAwayCluster(t)
		c.leaveAndReturn("killed", "back-after-kill", func(b *broker) { b.Kill() })
	})
	t.Run("move", func(t *testing.T) {
		c := newAwayCluster(t)
		c.java("reassigning", "prepare", "2,1")
		c.java("reassigning", "move", "3,1")
		c.compare("reassigning")

		// Kafka has no command that drains a broker. Its operators cordon the broker, and reassign its replicas.
		c.java("draining", "prepare", "3,1")
		c.java("draining", "cordon")
		c.awaitCordon()
		c.java("draining", "move", "2,1")
		c.compare("draining")
	})
}

// An awayCluster is three nodes of Ottla or, while the outcomes are recorded, of Apache Kafka.
type awayCluster struct {
	t     *testing.T
	nodes []*broker
}

func newAwayCluster(t *testing.T) *awayCluster {
	c := &awayCluster{t: t, nodes: prepareCluster(t, 3, nil,
		"authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users=User:ANONYMOUS",
		"share.coordinator.state.topic.num.partitions=2", "auto.leader.rebalance.enable=false",
		"group.share.min.heartbeat.interval.ms=500", "group.share.heartbeat.interval.ms=500",
		"group.consumer.min.heartbeat.interval.ms=500", "group.consumer.heartbeat.interval.ms=500",
		"broker.session.timeout.ms=9000", // Kafka's default, which a busy machine does not exceed
		"replica.fetch.max.bytes=20000",  // a throttled replica must not catch up with its first fetch
	)}
	if *recordKafka || run.target == "kafka" {
		for _, b := range c.nodes {
			b.kind = "kafka"
			formatKafka(t, b)
		}
	}
	launchAll(t, c.nodes)
	awaitBrokers(t, c.nodes)
	return c
}

// leaveAndReturn compares the outcomes after leave has ended node 3, and again as soon as that node serves.
func (c *awayCluster) leaveAndReturn(away, back string, leave func(*broker)) {
	c.java(away, "prepare", "3,1,2")
	c.java(back, "prepare", "3,1,2")
	leave(c.nodes[2])
	awaitBrokers(c.t, c.nodes[:2])
	c.compare(away)
	launchAll(c.t, c.nodes[2:])
	awaitBrokers(c.t, c.nodes)
	c.compare(back)
}

// awaitBrokers waits until each of the nodes lists as many brokers as there are nodes.
func awaitBrokers(t *testing.T, nodes []*broker) {
	t.Helper()
	cl := newClient(t, nodes[0].Addr, seeds(nodes))
	defer cl.Close()
	ctx, cancel := context.WithTimeout(t.Context(), wait.Limit)
	defer cancel()
	for _, b := range cl.SeedBrokers() {
		wait.For(t, "the live brokers", func() error {
			resp, err := kmsg.NewPtrMetadataRequest().RequestWith(ctx, b)
			if err == nil && len(resp.Brokers) != len(nodes) {
				err = fmt.Errorf("%d brokers are listed", len(resp.Brokers))
			}
			return err
		})
	}
}

// awaitCordon waits until the controller has the cordon, which a broker reports with its next heartbeat.
func (c *awayCluster) awaitCordon() {
	req := kmsg.NewPtrCreateTopicsRequest()
	req.ValidateOnly = true
	req.Topics = []kmsg.CreateTopicsRequestTopic{{Topic: "trial", NumPartitions: 1, ReplicationFactor: 3}}
	wait.For(c.t, "the cordon", func() error {
		code := ask[*kmsg.CreateTopicsResponse](c.t, c.nodes[0], req).Topics[0].ErrorCode
		if code != kerr.InvalidReplicationFactor.Code {
			return fmt.Errorf("a topic with three replicas gets the error code %d", code)
		}
		return nil
	})
}

func (c *awayCluster) java(args ...string) string {
	c.t.Helper()
	brokers := c.nodes[0].Addr + "," + c.nodes[1].Addr + "," + c.nodes[2].Addr
	return newestJava().class(c.t, "NodeAway").run(c.t, append([]string{brokers}, args...)...)
}

// compare runs the operations, and compares their outcomes with the recording of a state.
func (c *awayCluster) compare(state string) {
	t := c.t
	t.Helper()
	text := "Apache Kafka: " + serverVersion + "\n" + c.java(state, "run", c.nodes[0].Controller)
	file := filepath.Join("testdata", "nodeaway", state+".txt")
	if *recordKafka {
		if err := os.WriteFile(file, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	got := parseOutcomes(text)
	want := readOutcomes(t, file)
	if len(got) != len(want) {
		t.Errorf("%s has %d outcomes, and the run %d; run ./test record", file, len(want), len(got))
	}
	intended := readOutcomes(t, filepath.Join("testdata", "nodeaway", "differences.txt"))
	for _, operation := range slices.Sorted(maps.Keys(want)) {
		expected, differs := intended[state+", "+operation]
		if !differs || run.target == "kafka" {
			expected = want[operation]
		}
		if got[operation] != expected {
			t.Errorf("%s, %s: got %s, want %s", state, operation, got[operation], expected)
		}
	}
}

func readOutcomes(t *testing.T, file string) map[string]string {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	return parseOutcomes(string(text))
}

// parseOutcomes reads lines of the form "operation: outcome", and skips comments.
func parseOutcomes(text string) map[string]string {
	byOperation := map[string]string{}
	for line := range strings.Lines(text) {
		if operation, result, ok := strings.Cut(line, ": "); ok && !strings.HasPrefix(line, "#") {
			byOperation[operation] = strings.TrimSpace(result)
		}
	}
	return byOperation
}
