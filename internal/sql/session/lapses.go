package session

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/sql/catalog"
	"ottla.dev/ottla/internal/text/finding"
)

// The topic of a captured table stops growing if the table is renamed or its connector is paused. Its rows are then
// old, and behind.go decides whether a query may return them. This file asks a broker for such topics, which needs no
// right to Connect, and finds the views that depend on them.

// HaltedOperation responds with the HaltedTopics that the caller may read.
const HaltedOperation = "sql.halted"

// HaltedTopics lists the topics that do not follow their tables.
type HaltedTopics struct {
	// Causes has a text such as `connector "shop" is paused` for each topic.
	Causes map[string]string `json:"causes"`
	// Remedies and States have the same keys.
	Remedies map[string]string `json:"remedies,omitempty"`
	States   map[string]string `json:"states,omitempty"`
	// Observer is a broker that knows further connectors, or model.NoNode.
	Observer model.NodeID `json:"observer"`
}

// Lapses maps topics to the reasons why they do not follow their tables.
type Lapses map[string]connectstatus.Lapse

// Response returns the response to HaltedOperation.
func (l Lapses) Response(observer model.NodeID) HaltedTopics {
	response := HaltedTopics{
		Causes: map[string]string{}, Remedies: map[string]string{}, States: map[string]string{}, Observer: observer,
	}
	for topic, lapse := range l {
		response.Causes[topic] = lapse.Cause
		response.Remedies[topic] = lapse.Remedy
		response.States[topic] = lapse.State
	}
	return response
}

// AskForLapses sends HaltedOperation to one broker. The map is never nil.
func AskForLapses(ctx context.Context, broker kmsg.Requestor) (_ Lapses, observer model.NodeID, _ error) {
	found, err := operation.Call[HaltedTopics](ctx, broker, HaltedOperation, struct{}{})
	lapses := Lapses{}
	for topic, cause := range found.Causes {
		remedy := cmp.Or(found.Remedies[topic], fmt.Sprintf("see %s", finding.Ottla("connect status")))
		lapses[topic] = connectstatus.Lapse{State: found.States[topic], Cause: cause, Remedy: remedy}
	}
	return lapses, found.Observer, err
}

// lapses returns the recent lapses of the topics that the user may read. It ignores errors, such as the error of a
// cluster that does not serve the operation.
func (c *call) lapses(ctx context.Context) Lapses { return c.lapsesSince(ctx, time.Time{}) }

// lapsesSince returns lapses that were not read before since.
func (c *call) lapsesSince(ctx context.Context, since time.Time) Lapses {
	return c.halted.get(ctx, since, func(ctx context.Context) (map[string]connectstatus.Lapse, error) {
		lapses, observer, err := AskForLapses(ctx, c.client)
		if err != nil || observer == model.NoNode {
			return lapses, err
		}
		more, _, err := AskForLapses(ctx, c.client.Broker(int(observer)))
		maps.Copy(lapses, more)
		return lapses, err
	}).byName
}

// NoteLapses sets the lapse of each query that reads one of the topics, also through views. Of several
// lapses it prefers one that fails the query's readers.
func NoteLapses(all []Query, lapses Lapses) {
	unplanned := maps.Clone(lapses)
	maps.DeleteFunc(unplanned, func(_ string, l connectstatus.Lapse) bool { return isPlanned(l.State) })
	passLapses(all, unplanned)
	passLapses(all, lapses)
}

func passLapses(all []Query, lapses Lapses) {
	for found := len(lapses) > 0; found; {
		found = false
		for i := range all {
			if q := &all[i]; q.LapsedTopic == "" {
				q.LapsedTopic = lapsedInput(q, all, lapses)
				q.Lapse = lapses[q.LapsedTopic]
				found = found || q.LapsedTopic != ""
			}
		}
	}
}

// lapsedInput returns a topic with a lapse that a query reads, or that a view among its inputs is known to read.
func lapsedInput(q *Query, all []Query, lapses Lapses) string {
	for _, input := range q.Inputs {
		if _, hasLapsed := lapses[input]; hasLapsed {
			return input
		}
	}
	for i := range all {
		view := &all[i]
		if view.LapsedTopic != "" && view.Kind == catalog.View && slices.Contains(q.Inputs, view.Name) {
			return view.LapsedTopic
		}
	}
	return ""
}

// describeLapse returns the warning about a view with InputState.Lapsed. It names only a topic that the user may read.
func (c *call) describeLapse(ctx context.Context, name string, view InputState) string {
	text := "materialized view " + name + " is out of date: "
	if lapse, isVisible := c.lapses(ctx)[view.lapsedTopic]; isVisible {
		return text + lapse.Describe(view.lapsedTopic)
	}
	return text + "one of its tables is not updated; SHOW QUERIES shows an administrator why"
}
