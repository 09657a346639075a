package api

import (
	"context"
	"encoding/json"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/feature"
)

// A condition is a problem that a node has detected itself, such as a full disk. Kafka's protocol has no request for
// that, so `ottla doctor` and the console ask for conditions with a tagged field of DescribeLogDirs, and get them as
// JSON in the same field of the response.
//
// Clients usually cannot reach dedicated controllers. A broker therefore also collects the controllers' reports on
// request, with the same field in DescribeCluster.

// Conditions provides the reports for feature.ConditionsTag. Package node/health implements it.
type Conditions interface {
	// Report returns this node's conditions. It never blocks.
	Report() condition.Report
	// ControllerReports returns the reports of the dedicated controllers that respond in time.
	ControllerReports(ctx context.Context) []condition.Report
}

// addConditions adds the requested reports to the tagged fields of a response. It returns false if it has added
// nothing, for example because the request does not ask for conditions. The caller must have authorized the request.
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
		// An unknown value is not an error, because another client might use the tag number for its own purpose.
		return false
	}
	text, err := json.Marshal(reports)
	if err != nil {
		return false
	}
	response.Set(feature.ConditionsTag, text)
	return true
}
