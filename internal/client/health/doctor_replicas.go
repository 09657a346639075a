package health

import (
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/metadata/defaults"
	"ottla.dev/ottla/internal/text/finding"
	"ottla.dev/ottla/internal/text/human"
)

// A topic keeps a replication factor or a min.insync.replicas that was stated, that was the default at its creation, or
// that the upgrade has stored for it. This file lists the topics that then survive less than the defaults would.

// listedTopics is how many topics a problem names.
const listedTopics = 10

// singleReplicas reports the topics that have a single replica in a cluster of several brokers.
func singleReplicas(s *admin.Cluster) []finding.Finding {
	single := topicsWith(s, func(p *admin.Partition) bool { return len(p.Target()) == 1 })
	if len(s.Brokers) < 2 || len(single) == 0 {
		return nil
	}
	return []finding.Finding{{
		Level: finding.Warn,
		What: fmt.Sprintf("%s with replication factor 1 (%s): a broker outage makes partitions unavailable, "+
			"and a disk failure loses their records", human.Count(len(single), "topic", "topics"), someOf(single)),
		Fix: fmt.Sprintf("add replicas with %s%s",
			finding.Ottla("cluster reassign %s --replication-factor %d --execute",
				single[0], defaults.Replicas(len(s.Brokers))),
			likewise(single)),
	}}
}

// singleAcknowledgements reports the topics whose own min.insync.replicas is below the default.
func singleAcknowledgements(s *admin.Cluster) []finding.Finding {
	lowered := topicsWith(s, func(p *admin.Partition) bool {
		isOwn := p.MinISRSource == kmsg.ConfigSourceDynamicTopicConfig
		return isOwn && p.MinISR < defaults.MinInsync(len(p.Target()), 0, 0)
	})
	if len(lowered) == 0 {
		return nil
	}
	return []finding.Finding{{
		Level: finding.Warn,
		What: fmt.Sprintf("%s with three or more replicas and min.insync.replicas=1 (%s): while the other replicas "+
			"are out of sync, a disk failure loses acknowledged records",
			human.Count(len(lowered), "topic", "topics"), someOf(lowered)),
		Fix: fmt.Sprintf("run %s%s",
			finding.Ottla("config delete topic %s min.insync.replicas", lowered[0]), likewise(lowered)),
	}}
}

// topicsWith returns the sorted names of the topics that have a matching partition.
func topicsWith(s *admin.Cluster, matches func(*admin.Partition) bool) (topics []string) {
	for i := range s.Partitions {
		if p := &s.Partitions[i]; matches(p) {
			topics = append(topics, p.Topic)
		}
	}
	return slices.Compact(topics)
}

func someOf(topics []string) string {
	if len(topics) > listedTopics {
		return strings.Join(topics[:listedTopics], ", ") + ", …"
	}
	return strings.Join(topics, ", ")
}

func likewise(topics []string) string {
	if len(topics) == 1 {
		return ""
	}
	return ", and likewise for the others"
}
