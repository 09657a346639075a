package standbyctl

import (
	"slices"

	"ottla.dev/ottla/internal/metadata/standbyop"
)

// addEarlierParts completes a plan with what earlier requests have done. Each describes only the topics that it promotes:
// none if it repeats one whose response was lost, and those that it can in the failover of a degraded cluster.
func addEarlierParts(plan *standbyop.PromotePlan, earlier standbyop.PromotePlan) {
	before := map[string]standbyop.PromotedTopic{}
	hasBegun := false
	for _, t := range earlier.Topics {
		before[t.Name] = t
		hasBegun = hasBegun || t.Promoted
	}
	for i, t := range plan.Topics {
		switch was := before[t.Name]; {
		case was.Promoted:
			plan.Topics[i] = was
		case t.Promoted && plan.Checkpoint.IsZero(): // the response to its promotion may have been lost
			plan.Topics[i].Discarded = was.Discarded
			plan.Topics[i].Torn = t.Torn || was.Torn
			hasBegun = true
		case t.Promoted && t.Discarded == 0: // or that to a part, after which the next part has the checkpoint
			plan.Topics[i].Discarded = was.Discarded
		}
	}
	if hasBegun {
		plan.Groups = slices.Compact(slices.Sorted(slices.Values(slices.Concat(earlier.Groups, plan.Groups))))
		plan.Groups = append([]string{}, plan.Groups...) // it is never null in JSON
		plan.Apart = slices.Compact(slices.Sorted(slices.Values(slices.Concat(earlier.Apart, plan.Apart))))
		plan.LeftOut = slices.Compact(slices.Sorted(slices.Values(slices.Concat(earlier.LeftOut, plan.LeftOut))))
		plan.Instant = plan.Instant && len(plan.Apart)+len(plan.LeftOut) == 0
		isRepeated := func(warning string) bool { return slices.Contains(earlier.Warnings, warning) }
		plan.Warnings = slices.Concat(earlier.Warnings, slices.DeleteFunc(plan.Warnings, isRepeated))
	}
}
