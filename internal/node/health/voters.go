package health

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/metadata/quorum"
	"ottla.dev/ottla/internal/text/finding"
)

// outdatedVoters reports the controllers that controller.quorum.voters lists at another address than the quorum does.
// The node reaches such a controller for now, but after the loss of its disk it would have only the file's addresses.
func outdatedVoters(listed, current []quorum.Voter) []finding.Finding {
	var moves, corrected []string
	for _, v := range listed {
		i := slices.IndexFunc(current, func(c quorum.Voter) bool { return c.ID == v.ID })
		if i >= 0 && isElsewhere(v, current[i]) {
			moves = append(moves, fmt.Sprintf("controller %d at %s, but the quorum has it at %s",
				v.ID, v.Address(), current[i].Address()))
			v = current[i]
		}
		corrected = append(corrected, fmt.Sprintf("%d@%s", v.ID, v.Address()))
	}
	if len(moves) == 0 {
		return nil
	}
	key := string(config.ControllerQuorumVoters)
	c := condition.New(condition.VotersOutdated, key+" lists "+strings.Join(moves, ", and "))
	c.Fix = fmt.Sprintf("set %s=%s in the node's properties, and restart the node", key, strings.Join(corrected, ","))
	return []finding.Finding{c}
}

// isElsewhere compares two addresses without DNS. It takes localhost for any loopback address.
func isElsewhere(listed, current quorum.Voter) bool {
	a, errA := netip.ParseAddr(listed.Host)
	b, errB := netip.ParseAddr(current.Host)
	sameHost := strings.EqualFold(listed.Host, current.Host) || errA == nil && errB == nil && a == b ||
		listed.Host == "localhost" && b.IsLoopback() || current.Host == "localhost" && a.IsLoopback()
	isKnown := current.Host != "" && current.Port != 0 && listed.Port != 0 && !b.IsUnspecified()
	return isKnown && (!sameHost || listed.Port != current.Port)
}
