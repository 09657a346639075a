package cli

import (
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/kafka/config"
)

// withConfigHint adds the remedy to a rejection in Kafka's wording, which knows neither units nor Ottla's own configs.
func withConfigHint(err error, changes []kadm.AlterConfig) error {
	text := err.Error()
	reason := admin.ReasonOf(text)
	for _, change := range changes {
		_, isOfGroup := config.LookupGroup(change.Name)
		switch {
		case reason == admin.NotANumber && strings.Contains(text, " "+change.Name+": "):
			return fmt.Errorf("%w%s", err, config.UnitHint(change.Name))
		case reason == admin.UnknownConfig && isOfGroup && strings.Contains(text, ": "+change.Name):
			return fmt.Errorf("%w; a node runs Apache Kafka, so migrate all nodes first", err)
		}
	}
	return err
}
