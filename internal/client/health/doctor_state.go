package health

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/client/statetopic"
	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/text/finding"
)

// checkStateTopics reports the topics of services that have too few replicas, can lose records, or have lost some.
func checkStateTopics(ctx context.Context, c *admin.Client, s *admin.Cluster) []finding.Finding {
	replicas := map[string]int{} // the fewest of any partition
	for _, p := range s.Partitions {
		if n, found := replicas[p.Topic]; !found || len(p.Target()) < n {
			replicas[p.Topic] = len(p.Target())
		}
	}
	exists := func(topic string) bool { return replicas[topic] > 0 }
	roles, _ := c.ServiceTopics(ctx) // after an error, those with the usual names remain
	topics := slices.DeleteFunc(slices.Sorted(maps.Keys(replicas)), func(topic string) bool {
		return !admin.RoleByName(topic, exists).HoldsState() && !roles[topic].HoldsState()
	})

	ctx, cancel := context.WithTimeout(ctx, admin.RoleTimeout)
	defer cancel()
	readable, denied := c.SplitByRight(ctx, kmsg.ACLOperationRead, topics)
	configured := max(s.Factors["default.replication.factor"], s.Factors["transaction.state.log.replication.factor"])
	found := make([][]finding.Finding, len(topics))
	var wg sync.WaitGroup
	for i, topic := range topics {
		if !s.Balancer.Elastic[topic] { // otherwise the controller adds them
			found[i] = FewStateReplicas(topic, replicas[topic], configured, len(s.Brokers))
		}
		wg.Go(func() {
			found[i] = append(found[i], stateRetention(ctx, c, topic)...)
			// The registry writes lost IDs again.
			if slices.Contains(readable, topic) && admin.RoleByName(topic, exists) != admin.SchemaIDsTopic {
				found[i] = append(found[i], stateGap(ctx, c, topic)...)
			}
		})
	}
	wg.Wait()
	if len(s.PartList()) == 0 { // otherwise the nodes check these topics with their own rights
		for _, topic := range denied {
			check := admin.Check{Subject: "the records of topic " + topic, Right: "Read on the topics"}
			found = append(found, check.Denied())
		}
	}
	if exists(admin.SQLCatalogName+"_status") && !exists(admin.SQLCatalogName) {
		found = append(found, deletedSQLCatalog(ctx, c))
	}
	return slices.Concat(found...)
}

// withoutReported removes the problems that Problems has from a node. The fix names the topic, and nodes shorten a cause.
func withoutReported(s *admin.Cluster, problems []finding.Finding) []finding.Finding {
	parts := s.PartList()
	return slices.DeleteFunc(problems, func(p finding.Finding) bool {
		return slices.ContainsFunc(parts, func(e condition.Entry) bool {
			c, isProblem := e.Condition()
			return isProblem && c.Fix == p.Fix && c.Level == p.Level
		})
	})
}

func stateRetention(ctx context.Context, c *admin.Client, topic string) []finding.Finding {
	_, err := statetopic.Check(ctx, c.Kafka(), StateSpec(topic))
	if errclass.Denied(err) {
		return admin.Check{Subject: "the retention of topic " + topic, Right: minISRCheck.Right}.Denied()
	}
	invalid, isInvalid := errors.AsType[*statetopic.InvalidError](err)
	if !isInvalid { // the cluster's checks report an outage
		return nil
	}
	return []finding.Finding{InvalidStateTopic(topic, invalid)}
}

func stateGap(ctx context.Context, c *admin.Client, topic string) []finding.Finding {
	gap, _ := statetopic.Read(ctx, c.Kafka(), topic, admin.RoleTimeout, func(*kgo.Record) {}) // as in stateRetention
	if gap == nil {
		return nil
	}
	return []finding.Finding{StateGap(gap)}
}

// deletedSQLCatalog is for a cluster that lists only the reports of the SQL runners, who write none without a catalog.
func deletedSQLCatalog(ctx context.Context, c *admin.Client) []finding.Finding {
	_, err := statetopic.Check(ctx, c.Kafka(), statetopic.Spec{Name: admin.SQLCatalogName, AnyPolicy: true})
	if !errors.Is(err, statetopic.ErrMissing) { // the ACLs hide it
		return nil
	}
	const reports = admin.SQLCatalogName + "_status"
	listed, err := c.ReadOffsetRanges(ctx, []string{reports})
	if err != nil || listed.Gaps.Of(reports, 0).Count(0, listed.Stable[reports][0].Offset) == 0 {
		return nil
	}
	return []finding.Finding{DeletedSQLCatalog()}
}
