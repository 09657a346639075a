package node_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/test/wait"
)

// KIP-73: replication to a new replica is throttled by either the leader's or the follower's quota.
// In-sync replicas stay in sync, and the reassignment completes once the rate is raised. The
// balancer's reassignments have their own quota.
func TestAThrottledReplicaWaitsForItsQuota(t *testing.T) {
	t.Parallel()
	for _, side := range []string{"leader", "follower", "balancer"} {
		t.Run(side, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, 3, map[string]string{
					"replica.fetch.max.bytes": "2000", "replica.fetch.response.max.bytes": "2000",
					"replication.quota.window.num": "3600", // no quota window expires during the test
				})
				rate := side + ".replication.throttled.rate"
				replicas := side + ".replication.throttled.replicas"
				c.assigned("m", []int32{1, 2})
				for i := range 40 {
					c.produceAll("m", fmt.Sprint(i, strings.Repeat(".", 1000)))
				}
				set := func(kind kmsg.ConfigResourceType, name, key, value string) {
					t.Helper()
					if code := clientOf(c.Nodes[0]).alter(kind, name, key, value); code != 0 {
						t.Fatalf("%s=%s: error %d", key, value, code)
					}
				}
				switch side {
				case "balancer":
					rate = "ottla.rebalance.rate"
					set(kmsg.ConfigResourceTypeBroker, "", rate, "1")
					code := clientOf(c.Nodes[1]).
						alter(kmsg.ConfigResourceTypeBroker, "2", "ottla.rebalance.task", "drain")
					if code != 0 {
						t.Fatalf("drain: error %d", code)
					}
				default:
					set(kmsg.ConfigResourceTypeBroker, "", rate, "1")
					set(kmsg.ConfigResourceTypeTopic, "m", replicas,
						map[string]string{"leader": "0:1,0:2", "follower": "0:3"}[side])
					c.reassign("m", 1, 2, 3)
				}
				at := c.Nodes[2]
				ends := func() int64 {
					lag := do[*kmsg.DescribeLogDirsResponse](clientOf(at), kmsg.NewPtrDescribeLogDirsRequest(), 4)
					for _, d := range lag.Dirs {
						for _, dt := range d.Topics {
							if dt.Topic == "m" {
								return dt.Partitions[0].Size
							}
						}
					}
					return 0
				}
				wait.Until(c.T, "the first records to get there", func() bool { return ends() > 0 })
				had := ends()
				for i := range 20 {
					c.produceAll("m", fmt.Sprint("more-", i))
					if isr := c.Leader("m", 0).ISR("m", 0); !slices.Equal(isr, []model.NodeID{1, 2}) {
						t.Fatalf("in sync: %v", isr)
					}
				}
				time.Sleep(10 * time.Second) // time in which the replica could fetch
				if now := ends(); now > had+2*2000 {
					t.Errorf("the throttled replica went on from %d bytes to %d", had, now)
				}
				set(kmsg.ConfigResourceTypeBroker, "", rate, "1000000000")
				wait.Until(c.T, "the third replica to be in sync", func() bool {
					return slices.Contains(c.Leader("m", 0).ISR("m", 0), 3)
				})
			})
		})
	}
}
