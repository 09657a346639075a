package health

import (
	"fmt"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/text/finding"
	"ottla.dev/ottla/internal/text/human"
)

// roleHealth reports brokers that disagree on whether roles apply, which no single node can see. A node itself reports
// that it ignores roles that have members.
func roleHealth(s *admin.Cluster) []finding.Finding {
	if len(s.Roles.On) == 0 || len(s.Roles.Off) == 0 {
		return nil
	}
	return []finding.Finding{{
		Level: finding.Warn,
		What: fmt.Sprintf("%s differs between brokers (on: %s; off: %s), so only some grant the rights of roles",
			config.OttlaACLGroupsEnable, human.IDs(s.Roles.On), human.IDs(s.Roles.Off)),
		Fix: "run " + admin.EnableRoles().String(),
	}}
}
