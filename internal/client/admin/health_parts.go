package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/text/human"
)

// PartList returns what should run in the cluster, and whether it does, with each part once. It needs InspectCluster,
// and is empty for Apache Kafka and earlier releases of Ottla.
func (s *Cluster) PartList() []condition.Entry {
	// The other nodes' view of the cluster's parts may be old.
	anyCurrent := slices.ContainsFunc(s.nodes, nodeState.current)
	var reports []condition.Report
	for _, n := range s.nodes {
		if n.report == nil {
			continue
		}
		report := *n.report
		if anyCurrent && !n.current() {
			report.Parts = n.ownParts()
		}
		reports = append(reports, report)
	}
	return condition.Merge(reports)
}

// HasService reports whether a broker has the service with the name, in any state. It is false for Apache Kafka.
func (c *Client) HasService(ctx context.Context, name string) (bool, error) {
	ctx, cancel := c.step(ctx)
	defer cancel()
	cluster, err := c.adm.BrokerMetadata(ctx)
	if err != nil {
		return false, err
	}
	isService := func(p condition.Part) bool { return p.Kind == condition.Service && p.Name == name }
	for _, id := range cluster.Brokers.NodeIDs() {
		n := askBroker(ctx, c.cl.Broker(int(id)), id)
		if slices.ContainsFunc(n.ownParts(), isService) {
			return true, nil
		}
		err = cmp.Or(err, n.err)
	}
	return false, err
}

// current reports whether the node is a broker that reports parts, and whose metadata is up to date.
func (n nodeState) current() bool {
	return len(deref(n.report).Parts) > 0 && !n.controller && !n.fenced && n.staleAt == 0 && !n.impaired()
}

// ownParts returns the parts of the node itself, without those of the cluster.
func (n nodeState) ownParts() []condition.Part {
	return slices.DeleteFunc(slices.Clone(deref(n.report).Parts), func(p condition.Part) bool {
		return p.Kind.OfCluster()
	})
}

// ownConditions returns the node's conditions without those of parts. A node lists these too, for commands of earlier
// releases.
func (n nodeState) ownConditions() []condition.Condition {
	ofParts := make(map[condition.Condition]bool)
	for _, p := range deref(n.report).Parts {
		if c, isProblem := p.Condition(); isProblem {
			ofParts[c] = true
		}
	}
	return slices.DeleteFunc(slices.Clone(deref(n.report).Conditions), func(c condition.Condition) bool {
		return ofParts[c]
	})
}

// partHealth returns the problems of the parts.
func (s *Cluster) partHealth() (out []Problem) {
	for _, e := range s.PartList() {
		c, isProblem := e.Condition()
		if !isProblem {
			continue
		}
		switch {
		case e.Kind.OfCluster():
		case len(e.Nodes) == 1:
			c.What = s.node(e.Nodes[0]).name() + ": " + c.What
		default:
			c.What = fmt.Sprintf("nodes %s: %s", human.IDs(e.Nodes), c.What)
		}
		out = append(out, Problem{Level(c.Level), c.What, c.Fix})
	}
	return out
}

// partProblems returns the problems of those of the node's own parts that selected accepts.
func (n nodeState) partProblems(selected func(condition.Part) bool) (out []Problem) {
	for _, p := range n.ownParts() {
		if c, isProblem := p.Condition(); isProblem && selected(p) {
			out = append(out, Problem{Level(c.Level), n.name() + ": " + c.What, c.Fix})
		}
	}
	return out
}

// partObstacles returns the parts because of which a node should not be stopped. Services and their work are never
// among them, because they move to other nodes or wait.
func (s *Cluster) partObstacles(id int32) (out []Problem) {
	stopping := s.node(id)
	isLogin := func(p condition.Part) bool { return p.Kind == condition.Login }
	for _, p := range stopping.partProblems(func(p condition.Part) bool { return p.BlocksStart && !isLogin(p) }) {
		out = append(out, Problem{Bad, p.What + "; the node would not start again", p.Fix})
	}
	for _, p := range stopping.partProblems(func(p condition.Part) bool { return p.BlocksStart && isLogin(p) }) {
		out = append(out, Problem{Bad, p.What + "; unless the restart repairs that, the node would not rejoin", p.Fix})
	}
	// Such a node still replicates on its open connections, but its report is out of reach.
	if errclass.Untrusted(stopping.err) && !stopping.fenced {
		what := fmt.Sprintf("%s may be unable to rejoin the cluster: %v", stopping.name(), stopping.err)
		out = append(out, Problem{Bad, what, fixUntrusted})
	}

	isDown := func(p condition.Part) bool { return p.Essential && p.State == condition.Failed }
	own := stopping.ownParts()
	isObstacle := func(p condition.Part) bool {
		// If the node has the same problem, nothing is lost with it, and the repair may need its restart.
		shared := slices.ContainsFunc(own, func(q condition.Part) bool {
			return isDown(q) && q.Kind == p.Kind && (p.Kind == condition.Certificate || q.Name == p.Name)
		})
		if isLogin(p) { // a shared failure still counts, because no node can then take over from another
			return isDown(p) && !s.aloneRejectsLogins(id, p.Name)
		}
		return isDown(p) && !shared
	}
	for _, n := range s.nodes {
		takesOver := s.sharesWith(id, n.id) || (s.isVoter(id) && s.isVoter(n.id))
		if n.id != id && takesOver {
			out = append(out, n.partProblems(isObstacle)...)
		}
	}
	return out
}

// aloneRejectsLogins reports whether all other nodes fail to log in to a node's listener, and to no other node. Say
// node 3 has a typo in its list of users: the other nodes can take over from it, and only its restart repairs the typo.
func (s *Cluster) aloneRejectsLogins(id int32, listener string) bool {
	names := []string{fmt.Sprint("broker ", id), fmt.Sprint("controller ", id)}
	for _, n := range s.nodes {
		for _, p := range n.ownParts() {
			if n.id != id && p.Kind == condition.Login && p.Name == listener && !slices.Contains(names, p.OnlyPeer) {
				return false
			}
		}
	}
	return true
}

// reportsCoordinators reports whether the nodes check the coordinators themselves.
func (s *Cluster) reportsCoordinators() bool {
	return slices.ContainsFunc(s.PartList(), func(e condition.Entry) bool { return e.Kind == condition.Coordinator })
}
