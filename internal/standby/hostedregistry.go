package standby

import (
	"time"

	"ottla.dev/ottla/internal/standby/settings"
)

// registryRound returns how much of a hosted registry to read in the synchronization that has just begun.
func (w *work) registryRound() settings.RegistryRound {
	round := settings.RegistryRound{Memory: &w.hostedRegistry}
	for _, d := range w.observed().syncs.requests {
		if d.first != 0 && time.Since(d.renewed) <= requestLifetime {
			round.IsSwitchOver = true
		}
	}
	return round
}
