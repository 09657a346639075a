package api

import (
	"context"
	"encoding/json"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/feature"
)

// Conditions provides the reports for feature.ConditionsTag. Package node implements it.
type Conditions interface {
	// Report returns this node's conditions. It never blocks.
	Report() condition.Report
	// ControllerReports returns the reports of the dedicated controllers that respond in time.
	ControllerReports(ctx context.Context) []condition.Report
}

// addConditions adds the reports that a request asks for to its response, and reports whether it
// asks for any. The caller must have authorized the request.
func (c call) addConditions(request, response *kmsg.Tags) bool {
	source := c.s.cfg.Conditions
	var reports []condition.Report
	switch {
	case source == nil:
		return false
	case tagged(request, feature.ConditionsTag, feature.OfNode):
		reports = append(reports, source.Report())
	case tagged(request, feature.ConditionsTag, feature.OfControllers) && !c.s.cfg.OnController:
		reports = source.ControllerReports(c.s.ctx)
	default:
		return false
	}
	text, err := json.Marshal(reports)
	if err != nil {
		return false
	}
	response.Set(feature.ConditionsTag, text)
	return true
}
