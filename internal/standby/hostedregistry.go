package standby

import (
	"time"

	"ottla.dev/ottla/internal/standby/settings"
)

// registryRound returns the options for reading the source's schema registry. The coordinator calls it at the start of
// each round, that is, each synchronization of the standby's settings with the source's.
//
// A registry that a vendor hosts, such as Confluent Cloud's, limits the rate of requests, and each subject's config
// takes a request. So an ordinary round reads only a few configs again, and remembers the others. But after a
// switch-over, the planned promotion of the standby, no later round may come to copy a changed config. So while a
// switch-over waits for the round (lastsync.go), the round tries to read all configs.
//
// Even that round stops reading configs after a minute, because the applications are down meanwhile. A config that it
// had no time to read again keeps its remembered value, and causes a warning. Only a config that has never been read
// holds up the switch-over.
func (w *work) registryRound() settings.RegistryRound {
	round := settings.RegistryRound{Memory: &w.hostedRegistry}
	for _, d := range w.observed().syncs.requests {
		// d.first is the number of the first round that can serve the switch-over's request, and is reset to 0 once the
		// request is served. `ottla standby promote` renews the request for as long as it runs. If the command is
		// killed, the request expires, so that later rounds are cheap again.
		if d.first != 0 && time.Since(d.renewed) <= requestLifetime {
			round.IsSwitchOver = true
		}
	}
	return round
}
