package health

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/text/finding"
	"ottla.dev/ottla/internal/text/human"
)

// mixedReleases notes an upgrade that has not reached all nodes. That is normal while the upgrade runs.
func mixedReleases(s *admin.Cluster) []finding.Finding {
	nodes := make(map[string][]int32) // by release
	for _, n := range s.Nodes {
		if n.Report != nil {
			nodes[n.Report.Release] = append(nodes[n.Report.Release], n.ID)
		}
	}
	if len(nodes) < 2 {
		return nil
	}
	var lists []string
	for _, release := range slices.Sorted(maps.Keys(nodes)) {
		lists = append(lists, fmt.Sprintf("%s on %s", release, human.IDs(nodes[release])))
	}
	return []finding.Finding{{
		Level: finding.Note,
		What:  "the nodes run different releases: " + strings.Join(lists, "; "),
		Fix:   "finish the upgrade, one node at a time",
	}}
}
