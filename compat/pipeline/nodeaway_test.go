package pipeline_test

import (
	"crypto/rand"
	"os"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/test/process"
	"ottla.dev/ottla/internal/test/testbed"
)

// Each service creates its topics at its first use, which can fall into a rolling restart or a move of replicas.
func TestServicesStartWhileANodeIsAway(t *testing.T) {
	// Each function brings the cluster into its state, and returns how to leave that state.
	states := map[string]func(c *secured) (leave func()){
		"stopped": func(c *secured) func() {
			testbed.Stop(c.T, c.last().Process)
			return func() { c.start(c.last()) }
		},
		"killed": func(c *secured) func() {
			c.last().Kill()
			return func() { c.start(c.last()) }
		},
		"just back": func(c *secured) func() {
			testbed.Stop(c.T, c.last().Process)
			c.start(c.last())
			return func() {}
		},
		"draining and reassigning": (*secured).drainFourthBroker,
	}
	for name, enter := range states {
		t.Run(name, func(t *testing.T) {
			c := startSecured(t)
			c.ottla("topic", "create", "orders", "--partitions", "3") // every broker leads a partition
			leave := enter(c)
			c.addWork()
			c.ottla("topic", "create", "tiered", "--config", "remote.storage.enable=true")
			c.produce("tiered", "first")
			c.ottla("backup")
			leave()
			c.awaitClean()
			for line := range strings.Lines(c.ottla("topic", "describe", "_schemas", "_ottla_sql", "__ottla_iceberg",
				"connect-configs", "tally")) {
				if f := strings.Split(line, "\t"); f[0] == "partition" && strings.Count(f[5], ",") != 2 {
					t.Errorf("want three replicas: %s", line)
				}
			}
		})
	}
}

func (c *secured) produce(topic, lines string) {
	produce := c.command("produce", topic)
	produce.Stdin = strings.NewReader(lines)
	testbed.Run(c.T, produce)
}

// drainFourthBroker adds a broker with a replica, and starts a drain whose reassignment is too slow to finish.
func (c *secured) drainFourthBroker() (finish func()) {
	shared, err := os.ReadFile(c.last().Properties)
	c.check(err)
	m := member{Node: process.NewNode(c.TempDir(), testbed.FreeAddr(c.T))}
	c.check(m.Configure(string(shared), "node.id=4", "process.roles=broker", "log.dirs="+m.Data,
		"listeners=CLIENTS://"+m.Addr+",INTERNAL://"+testbed.FreeAddr(c.T),
		"ottla.http.listener="+testbed.FreeAddr(c.T), "ottla.services.enable=false", "ottla.sql.listener=",
		"ottla.iceberg.listener="+testbed.FreeAddr(c.T)))
	c.start(m)
	awaitReady(c.T, m.Process)
	c.ottla("topic", "create", "large")
	c.ottla("cluster", "reassign", "large", "--to", "4,1,2", "--execute")
	c.produce("large", randomLines(20<<20))

	c.ottla("config", "set", "cluster", "ottla.rebalance.rate=1")
	c.ottla("config", "set", "broker", "4", "ottla.rebalance.task=drain")
	awaitMove := func() { c.await([]string{"topic", "describe", "large"}, `\t\d,\d,\d,\d\t`) }
	awaitMove()
	return func() {
		awaitMove() // the state has lasted
		c.ottla("config", "set", "cluster", "ottla.rebalance.rate=100000000")
		c.ottla("cluster", "drain", "4", "--execute")
		testbed.Stop(c.T, m.Process)
		c.ottla("broker", "unregister", "4", "--execute")
	}
}

// randomLines returns about size bytes of text that compresses badly.
func randomLines(size int) string {
	var text strings.Builder
	for text.Len() < size {
		for range 1000 {
			text.WriteString(rand.Text())
		}
		text.WriteByte('\n')
	}
	return text.String()
}
