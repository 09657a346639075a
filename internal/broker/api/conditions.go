package api

import (
	"context"
	"encoding/json"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/kafka/ottlatag"
)

// A condition is a problem that a node has detected itself, such as a full disk. Kafka's protocol has no request for
// that, so `ottla doctor` and the console ask for conditions with a tagged field of DescribeLogDirs, and get them as
// JSON in the same field of the response.
//
// Clients usually cannot reach dedicated controllers. A broker therefore also collects the controllers' reports on
// request, with the same field in DescribeCluster. It does the same for a broker that a client cannot reach.

// Conditions provides the reports for ottlatag.Conditions. Package node/health implements it.
type Conditions interface {
	// Report returns this node's conditions. It never blocks.
	Report() condition.Report
	// ControllerReports returns the reports of the dedicated controllers that respond in time.
	ControllerReports(ctx context.Context) []condition.Report
	// BrokerReports returns those reports of some brokers that this broker can get in time.
	BrokerReports(ctx context.Context, brokers []int32) []condition.Report
	// KnownReports returns those reports of some brokers that this controller has. It never blocks.
	KnownReports(brokers []int32) []condition.Report
	// KeepReport takes the JSON of the report in a broker's heartbeat, for KnownReports.
	KeepReport(broker int32, text []byte)
}

// addConditions adds the requested reports to the tagged fields of a response. It returns false if it has added
// nothing, for example because the request does not ask for conditions. The caller must have authorized the request.
func (c call) addConditions(request, response *kmsg.Tags) bool {
	source := c.s.cfg.Conditions
	var reports []condition.Report
	brokers := condition.BrokersIn(string(conditionsField(request)))
	switch {
	case source == nil:
		return false
	case tagged(request, ottlatag.Conditions, feature.OfNode):
		reports = append(reports, source.Report())
	case tagged(request, ottlatag.Conditions, feature.OfControllers) && !c.s.cfg.OnController:
		reports = source.ControllerReports(c.s.ctx)
	case brokers != nil && c.s.cfg.OnController:
		reports = source.KnownReports(brokers)
	case brokers != nil:
		reports = source.BrokerReports(c.s.ctx, brokers)
	default:
		// An unknown value is not an error, because another client might use the tag number for its own purpose.
		return false
	}
	text, err := json.Marshal(reports)
	if err != nil {
		return false
	}
	response.Set(ottlatag.Conditions, text)
	return true
}

// conditionsField returns the value of ottlatag.Conditions, or nil.
func conditionsField(tags *kmsg.Tags) (value []byte) {
	tags.Each(func(tag uint32, v []byte) {
		if tag == ottlatag.Conditions {
			value = v
		}
	})
	return value
}

// keepReport stores the report in a heartbeat that the controller has accepted, if there is one.
func (c call) keepReport(req *kmsg.BrokerHeartbeatRequest) {
	if text := conditionsField(&req.UnknownTags); text != nil && c.s.cfg.Conditions != nil {
		c.s.cfg.Conditions.KeepReport(req.BrokerID, text)
	}
}
