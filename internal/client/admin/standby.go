package admin

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/standbyop"
)

// StandbyStates returns what standbys have to do with some topics, or with all if none is named. For a cluster without
// that feature it is nothing.
func StandbyStates(ctx context.Context, broker kmsg.Requestor, topics ...string) (standbyop.StatesResponse, error) {
	req := standbyop.StatesRequest{Topics: topics}
	resp, err := operation.Call[standbyop.StatesResponse](ctx, broker, standbyop.States, req)
	if err == nil || lacksOperation(err) {
		return resp, nil
	}
	return resp, fmt.Errorf("cannot find out which topics are standby topics: %w", err)
}

// TopicsOfService returns a service's topic together with those that go with it by default. The first is the one that
// the others are useless without.
func TopicsOfService(topic string) []string {
	if schemas := strings.TrimPrefix(topic, model.RegistryIDsPrefix); schemas != topic || topic == "_schemas" {
		return []string{schemas, model.RegistryIDsPrefix + schemas}
	}
	if topic == SQLCatalogName || topic == SQLCatalogName+"_status" {
		return []string{SQLCatalogName, SQLCatalogName + "_status"}
	}
	for _, suffix := range []string{"-configs", "-offsets", "-status"} {
		if group, found := strings.CutSuffix(topic, suffix); found {
			return []string{group + "-configs", group + "-offsets", group + "-status"}
		}
	}
	return []string{topic}
}

// StandbyStatesOrNone is StandbyStates for a check that only adds to a report. After an error, no topic counts as a mirror.
func (c *Client) StandbyStatesOrNone(ctx context.Context, topics ...string) standbyop.StatesResponse {
	ctx, cancel := c.Step(ctx)
	defer cancel()
	states, _ := StandbyStates(ctx, AnyBroker(c.cl), topics...)
	return states
}

// withoutCopied leaves out the transactions in mirror topics, which the coordinators of the source end.
func (c *Client) withoutCopied(ctx context.Context, open []OpenTransaction) []OpenTransaction {
	var topics []string
	for _, o := range open {
		topics = append(topics, o.Topic)
	}
	if len(topics) == 0 {
		return nil
	}
	states := c.StandbyStatesOrNone(ctx, slices.Compact(topics)...)
	return slices.DeleteFunc(open, func(o OpenTransaction) bool {
		return states.Topics[o.Topic].State == mirror.Mirroring
	})
}
