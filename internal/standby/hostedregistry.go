package standby

import (
	"time"

	"ottla.dev/ottla/internal/standby/settings"
)

// registryRound returns the options with which the synchronization of the settings that has just begun reads the
// source's schema registry.
//
// A hosted registry limits the rate of requests, and each subject's config takes a request. So an ordinary round reads
// only a few configs, and remembers the others. But a switch-over ends the copy, so while a switch-over waits for the
// synchronization (lastsync.go), the round reads all of them.
func (w *work) registryRound() settings.RegistryRound {
	round := settings.RegistryRound{Memory: &w.hostedRegistry}
	for _, d := range w.observed().syncs.requests {
		// Ignore a request that has been served, or that its command has stopped renewing.
		if d.first != 0 && time.Since(d.renewed) <= requestLifetime {
			round.IsSwitchOver = true
		}
	}
	return round
}
