package standby

import (
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/kafka/model"
)

// splitServices returns a warning for each service of which a standby copies some topics, but not one that they need.
// atSource reports whether the source has a topic.
func splitServices(selected []string, atSource func(topic string) bool) (warnings []string) {
	isAbsent := func(topic string) bool { return !atSource(topic) }
	for _, name := range selected {
		together := admin.TopicsOfService(name)
		// A user's topic can have a name like those of Connect, but hardly all three.
		if admin.RoleByName(name, atSource) == admin.UserTopic && slices.ContainsFunc(together, isAbsent) {
			continue
		}
		for _, other := range together {
			isWrittenAgain := strings.HasSuffix(other, "status") || strings.HasPrefix(other, model.RegistryIDsPrefix)
			if atSource(other) && !isWrittenAgain && !slices.Contains(selected, other) {
				warnings = append(warnings, fmt.Sprintf("the standby copies %s, but not %s: their service is paused "+
					"here, and lacks a part of its state after a promotion; select both, or neither", name, other))
			}
		}
	}
	return warnings
}
