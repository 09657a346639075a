package standby

import (
	"context"
	"fmt"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/text/finding"
)

// An operator wants to see the applications start in the standby's cluster, while the source stays in use. A rehearsal
// is a failover that keeps everything needed to undo it. The checkpoint stays, and the topics get no compaction, tiered
// uploads, retention or new partitions, and cannot be deleted. So discard.go can end the rehearsal without the source,
// which may really be lost in the meantime.

// checkNoRehearsal returns an error during a rehearsal. It guards the operations that would treat the test records as
// real data.
func checkNoRehearsal(def mirror.Standby) error {
	if !def.Rehearsal {
		return nil
	}
	return invalidf("%s", mirror.InRehearsal(def.Name))
}

// rehearse marks a planned failover as a rehearsal, or returns why it could not be undone safely.
func (p *promotion) rehearse(ctx context.Context, order *mirror.Promotion) error {
	// End means that the failover promotes all topics. If some stayed mirrors, later checkpoints would lack the topics
	// of the rehearsal.
	if !order.End {
		return invalidf("a rehearsal needs all topics of the standby, and all their partitions online")
	}
	// A partition stops when the source has lost records, so its records after the checkpoint may exist only here.
	if stop := firstFault(p.chosen); stop != "" {
		return invalidf("%s; a rehearsal could discard the only copy of some records, so run `ottla standby resync` "+
			"first", stop)
	}
	order.Rehearsal = true
	order.FirstSchemaID = 0 // the registry assigns no IDs in a rehearsal
	return nil
}

func rehearsalAssessment(standby string) assessment {
	return assessment{
		state: condition.Degraded,
		cause: "a failover is being rehearsed, so nothing is copied",
		fix:   fmt.Sprintf("%s ends the rehearsal", finding.Ottla("standby discard %s", standby)),
	}
}
