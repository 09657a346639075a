package bugreport

import (
	"cmp"
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/health"
	"ottla.dev/ottla/internal/client/servicetopic"
	"ottla.dev/ottla/internal/sys/ptr"
	"ottla.dev/ottla/internal/text/finding"
)

// This file collects what belongs to the whole cluster.

func (c *collector) collectHealth(ctx context.Context) {
	c.addJSON("cluster/partitions.json", c.cluster.Partitions)
	c.miss("running reassignments", c.cluster.ReassignmentsErr)
	c.miss("the list of controllers", c.cluster.QuorumErr)
	if c.cluster.QuorumDenied {
		c.miss("the list of controllers", errors.New("the request requires the right DESCRIBE on the cluster"))
	}
	// The groups are sampled twice, while the nodes record their profiles. All checks share one timeout, because each
	// would use up its own in a cluster that has lost its quorum.
	ctx, cancel := context.WithTimeout(ctx, c.CPUTime+c.admin.Timeout())
	defer cancel()
	found, err := health.Diagnose(ctx, c.admin, c.cluster, c.CPUTime)
	c.miss("some health checks", err)
	c.addJSON("cluster/health.json", append([]finding.Finding{}, admin.Summarize(found)...))
}

func (c *collector) topicNames(ctx context.Context) ([]string, error) {
	meta, err := admin.ReadMetadata(ctx, admin.AnyBroker(c.admin.Kafka()))
	return meta.Topics.Names(), err
}

// collectTopics stores the settings that each topic overrides.
func (c *collector) collectTopics(ctx context.Context) {
	ctx, cancel := c.admin.Step(ctx)
	defer cancel()
	names, failed := c.topicNames(ctx)
	topics := admin.Resources(kmsg.ConfigResourceTypeTopic, names)
	// Each result has the request's error too.
	results, _ := admin.Configs(ctx, admin.AnyBroker(c.admin.Kafka()), admin.ConfigQuery{}, topics...)
	overrides := map[string]map[string]string{}
	for _, topic := range results {
		if topic.Err != nil {
			failed = cmp.Or(failed, topic.Err)
			continue
		}
		overrides[topic.Name] = map[string]string{}
		for _, e := range topic.Entries {
			if e.Source == kmsg.ConfigSourceDynamicTopicConfig {
				overrides[topic.Name][e.Name] = redactSetting(e.Name, ptr.Deref(e.Value), e.IsSensitive)
			}
		}
	}
	c.miss("the settings of some topics", failed)
	c.addJSON("cluster/topics.json", overrides)
}

func (c *collector) collectConnectors(ctx context.Context) {
	ctx, cancel := c.admin.Step(ctx)
	defer cancel()
	names, unlisted := c.topicNames(ctx)
	connectors, unread := servicetopic.Connectors(ctx, c.admin.Kafka(), names)
	c.miss("the settings of some connectors", cmp.Or(unlisted, unread))
	type entry struct {
		Name   string            `json:"name"`
		Config map[string]string `json:"config"`
	}
	all := []entry{}
	for _, connector := range connectors {
		all = append(all, entry{connector.Name, redactConnector(connector.Config)})
	}
	c.addJSON("cluster/connectors.json", all)
}
