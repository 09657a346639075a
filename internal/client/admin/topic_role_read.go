package admin

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/sync/errgroup"

	"ottla.dev/ottla/internal/client/fetch"
)

const (
	// RoleTimeout limits each search for evidence of a role, so that a broker that is down delays little.
	RoleTimeout = 3 * time.Second
	// sampledRecords is how many records from the start of a partition may show the format of its topic.
	sampledRecords = 32
	// parallelSamples is how many topics are read at a time.
	parallelSamples = 8
	// maxSampledTopics is how many topics ServiceTopics reads.
	maxSampledTopics = 64
)

// TopicRoles returns the roles of those of the topics that exist and are not a user's. Beyond RoleByName,
// it uses what running Connect workers announce to their groups, and the first records of compacted
// topics, as far as the ACLs allow.
func (c *Client) TopicRoles(ctx context.Context, topics ...string) (map[string]TopicRole, error) {
	all, err := c.topicNames(ctx)
	if err != nil {
		return nil, err
	}
	roles := map[string]TopicRole{}
	var unknown []string
	for _, topic := range topics {
		if !all[topic] {
			continue
		}
		if role := RoleByName(topic, func(name string) bool { return all[name] }); role != UserTopic {
			roles[topic] = role
		} else {
			unknown = append(unknown, topic)
		}
	}
	compacted, undescribed := c.compactedTopics(ctx, unknown)
	maps.Copy(roles, c.rolesByRecords(ctx, compacted))
	if len(compacted) > 0 || undescribed {
		for topic, role := range c.announcedRoles(ctx) {
			if slices.Contains(unknown, topic) {
				roles[topic] = role
			}
		}
	}
	return roles, nil
}

// ServiceTopics is TopicRoles for a list of all topics, and omits those that RoleByName knows. It reads
// only topics with a suggestive name, because a cluster may have thousands of compacted ones.
func (c *Client) ServiceTopics(ctx context.Context) (map[string]TopicRole, error) {
	all, err := c.topicNames(ctx)
	if err != nil {
		return nil, err
	}
	roles := c.announcedRoles(ctx)
	candidates := slices.DeleteFunc(slices.Sorted(maps.Keys(all)), func(topic string) bool {
		known := IsInternalTopic(topic, roles, func(name string) bool { return all[name] })
		return known || !SuggestsService(topic)
	})
	compacted, _ := c.compactedTopics(ctx, candidates)
	maps.Copy(roles, c.rolesByRecords(ctx, compacted[:min(len(compacted), maxSampledTopics)]))
	return roles, nil
}

// IsInternalTopic reports whether a topic holds the state of Kafka, Connect, SQL, the schema registry or the Iceberg
// catalog, so that lists for people hide it. found is the result of ServiceTopics, and exists is as for RoleByName.
func IsInternalTopic(name string, found map[string]TopicRole, exists func(topic string) bool) bool {
	return found[name] != UserTopic || RoleByName(name, exists) != UserTopic
}

// SuggestsService reports whether a topic is named like one of a schema registry or of Connect.
func SuggestsService(topic string) bool {
	hints := []string{"schema", "registry", "connect", "config", "offset", "status"}
	lower := strings.ToLower(topic)
	return slices.ContainsFunc(hints, func(hint string) bool { return strings.Contains(lower, hint) })
}

// topicNames returns the topics that the user may describe.
func (c *Client) topicNames(ctx context.Context) (map[string]bool, error) {
	ctx, cancel := c.Step(ctx)
	defer cancel()
	topics, err := Topics(ctx, c.cl)
	names := make(map[string]bool, len(topics))
	for name := range topics {
		names[name] = true
	}
	return names, err
}

// compactedTopics returns those of the topics that are compacted. undescribed reports that the policy of
// some is not known.
func (c *Client) compactedTopics(ctx context.Context, topics []string) (compacted []string, undescribed bool) {
	ctx, cancel := context.WithTimeout(ctx, RoleTimeout)
	defer cancel()
	configs := c.retentionConfigs(ctx, topics...)
	for _, topic := range topics {
		if policyOf(configs[topic][cleanupPolicy].value).compact {
			compacted = append(compacted, topic)
		}
	}
	return compacted, len(configs) < len(topics)
}

// Permitted returns those of the topics on which the user may perform an operation. Asking first keeps
// denials, which the user did not cause, out of the cluster's audit log.
func (c *Client) Permitted(ctx context.Context, op kmsg.ACLOperation, topics []string) []string {
	allowed, _ := c.SplitByRight(ctx, op, topics)
	return allowed
}

// SplitByRight sorts topics by whether the user may perform an operation. It omits a topic if that is unknown.
func (c *Client) SplitByRight(ctx context.Context, op kmsg.ACLOperation, topics []string) (allowed, denied []string) {
	if len(topics) == 0 {
		return nil, nil
	}
	rights, _ := ReadTopicRights(ctx, c.cl, topics...)
	for _, t := range rights {
		switch {
		case t.Err != nil:
		case t.Allows(op):
			allowed = append(allowed, t.Name)
		default:
			denied = append(denied, t.Name)
		}
	}
	return allowed, denied
}

// announcedRoles returns the topics that Ottla's Connect workers name when they join their groups.
func (c *Client) announcedRoles(ctx context.Context) map[string]TopicRole {
	ctx, cancel := context.WithTimeout(ctx, RoleTimeout)
	defer cancel()
	roles := map[string]TopicRole{}
	groups, _ := c.GroupsByName(ctx) // after an error, it has the groups of the brokers that responded
	req := kmsg.NewPtrDescribeGroupsRequest()
	for _, g := range groups {
		if g.ProtocolType == "connect" {
			req.Groups = append(req.Groups, g.Group)
		}
	}
	if len(req.Groups) == 0 {
		return roles
	}
	resp, _ := req.RequestWith(ctx, c.cl) // likewise
	if resp == nil {
		return roles
	}
	kinds := map[string]TopicRole{
		"config": ConnectConfigsTopic,
		"offset": ConnectOffsetsTopic,
		"status": ConnectStatusTopic,
	}
	for _, g := range resp.Groups {
		for _, m := range g.Members {
			var claim struct{ Topics map[string]string }
			_ = json.Unmarshal(m.ProtocolMetadata, &claim) // that of a Java worker is not JSON
			for kind, topic := range claim.Topics {
				if role, known := kinds[kind]; known {
					roles[topic] = role
				}
			}
		}
	}
	return roles
}

// rolesByRecords reads the start of one partition of each topic.
func (c *Client) rolesByRecords(ctx context.Context, topics []string) map[string]TopicRole {
	ctx, cancel := context.WithTimeout(ctx, RoleTimeout)
	defer cancel()
	topics = c.Permitted(ctx, kmsg.ACLOperationRead, topics)
	if len(topics) == 0 {
		return nil
	}
	// After an error, these have the partitions whose leaders responded.
	starts, _ := c.adm.ListStartOffsets(ctx, topics...)
	ends, _ := c.adm.ListCommittedOffsets(ctx, topics...)

	roles := map[string]TopicRole{}
	var mu sync.Mutex
	var g errgroup.Group
	g.SetLimit(parallelSamples)
	for _, topic := range topics {
		g.Go(func() error {
			if role := c.sample(ctx, topic, starts[topic], ends[topic]); role != UserTopic {
				mu.Lock()
				defer mu.Unlock()
				roles[topic] = role
			}
			return nil
		})
	}
	_ = g.Wait() // no goroutine returns an error
	return roles
}

// sample returns the role that the first records of a topic's first non-empty partition show.
func (c *Client) sample(ctx context.Context, topic string, starts, ends map[int32]kadm.ListedOffset) (role TopicRole) {
	for _, partition := range slices.Sorted(maps.Keys(starts)) {
		start := starts[partition]
		end := ends[partition]
		if start.Err != nil || end.Err != nil || end.Offset <= start.Offset {
			continue
		}
		seen := 0
		enough := errors.New("enough records have been read")
		bounds := fetch.Range{From: fetch.At(start.Offset), To: end.Offset}
		source := fetch.NewTopic(fetch.Via(c.cl), topic)
		// A topic that cannot be read shows no role.
		_ = fetch.ReadRange(ctx, source, partition, bounds, fetch.Config{}, func(r *kgo.Record) error {
			seen++
			role = RoleByRecord(r.Key, r.Value)
			if role != UserTopic || seen == sampledRecords {
				return enough
			}
			return nil
		})
		if seen > 0 {
			break
		}
	}
	return role
}
