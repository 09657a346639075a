package mirror

import (
	"strings"

	"ottla.dev/ottla/connect"
)

const heartbeatsTopic = "heartbeats"

// policy is a replication policy: it names the topics of a flow.
type policy struct {
	sourceAlias, targetAlias string
	separator                string
	internalSeparator        string // in the names of the checkpoints and offset-syncs topics
	identity                 bool   // topics keep their names, except those of heartbeats
}

func newPolicy(cfg connect.Config) policy {
	p := policy{
		sourceAlias: cfg.String("source.cluster.alias"), targetAlias: cfg.String("target.cluster.alias"),
		separator: cfg.String("replication.policy.separator"), internalSeparator: ".",
		identity: cfg.String("replication.policy.class") == identityPolicy,
	}
	if cfg.Bool("replication.policy.internal.topic.separator.enabled") {
		p.internalSeparator = p.separator
	}
	return p
}

func (p policy) prefixed(topic string) bool {
	return !p.identity || strings.HasSuffix(topic, heartbeatsTopic)
}

// remote returns the name of a topic's copy.
func (p policy) remote(topic string) string {
	if !p.prefixed(topic) {
		return topic
	}
	return p.sourceAlias + p.separator + topic
}

// upstream splits the name of a remote topic into the cluster that it came from and its name there.
func (p policy) upstream(topic string) (alias, name string, ok bool) {
	if p.separator == "" || !p.prefixed(topic) {
		return "", "", false
	}
	alias, name, _ = strings.Cut(topic, p.separator)
	return alias, name, strings.ReplaceAll(name, p.separator, "") != ""
}

// origin returns a topic's name in the cluster where it was written, and reports whether it has
// passed through the target cluster, so that a copy would close a cycle.
func (p policy) origin(topic string) (original string, cycle bool) {
	for {
		alias, name, ok := p.upstream(topic)
		if !ok {
			return topic, cycle
		}
		topic = name
		cycle = cycle || alias == p.targetAlias
	}
}

func (p policy) internalName(parts ...string) string {
	return strings.Join(append(parts, "internal"), p.internalSeparator)
}

func (p policy) checkpointsTopic() string { return p.internalName(p.sourceAlias, "checkpoints") }

// syncsTopic returns the name of the offset-syncs topic, which has the alias of the other cluster.
func (p policy) syncsTopic(location string) string {
	if location == source {
		return p.internalName("mm2-offset-syncs", p.targetAlias)
	}
	return p.internalName("mm2-offset-syncs", p.sourceAlias)
}

func (p policy) isInternal(topic string) bool {
	return strings.HasPrefix(topic, "__") || strings.HasPrefix(topic, ".") ||
		strings.HasPrefix(topic, "mm2") && strings.HasSuffix(topic, p.internalName("")) ||
		strings.HasSuffix(topic, p.internalName("", "checkpoints"))
}

// selector returns the function that decides whether the source connector mirrors a topic.
func (p policy) selector(cfg connect.Config) func(string) bool {
	wanted := filter(cfg, "topics")
	heartbeats := cfg.Bool("heartbeats.replication.enabled") && p.separator != ""
	return func(topic string) bool {
		original, cycle := p.origin(topic)
		return (wanted(topic) || heartbeats && original == heartbeatsTopic) && !p.isInternal(topic) && !cycle
	}
}
