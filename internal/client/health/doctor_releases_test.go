package health

import (
	"testing"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/kafka/condition"
)

func TestAnUnfinishedUpgradeIsNoted(t *testing.T) {
	upgraded := &condition.Report{Release: "v1.3.0"}
	s := &admin.Cluster{Nodes: []admin.NodeState{{ID: 1, Report: upgraded}, {ID: 2, Report: upgraded}, {ID: 3}}}
	if found := mixedReleases(s); len(found) > 0 {
		t.Errorf("a node without a report causes %v", found)
	}
	s.Nodes[2].Report = &condition.Report{Release: "v1.2.0"}
	const want = "the nodes run different releases: v1.2.0 on 3; v1.3.0 on 1,2"
	if found := mixedReleases(s); len(found) != 1 || found[0].What != want {
		t.Errorf("the findings are %v", found)
	}
}
