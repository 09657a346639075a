package node

import (
	"fmt"
	"strings"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/security/sasl"
)

// withInitialUsers adds the users in ottla.initial.users to the records that `storage format` has left for a new
// cluster, which are nil if the node has formatted itself. A controller writes these records only into an empty metadata
// log, so a restart does not bring back a deleted user or an old password.
func withInitialUsers(formatted []record.Metadata, s *config.Config) ([]record.Metadata, error) {
	users, err := initialUsers(s)
	if len(users) == 0 {
		return formatted, err
	}
	if formatted == nil { // the controller writes its default feature levels only if it gets no records at all
		for _, l := range feature.Defaults() {
			r := record.NewFeatureLevelRecord()
			r.Name = l.Name
			r.FeatureLevel = l.Level
			formatted = append(formatted, r)
		}
	}
	return append(formatted, users...), nil
}

func initialUsers(s *config.Config) (users []record.Metadata, _ error) {
	for i, text := range strings.Fields(s.String(config.OttlaInitialUsers)) {
		user, err := sasl.ParseUser(text)
		if err != nil {
			return nil, fmt.Errorf("%s, entry %d: %w", config.OttlaInitialUsers, i+1, err)
		}
		users = append(users, user)
	}
	return users, nil
}
