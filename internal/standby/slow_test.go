package standby_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/standbyctl"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/standbytest"
	"ottla.dev/ottla/internal/test/suite"
)

// These tests have clusters that are slow or stuck, in fake time.

// watchedControl returns the client of `ottla standby`, and the progress that it has been told.
func watchedControl(s *standbytest.Site) (_ *standbyctl.Cluster, progress *[]string) {
	progress = new([]string)
	cluster := standbyctl.New(s.Client(kgo.RequestTimeoutOverhead(time.Minute)), admin.Options{})
	cluster.Working = func(line string) { *progress = append(*progress, line) }
	return cluster, progress
}

func TestCreationGoesOnWhileItMakesProgress(t *testing.T) {
	withPair(t, 1, nil, func(t *testing.T, p *standbytest.Pair) {
		p.A.CreateTopic("orders", 100, nil)
		p.B.Nodes[0].Faults().Add(vfs.Rule{Kind: vfs.OpMkdir, Path: "orders-*", Delay: 900 * time.Millisecond})
		cluster, progress := watchedControl(p.B)
		req := standbyop.CreateRequest{Standby: p.B.Standby(name, p.A), Execute: true}
		_, err := cluster.Create(context.Background(), req)
		must(t, err)
		mentions(t, "progress", *progress, "more partitions")
		status, err := cluster.AwaitCopy(context.Background(), name, nil)
		must(t, err)
		equal(t, "partitions", status.Topics[0].PartitionCount, 100)
	})
}

func TestOperationsOutlastASlowChangeOfTheMetadata(t *testing.T) {
	withPair(t, 1, nil, func(t *testing.T, p *standbytest.Pair) {
		p.A.CreateTopic("orders", 1, nil)
		p.B.Follow(name, p.A)
		p.B.Nodes[0].Faults().Add(vfs.Rule{Kind: vfs.OpMkdir, Path: "wide-*", Delay: 900 * time.Millisecond})
		p.A.CreateTopic("wide", 100, nil)
		pass(10 * time.Second)
		cluster, progress := watchedControl(p.B)
		status, err := cluster.Status(context.Background(), name)
		must(t, err)
		equal(t, "topics", len(status.Topics), 2)
		mentions(t, "progress", *progress, "more partitions")
	})
}

func TestPromotionInABusyClusterEndsAfterItsWait(t *testing.T) {
	withPair(t, 1, nil, func(t *testing.T, p *standbytest.Pair) {
		p.A.CreateTopic("orders", 1, nil)
		p.B.Follow(name, p.A)
		p.B.Nodes[0].Faults().Add(vfs.Rule{Kind: vfs.OpMkdir, Path: "wide-*", Delay: 900 * time.Millisecond})
		p.A.CreateTopic("wide", 100, nil)
		pass(10 * time.Second)
		cluster, _ := watchedControl(p.B)
		pair := standbyctl.Pair{Name: name, Standby: cluster, Wait: 10 * time.Second}
		_, err := pair.Promote(context.Background(), standbyop.PromoteRequest{Failover: true, Execute: true})
		mentions(t, "the error", []string{fmt.Sprint(err)}, "stopped waiting", "more partitions")
		_, err = cluster.Status(context.Background(), name) // waits for the logs
		must(t, err)
	})
}

func TestExecutionWithoutAResultMayHavePromoted(t *testing.T) {
	for command, failover := range map[string]bool{"failover": true, "promote": false} {
		t.Run(command, func(t *testing.T) {
			withPair(t, 1, nil, func(t *testing.T, p *standbytest.Pair) {
				p.A.CreateTopic("orders", 1, nil)
				p.B.Follow(name, p.A)
				p.B.AwaitCheckpoint(name)
				p.B.Nodes[0].Faults().Add(vfs.Rule{Kind: vfs.OpMkdir, Path: "wide-*", Delay: 900 * time.Millisecond})
				cluster, _ := watchedControl(p.B)
				pair := standbyctl.Pair{Name: name, Standby: cluster, Wait: 10 * time.Second}
				pair.Observe = func(standbyctl.Progress) { // the first report precedes the execution
					pair.Observe = nil
					p.A.CreateTopic("wide", 100, nil)
					pass(10 * time.Second)
				}
				req := standbyop.PromoteRequest{Failover: failover, Execute: true}
				result, err := pair.Promote(context.Background(), req)
				mentions(t, "error", []string{fmt.Sprint(err)}, "stopped waiting", "may have been promoted", "again")
				equal(t, "topics in the plan", len(result.Topics), 1)
				_, err = cluster.Status(context.Background(), name) // waits for the logs
				must(t, err)
			})
		})
	}
}

func TestDeletionSucceedsAlthoughItsLogsTakeLong(t *testing.T) {
	withPair(t, 1, memcluster.Props{"ottla.topic.undelete.ms": "0"}, func(t *testing.T, p *standbytest.Pair) {
		p.A.CreateTopic("orders", 40, nil)
		p.B.Follow(name, p.A)
		slow := p.B.Nodes[0].Faults().Add(vfs.Rule{Kind: vfs.OpRename, Path: "orders-*", Delay: 900 * time.Millisecond})
		defer slow.Remove()
		cluster, _ := watchedControl(p.B)
		req := standbyop.DeleteRequest{Name: name, DeleteTopics: true, Execute: true}
		plan, err := cluster.Delete(context.Background(), req)
		must(t, err)
		mentions(t, "deleted topics", plan.Topics, "orders")
	})
}

func TestTimeoutNamesWhatItHasWaitedFor(t *testing.T) {
	withPair(t, 3, nil, func(t *testing.T, p *standbytest.Pair) {
		p.A.CreateTopic("orders", 1, nil)
		for _, other := range p.B.Nodes[1:] {
			other.Kill()
		}
		cluster, _ := watchedControl(p.B)
		req := standbyop.CreateRequest{Standby: p.B.Standby(name, p.A), Execute: true}
		_, err := cluster.Create(context.Background(), req)
		mentions(t, "the error", []string{fmt.Sprint(err)}, "timed out waiting for the controller")
	})
}

func TestFollowersWriteTheGapsOfAFailoverTogether(t *testing.T) {
	withPair(t, 2, nil, func(t *testing.T, p *standbytest.Pair) {
		p.A.CreateTopic("orders", 60, nil)
		p.B.Follow(name, p.A)
		p.B.AwaitCheckpoint(name)
		for _, n := range p.B.Nodes {
			n.Faults().Add(vfs.Rule{Kind: vfs.OpCreate, Path: "*.timeindex", Delay: 200 * time.Millisecond})
		}
		promoteInTime(p.B, standbyop.PromoteRequest{Failover: true})
	})
}

func TestFailoverLimitsTheTruncationsThatWaitForADisk(t *testing.T) {
	suite.Slow(t)
	const partitions = 260
	withPair(t, 1, nil, func(t *testing.T, p *standbytest.Pair) {
		p.A.CreateTopic("orders", partitions, nil)
		p.B.Follow(name, p.A)
		awaitLastCheckpoint(p.B)
		client := producer(p.A)
		var batch []*kgo.Record
		for index := range int32(partitions) {
			batch = append(batch, &kgo.Record{Topic: "orders", Partition: index})
		}
		must(t, client.ProduceSync(p.A.Context(), batch...).FirstErr())
		pass(time.Second)
		hang := p.B.Nodes[0].Faults().Add(vfs.Rule{Kind: vfs.OpReadDir, Path: "orders-*", Hang: true})
		_, err := p.B.Promote(standbyop.PromoteRequest{Name: name, Failover: true, Execute: true})
		must(t, err)
		equal(t, "truncations", hang.Hits(), 256)
		hang.Remove()
		promoteInTime(p.B, standbyop.PromoteRequest{Failover: true})
	})
}
