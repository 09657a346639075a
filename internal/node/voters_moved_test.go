package node_test

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/health"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/internal/text/finding"
)

// moveController restarts a controller on another host. The other nodes' properties keep the old address.
func (c *cluster) moveController(m *memcluster.Node, keepsDisk bool) {
	m.Kill()
	if !keepsDisk {
		m.Disk = vfs.NewMem()
	}
	m.Host += "-new"
	m.Props["controller.quorum.voters"] = c.Voters()
	c.Start(m)
	wait.Until(c.T, "the quorum to have the new address", func() bool {
		return c.reports("quorum has it at "+m.ControllerAddr()) && len(quorumOf(m).CurrentVoters) == 3
	})
}

// problems returns what `ottla cluster health` finds.
func (c *cluster) problems() []finding.Finding {
	client := c.Client()
	defer client.Close()
	s, err := admin.New(client, admin.Options{Timeout: 15 * time.Second}).InspectCluster(c.Context())
	if err != nil {
		return []finding.Finding{{What: err.Error()}}
	}
	return health.Problems(s)
}

func (c *cluster) reports(text string) bool {
	return slices.ContainsFunc(c.problems(), func(p finding.Finding) bool { return strings.Contains(p.What, text) })
}

func TestRestartedNodesFindControllersThatHaveMoved(t *testing.T) {
	t.Parallel()
	for name, keepsDisk := range map[string]bool{"with their disks": true, "with empty disks": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, 3, nil)
				broker := c.join(4)
				first := c.Node(1)
				c.moveController(c.Node(2), keepsDisk)
				c.moveController(c.Node(3), keepsDisk)

				// The file of node 1 has no current address of another controller, and one of them leads.
				c.Stop(first)
				wait.Until(t, "another leader", func() bool { return quorumOf(c.Node(2)).LeaderID > 1 })
				c.Start(first)

				// Without node 2, an election needs nodes 1 and 3.
				c.Node(2).Kill()
				first.Kill()
				c.Start(first)
				c.Start(c.Node(2))

				// The broker's file has no address of a running controller.
				c.Stop(first, broker)
				c.Start(broker)
			})
		})
	}
}

func TestHealthNamesBrokersThatDisagree(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newClusterOf(t, 3, nil, func(m *memcluster.Node) {
			if m.ID == 3 {
				m.Props["log.retention.minutes"] = "60"
			}
		})
		if found := c.problems(); len(found) != 1 || !strings.Contains(found[0].What, "168 hours on 1,2; 1 hour on 3") {
			t.Errorf("found %v", found)
		}
		c.Stop(c.Node(3))
		c.Node(3).Props["advertised.listeners"] = "PLAINTEXT://" + c.Node(2).BrokerAddr()
		c.Start(c.Node(3))
		wait.Until(t, "the shared address", func() bool { return c.reports("brokers 2,3 advertise the same") })
		if c.reports("does not respond") {
			t.Errorf("found %v", c.problems())
		}
	})
}
