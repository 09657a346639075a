package commands

import (
	"context"
	"fmt"
	"maps"
	"strings"
	"sync"
	"testing"
	"time"

	"ottla.dev/ottla"
	"ottla.dev/ottla/internal/test/process"
	"ottla.dev/ottla/internal/test/suite"
)

func freeAddr(t *testing.T) string {
	addr, err := process.FreeAddr()
	if err != nil {
		t.Fatal(err)
	}
	return addr
}

// A loopbackNode is a node in the test's process that services can reach. They do not dial through memcluster.
type loopbackNode struct {
	t       *testing.T
	props   map[string]string
	running *ottla.Node
}

func (n *loopbackNode) start() {
	var err error
	n.running, err = ottla.Open(n.t.Context(), ottla.Config{Properties: maps.Clone(n.props)})
	if err != nil {
		n.t.Error(err)
	}
}

func (n *loopbackNode) stop() {
	if n.running == nil {
		return
	}
	if err := n.running.Close(context.Background()); err != nil {
		n.t.Log(err) // the last node has no controller left
	}
	n.running = nil
}

// startOnLoopback starts a cluster of three, and returns its bootstrap servers.
func startOnLoopback(t *testing.T) (nodes []*loopbackNode, servers string) {
	var brokers, voters []string
	for id := 1; id <= 3; id++ {
		broker := freeAddr(t)
		controller := freeAddr(t)
		brokers = append(brokers, broker)
		voters = append(voters, fmt.Sprintf("%d@%s", id, controller))
		nodes = append(nodes, &loopbackNode{t: t, props: map[string]string{
			"node.id":                          fmt.Sprint(id),
			"listeners":                        "PLAINTEXT://" + broker + ",CONTROLLER://" + controller,
			"log.dirs":                         t.TempDir(),
			"default.replication.factor":       "3",
			"offsets.topic.replication.factor": "3",
			"transaction.state.log.replication.factor": "3",
			"ottla.http.listener":                      "",
			"offsets.topic.num.partitions":             "1",
			"transaction.state.log.num.partitions":     "1",
			"group.initial.rebalance.delay.ms":         "0",
		}})
	}
	concurrently := func(do func(*loopbackNode)) {
		var all sync.WaitGroup
		for _, n := range nodes {
			all.Go(func() { do(n) })
		}
		all.Wait()
	}
	for _, n := range nodes {
		n.props["controller.quorum.voters"] = strings.Join(voters, ",")
	}
	concurrently((*loopbackNode).start)
	t.Cleanup(func() { concurrently((*loopbackNode).stop) })
	return nodes, strings.Join(brokers, ",")
}

// serve runs a service until the test ends.
func (s *shell) serve(line string) {
	var out output
	var running sync.WaitGroup
	running.Go(func() {
		code := s.start(s.t.Context(), line, "", &out)
		if s.t.Context().Err() == nil {
			s.t.Errorf("%s: exit code %d\n%s", line, code, out.String())
		}
	})
	s.t.Cleanup(running.Wait)
}

func TestReadsOfServicesSucceedDuringARollingRestart(t *testing.T) {
	suite.Slow(t)
	nodes, servers := startOnLoopback(t)
	worker := "http://" + freeAddr(t)
	registry := "http://" + freeAddr(t)
	s := &shell{t: t, dir: t.TempDir(), flags: func(line string) string {
		switch {
		case strings.HasPrefix(line, "connect "):
			return "--url " + worker
		case strings.HasPrefix(line, "schema "):
			return "--registry " + registry
		}
		return "-b " + servers
	}}
	s.await("cluster health")

	withDeadServer := " -b " + freeAddr(t) + "," + servers
	s.serve("connect worker --set offset.storage.partitions=1 --set listeners=" + worker + withDeadServer)
	s.serve("registry serve --set listeners=" + registry + withDeadServer)
	s.write("order.avsc", `{"type": "record", "name": "Order", "fields": []}`)
	s.write("beat.json", `{"name": "beat", "config": {"connector.class": "DatagenConnector", "kafka.topic": "beat",
		"quickstart": "users", "iterations": "1"}}`)
	s.await("schema list")
	s.await("connect list")
	s.must("topic create beat", "")
	s.must("schema register orders-value $DIR/order.avsc", "")
	s.must("connect create $DIR/beat.json", "")

	const spread = 200 * time.Millisecond
	for i := range runs / 2 {
		n := nodes[i%len(nodes)]
		s.await("cluster restart-check " + n.props["node.id"])
		s.readDuring(serviceReads(), spread, "a node stops", n.stop)
		s.readDuring(serviceReads(), spread, "a node starts", n.start)
	}
}
