package admin

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/errclass"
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
	if err == nil || errors.Is(err, operation.ErrUnsupported) || errclass.Unsupported(err) {
		return resp, nil
	}
	return resp, fmt.Errorf("cannot find out which topics are mirrors: %w", err)
}

// TopicsOfService returns a service's topic together with those that go with it by default. The first is the one that
// the others are useless without.
func TopicsOfService(topic string) []string {
	if schemas := strings.TrimPrefix(topic, model.RegistryIDsPrefix); schemas != topic || topic == "_schemas" {
		return []string{schemas, model.RegistryIDsPrefix + schemas}
	}
	if topic == sqlCatalog || topic == sqlCatalog+"_status" {
		return []string{sqlCatalog, sqlCatalog + "_status"}
	}
	for _, suffix := range []string{"-configs", "-offsets", "-status"} {
		if group, found := strings.CutSuffix(topic, suffix); found {
			return []string{group + "-configs", group + "-offsets", group + "-status"}
		}
	}
	return []string{topic}
}

// standbyStates is StandbyStates for a check that only adds to a report. After an error, no topic counts as a mirror.
func (c *Client) standbyStates(ctx context.Context, topics ...string) standbyop.StatesResponse {
	ctx, cancel := c.step(ctx)
	defer cancel()
	states, _ := StandbyStates(ctx, AnyBroker(c.cl), topics...)
	return states
}

// withoutCopiedServices leaves out the topics of the services that another cluster runs, which reports their problems.
func (s *Cluster) withoutCopiedServices(states standbyop.StatesResponse) *Cluster {
	own := *s
	own.Partitions = slices.DeleteFunc(slices.Clone(s.Partitions), func(p Partition) bool {
		return states.Pause(TopicsOfService(p.Topic)).Err() != nil
	})
	return &own
}

// copiedBy returns the standby of a group that has no members, and reads only mirror topics. Otherwise it returns "".
func (c *Client) copiedBy(ctx context.Context, g *Group) (standby string) {
	if len(g.Members) > 0 || len(g.Partitions) == 0 {
		return ""
	}
	topics := map[string]bool{}
	for _, p := range g.Partitions {
		topics[p.Topic] = true
	}
	states := c.standbyStates(ctx, slices.Collect(maps.Keys(topics))...)
	for name := range topics {
		if states.Topics[name].State != mirror.Mirroring {
			return ""
		}
	}
	return states.Topics[g.Partitions[0].Topic].Standby
}

// explainCopiedGroup is the finding of a group for which copiedBy has returned a standby.
func explainCopiedGroup(standby string) Finding {
	return Finding{fmt.Sprintf("The group has no members here, and reads only mirror topics of the standby %s, which "+
		"copies the offsets of its source's groups. `ottla standby status %[1]s` shows how recent they are.", standby), ""}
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
	states := c.standbyStates(ctx, slices.Compact(topics)...)
	return slices.DeleteFunc(open, func(o OpenTransaction) bool {
		return states.Topics[o.Topic].State == mirror.Mirroring
	})
}

// explainCopiedTransaction is the finding of a mirror's partition in which a transaction is open.
func explainCopiedTransaction(partition string, stable int64, standby string) Finding {
	return Finding{
		fmt.Sprintf("%s is a mirror: read_committed consumers are blocked at offset %d by a transaction of the source, "+
			"until its end has been copied or the topic is promoted.", partition, stable),
		fmt.Sprintf("if that lasts, run `ottla standby status %s` here, and this command at the source", standby),
	}
}
