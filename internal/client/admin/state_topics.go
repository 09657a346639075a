package admin

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/client/statetopic"
	"ottla.dev/ottla/internal/kafka/condition"
)

// HoldsState reports whether a service keeps its state in the topic through package statetopic.
func (r TopicRole) HoldsState() bool {
	return slices.Contains([]TopicRole{
		SchemasTopic, SchemaIDsTopic, ConnectConfigsTopic, ConnectOffsetsTopic, ConnectStatusTopic, SQLCatalogTopic,
		IcebergTopic,
	}, r)
}

// checkStateTopics reports the topics of services that have too few replicas, can lose records, or have lost some.
func (c *Client) checkStateTopics(ctx context.Context, s *Cluster) []Problem {
	replicas := map[string]int{} // the fewest of any partition
	for _, p := range s.Partitions {
		if n, found := replicas[p.Topic]; !found || len(p.target()) < n {
			replicas[p.Topic] = len(p.target())
		}
	}
	exists := func(topic string) bool { return replicas[topic] > 0 }
	roles, _ := c.ServiceTopics(ctx) // after an error, those with the usual names remain
	topics := slices.DeleteFunc(slices.Sorted(maps.Keys(replicas)), func(topic string) bool {
		return !RoleByName(topic, exists).HoldsState() && !roles[topic].HoldsState()
	})

	ctx, cancel := context.WithTimeout(ctx, roleTimeout)
	defer cancel()
	readable, denied := c.splitByRight(ctx, kmsg.ACLOperationRead, topics)
	configured := max(s.factors["default.replication.factor"], s.factors["transaction.state.log.replication.factor"])
	found := make([][]Problem, len(topics))
	var wg sync.WaitGroup
	for i, topic := range topics {
		found[i] = FewStateReplicas(topic, replicas[topic], configured, len(s.Brokers))
		wg.Go(func() {
			found[i] = append(found[i], c.stateRetention(ctx, topic)...)
			// The registry writes lost IDs again.
			if slices.Contains(readable, topic) && RoleByName(topic, exists) != SchemaIDsTopic {
				found[i] = append(found[i], c.stateGap(ctx, topic)...)
			}
		})
	}
	wg.Wait()
	if len(s.PartList()) == 0 { // otherwise the nodes check these topics with their own rights
		for _, topic := range denied {
			check := Check{Subject: "the records of topic " + topic, Right: "Read on the topics"}
			found = append(found, check.Denied())
		}
	}
	if exists(sqlCatalog+"_status") && !exists(sqlCatalog) {
		found = append(found, c.deletedSQLCatalog(ctx))
	}
	return slices.Concat(found...)
}

// withoutReported removes the problems that Health has from a node. The fix names the topic, and nodes shorten a cause.
func (s *Cluster) withoutReported(problems []Problem) []Problem {
	parts := s.PartList()
	return slices.DeleteFunc(problems, func(p Problem) bool {
		return slices.ContainsFunc(parts, func(e condition.Entry) bool {
			c, isProblem := e.Condition()
			return isProblem && c.Fix == p.Fix && Level(c.Level) == p.Level
		})
	})
}

func (c *Client) stateRetention(ctx context.Context, topic string) []Problem {
	_, err := statetopic.Check(ctx, c.cl, StateSpec(topic))
	if errclass.Denied(err) {
		return Check{Subject: "the retention of topic " + topic, Right: minISRCheck.Right}.Denied()
	}
	invalid, isInvalid := errors.AsType[*statetopic.InvalidError](err)
	if !isInvalid { // the cluster's checks report an outage
		return nil
	}
	return []Problem{InvalidStateTopic(topic, invalid)}
}

func (c *Client) stateGap(ctx context.Context, topic string) []Problem {
	gap, _ := statetopic.Read(ctx, c.cl, topic, roleTimeout, func(*kgo.Record) {}) // as in stateRetention
	if gap == nil {
		return nil
	}
	return []Problem{StateGap(gap)}
}

// deletedSQLCatalog is for a cluster that lists only the reports of the SQL runners, who write none without a catalog.
func (c *Client) deletedSQLCatalog(ctx context.Context) []Problem {
	_, err := statetopic.Check(ctx, c.cl, statetopic.Spec{Name: sqlCatalog, AnyPolicy: true})
	if !errors.Is(err, statetopic.ErrMissing) { // the ACLs hide it
		return nil
	}
	const reports = sqlCatalog + "_status"
	listed, err := c.offsetRanges(ctx, []string{reports})
	if err != nil || listed.gaps.Of(reports, 0).Count(0, listed.Stable[reports][0].Offset) == 0 {
		return nil
	}
	return []Problem{DeletedSQLCatalog()}
}
