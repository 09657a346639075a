package health

import (
	"fmt"
	"slices"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/sys/ptr"
	"ottla.dev/ottla/internal/text/finding"
	"ottla.dev/ottla/internal/text/human"
)

// ownConditions returns the node's conditions without those of parts. A node lists these among its conditions too.
func ownConditions(n admin.NodeState) []finding.Finding {
	ofParts := make(map[finding.Finding]bool)
	for _, p := range ptr.Deref(n.Report).Parts {
		if c, isProblem := p.Condition(); isProblem {
			ofParts[c] = true
		}
	}
	return slices.DeleteFunc(slices.Clone(ptr.Deref(n.Report).Conditions), func(c finding.Finding) bool {
		return ofParts[c]
	})
}

// partHealth returns the problems of the parts.
func partHealth(s *admin.Cluster) (out []finding.Finding) {
	for _, e := range s.PartList() {
		c, isProblem := e.Condition()
		if !isProblem {
			continue
		}
		c.About = finding.Object{Type: string(e.Kind), Name: e.Name}
		switch {
		case e.Kind.OfCluster():
		case len(e.Nodes) == 1:
			c.What = s.Node(e.Nodes[0]).Name() + ": " + c.What
		default:
			c.What = fmt.Sprintf("nodes %s: %s", human.IDs(e.Nodes), c.What)
		}
		out = append(out, c)
	}
	return out
}

// partProblems returns the problems of those of the node's own parts that selected accepts.
func partProblems(n admin.NodeState, selected func(condition.Part) bool) (out []finding.Finding) {
	for _, p := range n.OwnParts() {
		if c, isProblem := p.Condition(); isProblem && selected(p) {
			c.What = n.Name() + ": " + c.What
			out = append(out, c)
		}
	}
	return out
}

// partObstacles returns the parts because of which a node should not be stopped. Services and their work are never
// among them, because they move to other nodes or wait.
func partObstacles(s *admin.Cluster, id int32) (out []finding.Finding) {
	stopping := s.Node(id)
	isLogin := func(p condition.Part) bool { return p.Kind == condition.Login }
	for _, p := range partProblems(stopping, func(p condition.Part) bool { return p.BlocksStart && !isLogin(p) }) {
		out = append(out, finding.Finding{
			Level: finding.Bad,
			What:  p.What + "; the node would not start again",
			Fix:   p.Fix,
		})
	}
	for _, p := range partProblems(stopping, func(p condition.Part) bool { return p.BlocksStart && isLogin(p) }) {
		out = append(out, finding.Finding{
			Level: finding.Bad,
			What:  p.What + "; unless the restart repairs that, the node would not rejoin",
			Fix:   p.Fix,
		})
	}
	// Such a node still replicates on its open connections, but its report is out of reach.
	if errclass.Untrusted(stopping.Err) && !stopping.Fenced {
		what := fmt.Sprintf("%s may be unable to rejoin the cluster: %v", stopping.Name(), stopping.Err)
		out = append(out, finding.Finding{Level: finding.Bad, What: what, Fix: fixUntrusted})
	}

	isDown := func(p condition.Part) bool { return p.Essential && p.State == condition.Failed }
	own := stopping.OwnParts()
	isObstacle := func(p condition.Part) bool {
		// If the node has the same problem, nothing is lost with it, and the repair may need its restart.
		shared := slices.ContainsFunc(own, func(q condition.Part) bool {
			return isDown(q) && q.Kind == p.Kind && (p.Kind == condition.Certificate || q.Name == p.Name)
		})
		if isLogin(p) { // a shared failure still counts, because no node can then take over from another
			return isDown(p) && !aloneRejectsLogins(s, id, p.Name)
		}
		return isDown(p) && !shared
	}
	for _, n := range s.Nodes {
		takesOver := sharesWith(s, id, n.ID) || (isVoter(s, id) && isVoter(s, n.ID))
		if n.ID != id && takesOver {
			out = append(out, partProblems(n, isObstacle)...)
		}
	}
	return out
}

// aloneRejectsLogins reports whether all other nodes fail to log in to a node's listener, and to no other node. Say
// node 3 has a typo in its list of users: the other nodes can take over from it, and only its restart repairs the typo.
func aloneRejectsLogins(s *admin.Cluster, id int32, listener string) bool {
	names := []string{fmt.Sprint("broker ", id), fmt.Sprint("controller ", id)}
	for _, n := range s.Nodes {
		for _, p := range n.OwnParts() {
			if n.ID != id && p.Kind == condition.Login && p.Name == listener && !slices.Contains(names, p.OnlyPeer) {
				return false
			}
		}
	}
	return true
}
