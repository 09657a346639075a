package topics

import (
	"net/http"
	"strings"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/console/ui"
	"ottla.dev/ottla/internal/console/web"
	"ottla.dev/ottla/internal/kafka/model"
)

// guard returns a plan with what its change would cost an internal topic at the top of the preview. Such a
// change is confirmed by typing the topic's name.
func (t *topic) guard(change admin.TopicChange, plan *web.Plan) (*web.Plan, error) {
	risks, err := t.r.Admin.TopicRisks(t.r.Ctx, change, t.Name)
	if err != nil || len(risks) == 0 {
		return plan, err
	}
	var notices []ui.Node
	for _, risk := range risks {
		if risk.Resize && model.InternalTopic(t.Name) {
			return nil, web.Errorf(http.StatusUnprocessableEntity,
				"%s. The console does not add them; `ottla topic add-partitions --internal` does", risk)
		}
		if risk.Resize {
			plan.Command = strings.Replace(plan.Command, "add-partitions", "add-partitions --internal", 1)
		}
		effect := strings.ToUpper(risk.Effect[:1]) + risk.Effect[1:] + "."
		notices = append(notices, ui.Notice(ui.Bad, "This internal topic holds "+risk.Role.Holds()+".", effect))
	}
	plan.Preview = []ui.Node{notices, plan.Preview}
	plan.Danger = true
	plan.Confirm = t.Name
	return plan, nil
}

// guardGrowth is guard for added partitions, which also harm a compacted topic with records.
func (t *topic) guardGrowth(plan *web.Plan) (*web.Plan, error) {
	change := admin.TopicChange{AddPartitions: true}
	plan, err := t.guard(change, plan)
	if err != nil || plan.Danger {
		return plan, err
	}
	splits, err := t.r.Admin.SplitsKeys(t.r.Ctx, change, t.Name)
	if err != nil || !splits {
		return plan, err
	}
	effect := strings.ToUpper(admin.SplitKeysEffect[:1]) + admin.SplitKeysEffect[1:] + "."
	notice := ui.Notice(ui.Bad, "This topic has records, and is compacted or its configs are hidden.", effect)
	plan.Preview = []ui.Node{notice, plan.Preview}
	plan.Command = strings.Replace(plan.Command, "add-partitions", "add-partitions --split-keys", 1)
	plan.Danger = true
	plan.Confirm = t.Name
	return plan, nil
}
