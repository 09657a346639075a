package node_test

import (
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/health"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/wait"
)

// These tests cover what the Helm chart expects of the nodes.

func TestAClusterGrownFromOnePodGetsItsMinInsyncReplicas(t *testing.T) {
	const key = "min.insync.replicas"
	rejected := kerr.NotEnoughReplicas.Code
	for name, tc := range map[string]struct {
		unstated     bool // the first properties have no value
		operator     bool // has set the cluster-wide value to 1
		restartFirst bool // the controller gets its new properties before the other brokers join
		want         int16
	}{
		"rolling update":           {want: rejected},
		"restart":                  {restartFirst: true, want: rejected},
		"operator's value":         {operator: true, restartFirst: true},
		"unstated, restart":        {unstated: true, restartFirst: true, want: rejected},
		"unstated, rolling update": {unstated: true, want: rejected},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newClusterOf(t, 1, map[string]string{"ottla.rebalance.enable": "false"}, func(m *memcluster.Node) {
					if !tc.unstated {
						m.Props[key] = "1"
					}
				})
				first := c.Node(1)
				restart := func() {
					c.Stop(first)
					first.Props[key] = "2"
					c.Start(first)
				}
				c.create(clientOf(first), "single", 1)
				if tc.operator {
					one := []kadm.AlterConfig{{Name: key, Value: new("1")}}
					_, err := c.Admin().AlterBrokerConfigs(t.Context(), one)
					must(t, err)
				}
				if tc.restartFirst {
					restart()
				}
				others := []*memcluster.Node{c.join(2), c.join(3)}
				want := map[string]int16{"single": 0, "orders": tc.want}
				if !tc.restartFirst {
					c.create(clientOf(first), "pair", 1, 2)
					want["pair"] = 0
					restart()
				}
				time.Sleep(time.Minute)
				c.create(clientOf(first), "orders", 1, 2, 3)
				doctor := admin.New(c.Client(), admin.Options{Timeout: healthTimeout})
				problems, err := health.Diagnose(t.Context(), doctor, c.inspect(), time.Second)
				must(t, err)
				if reported := strings.Contains(fmt.Sprint(problems), key+"=2"); reported == (tc.want == rejected) {
					t.Errorf("doctor must report the property only if it has no effect: %v", problems)
				}

				c.Stop(others...)
				time.Sleep(time.Minute)
				for topic, code := range want {
					if got := clientOf(first).produce(topic, -1, build(plain(), "x")).ErrorCode; got != code {
						t.Errorf("a write to %s with one replica: got error %d, want %d", topic, got, code)
					}
				}
			})
		})
	}
}

// The disruption budget lets a drain evict a ready pod only while all pods are ready.
func TestADrainWaitsBesideANodeThatIsOutOfSync(t *testing.T) {
	for name, impair := range map[string]func(*memcluster.Node){
		"full disk":   func(m *memcluster.Node) { m.Disk.SetSpace(1) },
		"hung disk":   func(m *memcluster.Node) { m.Faults().Add(vfs.Rule{Mutating: true, Hang: true}) },
		"writes fail": func(m *memcluster.Node) { m.Faults().Add(vfs.Rule{Kind: vfs.OpWrite, Err: syscall.ENOSPC}) },
		"cut off": func(m *memcluster.Node) {
			m.Cluster.Net.Cut(m.Host, "n1", true)
			m.Cluster.Net.Cut(m.Host, "n2", true)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newChecked(t, map[string]string{"min.insync.replicas": "2", "replica.lag.time.max.ms": "5000"})
				c.create(c.dial("n1:9092"), "t", 1, 2, 3)
				c.produceAll("t", "a")
				c.wantStatuses(restartProbe, 200, 200, 200)

				impair(c.Node(3))
				defer c.Node(3).Faults().Clear()
				defer c.Node(3).Disk.SetSpace(1 << 40)
				c.produceAll("t", "b")
				wait.Until(t, "node 3 to leave the ISR", func() bool { return len(c.Node(1).ISR("t", 0)) == 2 })
				wait.Until(t, "only node 3 to be unready", func() bool {
					return slices.Equal(c.statuses(restartProbe), []int{200, 200, 503})
				})
			})
		})
	}
}
