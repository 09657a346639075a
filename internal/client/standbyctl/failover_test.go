package standbyctl

import (
	"slices"
	"testing"
	"time"

	"ottla.dev/ottla/internal/metadata/standbyop"
)

func TestAFailoverWhoseResponseWasLostKeepsItsWarnings(t *testing.T) {
	planned := standbyop.PromotePlan{
		Topics:     []standbyop.PromotedTopic{{Name: "totals", Torn: true}},
		Checkpoint: time.Unix(1, 0),
		Warnings:   []string{"these views may be wrong"},
	}
	run := promotion{req: standbyop.PromoteRequest{Failover: true}, plan: planned}
	run.update(standbyop.PromotePlan{Topics: []standbyop.PromotedTopic{{Name: "totals", Promoted: true}}, Done: true})
	if !run.plan.Topics[0].Torn || !slices.Equal(run.plan.Warnings, planned.Warnings) {
		t.Errorf("the result is %+v", run.plan)
	}
}
