package inventory

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/console/web"
	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/sys/ptr"
	"ottla.dev/ottla/internal/text/finding"
)

// ClusterNodes has what the metadata leaves out. A broker whose disk is full is fenced, so the metadata lists neither
// that broker nor its disk.
type ClusterNodes struct {
	admin.Cluster        // only the registered brokers, and the reports of the nodes
	fencedDisks   []Disk // of the fenced brokers that respond
}

// Nodes does not hold up the page: the result is empty, and the error is web.ErrPending, until the nodes are known.
func Nodes(r *web.Request) (ClusterNodes, error) {
	const maxAge = 5 * time.Second
	return web.Soon(r, "inventory/nodes", maxAge, brief, func(ctx context.Context) (ClusterNodes, error) {
		a, err := r.SeparateAdmin("nodes")
		if err != nil {
			return ClusterNodes{}, err
		}
		s, err := a.DescribeNodes(ctx)
		if err != nil {
			return ClusterNodes{}, err
		}
		disks := make([][]Disk, len(s.Brokers))
		var wg sync.WaitGroup
		for i, b := range s.Brokers {
			if n := s.Node(b.ID); n.Fenced && n.Err == nil {
				wg.Go(func() { disks[i] = readFencedDisks(ctx, a, b) })
			}
		}
		wg.Wait()
		return ClusterNodes{Cluster: *s, fencedDisks: slices.Concat(disks...)}, nil
	})
}

// readFencedDisks returns nothing if the broker does not respond in time, as with a stalled disk.
func readFencedDisks(ctx context.Context, a *admin.Client, b admin.Broker) (disks []Disk) {
	ctx, cancel := context.WithTimeout(ctx, brokerTimeout)
	defer cancel()
	direct, err := a.DirectClient(b)
	if err != nil {
		return nil
	}
	defer direct.Close()
	resp, err := kmsg.NewPtrDescribeLogDirsRequest().RequestWith(ctx, direct.SeedBrokers()[0])
	if err != nil {
		return nil
	}
	for _, d := range resp.Dirs {
		disks = append(disks, newDisk(b.ID, d))
	}
	return disks
}

// AllDisks returns the disks of the live brokers in u, and of the fenced brokers.
func (n *ClusterNodes) AllDisks(u *ClusterUsage) []Disk {
	// The two lists have different ages, so a broker may be in both.
	isListed := func(d Disk) bool {
		return slices.ContainsFunc(u.Disks, func(live Disk) bool { return live.Broker == d.Broker })
	}
	return slices.Concat(u.Disks, slices.DeleteFunc(slices.Clone(n.fencedDisks), isListed))
}

// IsFull reports whether the broker says that a disk rejects writes. The free space does not show that, because of
// quotas and the broker's reserve.
func (n *ClusterNodes) IsFull(d Disk) bool {
	return slices.ContainsFunc(ptr.Deref(n.Node(d.Broker).Report).Conditions, func(c finding.Finding) bool {
		return c.Kind == condition.DiskFull && strings.Contains(c.What, " "+d.Dir+" ")
	})
}
