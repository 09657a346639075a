package health

import (
	"fmt"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/text/finding"
)

// singleController reports a cluster of several brokers whose metadata has a single voter.
func singleController(s *admin.Cluster) []finding.Finding {
	if len(s.Voters) != 1 || len(s.Brokers) < 2 {
		return nil
	}
	return []finding.Finding{{
		Level: finding.Warn,
		What: fmt.Sprintf("node %d is the only controller of %d brokers: the cluster stops if that node fails, "+
			"and must be restored from a backup if that node loses its disk", s.Voters[0].ID, len(s.Brokers)),
		Fix: fmt.Sprintf("run three controllers: %s prepares them, with a third host or one that it has added "+
			"before; without that command, see \"Add and remove controllers\" in docs/users/cluster.md",
			finding.Ottla("init DIR --add HOST")),
	}}
}
