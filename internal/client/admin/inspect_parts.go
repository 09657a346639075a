package admin

import (
	"cmp"
	"context"
	"slices"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/sys/ptr"
)

// PartList returns what should run in the cluster, and whether it does, with each part once. It needs InspectCluster,
// and is empty for Apache Kafka.
func (s *Cluster) PartList() []condition.Entry {
	// The other nodes' view of the cluster's parts may be old.
	anyCurrent := slices.ContainsFunc(s.Nodes, NodeState.current)
	var reports []condition.Report
	for _, n := range s.Nodes {
		if n.Report == nil {
			continue
		}
		report := *n.Report
		if anyCurrent && !n.current() {
			report.Parts = n.OwnParts()
		}
		reports = append(reports, report)
	}
	return condition.Merge(reports)
}

// HasService reports whether a broker has the service with the name, in any state. It is false for Apache Kafka.
func (c *Client) HasService(ctx context.Context, name string) (bool, error) {
	ctx, cancel := c.Step(ctx)
	defer cancel()
	cluster, err := c.adm.BrokerMetadata(ctx)
	if err != nil {
		return false, err
	}
	isService := func(p condition.Part) bool { return p.Kind == condition.Service && p.Name == name }
	for _, id := range cluster.Brokers.NodeIDs() {
		n := askBroker(ctx, c.cl.Broker(int(id)), id)
		if slices.ContainsFunc(n.OwnParts(), isService) {
			return true, nil
		}
		err = cmp.Or(err, n.Err)
	}
	return false, err
}

// current reports whether the node is a broker that reports parts, and whose metadata is up to date.
func (n NodeState) current() bool {
	return len(ptr.Deref(n.Report).Parts) > 0 && !n.controller && !n.Fenced && n.StaleAt == 0 && !n.Impaired()
}

// OwnParts returns the parts of the node itself, without those of the cluster.
func (n NodeState) OwnParts() []condition.Part {
	return slices.DeleteFunc(slices.Clone(ptr.Deref(n.Report).Parts), func(p condition.Part) bool {
		return p.Kind.OfCluster()
	})
}

// reportsCoordinators reports whether the nodes check the coordinators themselves.
func (s *Cluster) reportsCoordinators() bool {
	return slices.ContainsFunc(s.PartList(), func(e condition.Entry) bool { return e.Kind == condition.Coordinator })
}
