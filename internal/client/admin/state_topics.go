package admin

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/statetopic"
	"ottla.dev/ottla/internal/text/human"
)

// holdsState reports whether a service keeps its state in the topic through package statetopic.
func (r TopicRole) holdsState() bool {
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
		return !RoleByName(topic, exists).holdsState() && !roles[topic].holdsState()
	})

	ctx, cancel := context.WithTimeout(ctx, roleTimeout)
	defer cancel()
	readable := c.permitted(ctx, kmsg.ACLOperationRead, topics)
	found := make([][]Problem, len(topics))
	var wg sync.WaitGroup
	for i, topic := range topics {
		found[i] = s.fewStateReplicas(topic, replicas[topic])
		wg.Go(func() {
			found[i] = append(found[i], c.stateRetention(ctx, topic)...)
			// The registry writes lost IDs again.
			if slices.Contains(readable, topic) && RoleByName(topic, exists) != SchemaIDsTopic {
				found[i] = append(found[i], c.stateGap(ctx, topic)...)
			}
		})
	}
	wg.Wait()
	if exists(sqlCatalog+"_status") && !exists(sqlCatalog) {
		found = append(found, c.deletedSQLCatalog(ctx))
	}
	return slices.Concat(found...)
}

// fewStateReplicas reports a topic that has fewer replicas than the brokers' settings give a new one. Earlier releases
// created such topics while a cluster was starting.
func (s *Cluster) fewStateReplicas(topic string, replicas int) []Problem {
	configured := max(s.factors["default.replication.factor"], s.factors["transaction.state.log.replication.factor"])
	want := min(configured, statetopic.UsualReplicas, len(s.Brokers))
	if replicas >= want {
		return nil
	}
	return []Problem{{
		Level: Warn,
		What: fmt.Sprintf("topic %s holds the state of a service, but has %s where the brokers are configured for %d",
			topic, human.Count(replicas, "replica", "replicas"), configured),
		Fix: fmt.Sprintf("add replicas with `ottla cluster reassign %s --replication-factor %d --execute`", topic, want),
	}}
}

func (c *Client) stateRetention(ctx context.Context, topic string) []Problem {
	_, err := statetopic.Check(ctx, c.cl, statetopic.Spec{Name: topic, AllowUnlimited: true})
	if !errors.As(err, new(*statetopic.InvalidError)) { // the cluster's checks report an outage
		return nil
	}
	return []Problem{{Level: Warn, What: err.Error()}}
}

func (c *Client) stateGap(ctx context.Context, topic string) []Problem {
	gap, _ := statetopic.Read(ctx, c.cl, topic, roleTimeout, func(*kgo.Record) {}) // as in stateRetention
	if gap == nil {
		return nil
	}
	level := Warn
	if gap.Witnessed != "" {
		level = Bad
	}
	return []Problem{{Level: level, What: gap.Problem(), Fix: gap.Remedy()}}
}

// deletedSQLCatalog is for a cluster that lists only the reports of the SQL runners, who write none without a catalog.
func (c *Client) deletedSQLCatalog(ctx context.Context) []Problem {
	_, err := statetopic.Check(ctx, c.cl, statetopic.Spec{Name: sqlCatalog, AnyPolicy: true})
	if !errors.Is(err, statetopic.ErrMissing) { // the ACLs hide it
		return nil
	}
	if _, end, err := c.firstPartitionRange(ctx, sqlCatalog+"_status"); err != nil || end == 0 {
		return nil
	}
	lost := statetopic.LostError{Topic: sqlCatalog, Err: errors.New("it went missing after SQL runners had read it")}
	return []Problem{{
		Level: Bad,
		What:  lost.Error(),
		Fix: "restore it with `ottla topic undelete " + sqlCatalog + "`; " +
			"if SQL is no longer in use, run `ottla topic delete " + sqlCatalog + "_status`",
	}}
}
