package health

import (
	"fmt"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/text/finding"
)

// hiddenMinInsync reports a min.insync.replicas in the properties that a lower cluster-wide value hides.
func hiddenMinInsync(s *admin.Cluster) []finding.Finding {
	v := s.MinInsync
	if len(s.Brokers) < 2 || v.ClusterWide == 0 || v.ClusterWide >= v.Property {
		return nil
	}
	return []finding.Finding{{
		Level: finding.Warn,
		What: fmt.Sprintf(
			"min.insync.replicas=%d in the brokers' properties has no effect: the cluster-wide value is %d",
			v.Property, v.ClusterWide),
		Fix: fmt.Sprintf("run %s, or change the properties",
			finding.Ottla("config set cluster min.insync.replicas=%d", v.Property)),
	}}
}
