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

func TestASwitchOverWhoseResponseWasLostKeepsItsLastPlan(t *testing.T) {
	topics := []standbyop.PromotedTopic{{Name: "earlier", Promoted: true}, {Name: "orders"}}
	run := promotion{plan: standbyop.PromotePlan{Topics: topics, Warnings: []string{"a problem that has passed"}}}
	planned := standbyop.PromotePlan{
		Topics:     topics,
		Groups:     []string{"billing"},
		Checkpoint: time.Unix(1, 0),
		Apart:      []string{"earlier"},
		Warnings:   []string{"the promotion does not wait for their members"},
	}
	run.update(planned)
	repeated := []standbyop.PromotedTopic{topics[0], {Name: "orders", Promoted: true}}
	run.update(standbyop.PromotePlan{Topics: repeated, Done: true})
	got := run.plan
	if !slices.Equal(got.Warnings, planned.Warnings) || !slices.Equal(got.Groups, planned.Groups) ||
		!slices.Equal(got.Apart, planned.Apart) || len(run.unpromoted()) > 0 {
		t.Errorf("the result is %+v", got)
	}
}
