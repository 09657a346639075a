package health

import (
	"slices"
	"testing"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/text/finding"
)

// clusterWithParts returns brokers that replicate one partition, with the parts of each.
func clusterWithParts(parts ...[]condition.Part) *admin.Cluster {
	s := &admin.Cluster{Partitions: []admin.Partition{{Leader: 1, MinISR: 1}}}
	for i, own := range parts {
		id := int32(i + 1)
		report := &condition.Report{Node: id, Parts: own}
		for _, p := range own {
			if c, isProblem := p.Condition(); isProblem {
				report.Conditions = append(report.Conditions, c)
			}
		}
		s.Nodes = append(s.Nodes, admin.NodeState{ID: id, Report: report})
		s.Brokers = append(s.Brokers, admin.Broker{ID: id, State: "live"})
		s.Partitions[0].Replicas = append(s.Partitions[0].Replicas, id)
	}
	s.Partitions[0].ISR = s.Partitions[0].Replicas
	return s
}

func TestPartsInHealthAndInTheRestartCheck(t *testing.T) {
	type parts = []condition.Part
	connector := condition.Part{Kind: condition.Connector, Name: "sink", State: condition.Failed, Cause: "a\nb"}
	service := condition.Part{Kind: condition.Service, Name: "sql", State: condition.Failed, Cause: "crashed"}
	expired := condition.Part{
		Kind: condition.Certificate, Name: "CN=a", State: condition.Failed, Cause: "expired", Essential: true,
	}
	unloadable := condition.Part{
		Kind: condition.Certificate, Name: "CN=a", State: condition.Degraded, Cause: "garbled", BlocksStart: true,
	}
	for name, c := range map[string]struct {
		first, second     parts
		health, obstacles []string // obstacles to stopping the first
	}{
		"a connector": {first: parts{connector}, second: parts{connector}, health: []string{"connector sink: a; b"}},
		"a service":   {second: parts{service}, health: []string{"broker 2: service sql: crashed"}},
		"the other's certificate": {
			second:    parts{expired},
			health:    []string{"broker 2: certificate CN=a: expired"},
			obstacles: []string{"broker 2: certificate CN=a: expired"},
		},
		"both certificates": {
			first: parts{expired}, second: parts{expired}, health: []string{"nodes 1,2: certificate CN=a: expired"},
		},
		"its own keystore": {
			first:     parts{unloadable},
			health:    []string{"broker 1: certificate CN=a: garbled"},
			obstacles: []string{"broker 1: certificate CN=a: garbled; the node would not start again"},
		},
	} {
		s := clusterWithParts(c.first, c.second)
		if got := descriptions(Problems(s)); !slices.Equal(got, c.health) {
			t.Errorf("%s: health has %q, want %q", name, got, c.health)
		}
		if got := descriptions(RestartCheck(s, 1)); !slices.Equal(got, c.obstacles) {
			t.Errorf("%s: the obstacles are %q, want %q", name, got, c.obstacles)
		}
	}
}

func TestTheClustersPartsAreJudgedByBrokersWithCurrentMetadata(t *testing.T) {
	group := condition.Part{Kind: condition.Coordinator, Name: "group", State: condition.Working}
	old := group
	old.State = condition.Failed
	s := clusterWithParts([]condition.Part{group}, []condition.Part{old})
	s.Nodes[1].Fenced = true
	if list := s.PartList(); len(list) != 1 || list[0].State != condition.Working {
		t.Errorf("got %+v", list)
	}
}

func descriptions(problems []finding.Finding) (all []string) {
	for _, p := range problems {
		all = append(all, p.What)
	}
	return all
}
