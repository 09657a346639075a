package mirror

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/configdef"
	"ottla.dev/ottla/internal/data/loss"
	"ottla.dev/ottla/internal/text/java"
)

const (
	defaultPolicy  = javaPackage + "DefaultReplicationPolicy"
	identityPolicy = javaPackage + "IdentityReplicationPolicy"
	noJava         = "Java classes cannot be loaded"

	// The properties that divide the work between tasks.
	taskPartitions = "task.assigned.partitions"
	taskIndex      = "task.index"
	taskCount      = "task.count"

	// minInterval stands for an interval of 0 seconds.
	minInterval = 100 * time.Millisecond
)

func seconds(name, value, doc string) connect.Property {
	return connect.Property{
		Name:    name + ".interval.seconds",
		Type:    connect.PropertyLong,
		Default: value,
		Doc:     doc + " A negative value disables it.",
	}
}

func replicas(name, value, of string) connect.Property {
	return connect.Property{
		Name:    name,
		Type:    connect.PropertyInt,
		Default: value,
		Doc: "The replication factor of " + of + "; -1 is the broker's default. " +
			"If it is not set, an Ottla cluster keeps a replica on each broker, up to three.",
		Check: func(value string) error {
			if n, err := strconv.ParseInt(value, 10, 16); err != nil || n < -1 || n == 0 {
				return errors.New("must be between 1 and 32767, or -1 for the broker's default")
			}
			return nil
		},
	}
}

func patterns(name, value, doc string, formerNames ...string) connect.Property {
	return connect.Property{
		Name:    name,
		Aliases: formerNames,
		Type:    connect.PropertyList,
		Default: value,
		Doc:     doc,
		Check: func(value string) error {
			_, err := compileList(strings.Split(value, ","))
			return err
		},
	}
}

func fixedClass(name, class, instead string) connect.Property {
	return connect.Property{
		Name:        name,
		Type:        connect.PropertyClass,
		Default:     class,
		Unsupported: noJava + instead,
		Doc:         "A Java class that replaces the default.",
	}
}

// commonProperties are those of all three connectors.
func commonProperties() connect.ConfigDef {
	const security = "Its `security.protocol`, `ssl.*` and `sasl.*` properties."
	return slices.Concat(grouped("Clusters",
		connect.Property{
			Name: "source.cluster.alias",
			Doc:  "The name of the source cluster in topic names and offsets. It must be set, and may be empty.",
		},
		connect.Property{
			Name: "source.cluster.bootstrap.servers",
			Type: connect.PropertyList,
			Doc:  "The brokers of the source cluster.",
		},
		connect.Property{Name: "source.cluster.*", Doc: security},
		connect.Property{Name: "target.cluster.alias", Default: "target", Doc: "The name of the target cluster."},
		connect.Property{
			Name: "target.cluster.bootstrap.servers",
			Type: connect.PropertyList,
			Doc:  "The brokers of the target cluster. The default is the cluster to which the worker produces.",
		},
		connect.Property{Name: "target.cluster.*", Doc: security},
		connect.Property{Name: "consumer.*", Doc: "Properties of the connector's consumers, for both clusters."},
		connect.Property{
			Name: "producer.*",
			Doc:  "Connection properties of the producer of offset syncs. For the producer of records, use `producer.override.*`.",
		},
		connect.Property{
			Name: "admin.*",
			Doc:  "Connection properties of the connector's admin clients, for both clusters.",
		},
		connect.Property{
			Name: "*.consumer.*",
			Doc:  "`source.consumer.*` and `target.consumer.*` override `consumer.*` for one cluster.",
		},
		connect.Property{
			Name: "*.producer.*",
			Doc:  "`source.producer.*` and `target.producer.*` override `producer.*` for one cluster.",
		},
		connect.Property{
			Name: "*.admin.*",
			Doc:  "`source.admin.*` and `target.admin.*` override `admin.*` for one cluster.",
		},
		connect.Property{
			Name:    "admin.timeout.ms",
			Type:    connect.PropertyLong,
			Default: "60000",
			Check:   connect.AtLeast(1),
			Doc:     "The timeout of an administrative step, such as finding topics.",
		},
		fixedClass("forwarding.admin.class", "org.apache.kafka.clients.admin.ForwardingAdmin", ""),
	), grouped("Topic names",
		connect.Property{
			Name:    "replication.policy.class",
			Type:    connect.PropertyClass,
			Default: defaultPolicy,
			Values:  []string{defaultPolicy, identityPolicy},
			Doc:     "Whether remote topics have the source cluster's alias as a prefix (default) or keep their names (identity).",
		},
		connect.Property{
			Name:    "replication.policy.separator",
			Default: ".",
			Doc:     "The text between the alias and the topic's name.",
			Check:   checkName,
		},
		configdef.Flag(
			"replication.policy.internal.topic.separator.enabled",
			"true",
			"Whether the names of the checkpoints and offset-syncs topics use that separator instead of a dot.",
		),
	), grouped("Other",
		configdef.Flag("enabled", "true", "Whether the source and checkpoint connectors run tasks."),
		configdef.Flag(workerConvertersProperty, "false",
			"Whether a converter that the config does not name is the worker's, instead of `ByteArrayConverter`."),
		configdef.Ignored("metric*", "The worker reports the metrics."),
		configdef.Ignored("add.source.alias.to.metrics", "Metrics have the connector's name as a label."),
		configdef.Ignored("config.providers*", "The worker's config providers apply."),
		configdef.Ignored("security.protocol", "Set it with the prefix of a cluster."),
		configdef.Ignored("task.*", "The connector sets these properties for its tasks."),
	))
}

// mirroringProperties are those of the source and checkpoint connectors.
func mirroringProperties() connect.ConfigDef {
	return slices.Concat(commonProperties(), grouped("Topics",
		patterns("topics", ".*",
			"Names or regular expressions of the topics to mirror. A secret topic needs its name."),
		patterns("topics.exclude", `mm2.*\.internal,.*\.replica,__.*`,
			"Names or regular expressions of topics to leave out.", "topics.blacklist"),
		fixedClass("topic.filter.class", javaPackage+"DefaultTopicFilter", "; use topics and topics.exclude"),
	), grouped("Offset syncs",
		configdef.Flag("emit.offset-syncs.enabled",
			"true", "Whether the source connector writes offset syncs. Checkpoints need them."),
		connect.Property{
			Name:    "offset-syncs.topic.location",
			Default: source,
			Values:  []string{source, target},
			Doc:     "The cluster that has the offset-syncs topic.",
		},
	), grouped("Other", configdef.IgnoredInteger("consumer.poll.timeout.ms",
		"The consumer does not poll at an interval.")))
}

func sourceProperties() connect.ConfigDef {
	const excluded = `follower\.replication\.throttled\.replicas,leader\.replication\.throttled\.replicas,` +
		`message\.timestamp\.difference\.max\.ms,` +
		`message\.timestamp\.type,unclean\.leader\.election\.enable,min\.insync\.replicas`
	return slices.Concat(mirroringProperties(), grouped("Topics",
		replicas("replication.factor", "2", "new remote topics"),
		configdef.Flag("heartbeats.replication.enabled",
			"true", "Whether to mirror heartbeat topics even if the topic filter leaves them out."),
		configdef.Flag("refresh.topics.enabled", "true", "Whether to keep looking for new topics and partitions."),
		seconds("refresh.topics", "600", "How often to look for them."),
		connect.Property{
			Name:    loss.AcceptProperty,
			Type:    connect.PropertyInt,
			Default: "0",
			Check:   connect.AtLeast(0),
			Doc:     "A new number ends the warnings about records that were lost or repeated. Specific to Ottla.",
		},
	), grouped("Topic configs and ACLs",
		configdef.Flag("sync.topic.configs.enabled",
			"true", "Whether to keep the configs of remote topics equal to those of their source."),
		seconds("sync.topic.configs", "600", "How often to sync them."),
		patterns("config.properties.exclude",
			excluded, "Names or regular expressions of topic configs to leave out.", "config.properties.blacklist"),
		connect.Property{
			Name:    defaultsProperty,
			Default: target,
			Values:  []string{source, target},
			Doc: "The cluster whose default applies to a config that the source topic does not set. Unless you set " +
				"`target`, the configs that decide which records a topic keeps always follow the source.",
		},
		fixedClass("config.property.filter.class",
			javaPackage+"DefaultConfigPropertyFilter", "; use config.properties.exclude"),
		configdef.Ignored("use.incremental.alter.configs", "Configs are always altered incrementally."),
		configdef.Flag("sync.topic.acls.enabled", "true", "Whether to copy the ACLs of mirrored topics."),
		seconds("sync.topic.acls", "600", "How often to copy them."),
	), grouped("Offset syncs",
		replicas("offset-syncs.topic.replication.factor", "3", "the offset-syncs topic"),
		connect.Property{
			Name:    "offset.lag.max",
			Type:    connect.PropertyLong,
			Default: "100",
			Check:   connect.AtLeast(0),
			Doc:     "The number of records of a partition between two offset syncs.",
		},
	))
}

func checkpointProperties() connect.ConfigDef {
	return slices.Concat(mirroringProperties(), grouped("Groups",
		patterns("groups", ".*", "Names or regular expressions of the consumer groups whose offsets to translate."),
		patterns("groups.exclude", "console-consumer-.*,connect-.*,__.*",
			"Names or regular expressions of groups to leave out.", "groups.blacklist"),
		fixedClass("group.filter.class", javaPackage+"DefaultGroupFilter", "; use groups and groups.exclude"),
		configdef.Flag("refresh.groups.enabled", "true", "Whether to keep looking for new groups."),
		seconds("refresh.groups", "600", "How often to look for them."),
		configdef.Flag("emit.checkpoints.enabled", "true",
			"Whether to translate offsets. If not, the connector has no tasks."),
		seconds("emit.checkpoints", "60", "How often to translate them."),
		replicas("checkpoints.topic.replication.factor", "3", "the checkpoints topic"),
		configdef.Flag("sync.group.offsets.enabled",
			"false", "Whether to commit the translated offsets for groups that have no members in the target cluster."),
		seconds("sync.group.offsets", "60", "How often to commit them."),
	))
}

func heartbeatProperties() connect.ConfigDef {
	return slices.Concat(commonProperties(), grouped("Heartbeats",
		configdef.Flag("emit.heartbeats.enabled", "true",
			"Whether to write heartbeats. If not, the connector has no task."),
		seconds("emit.heartbeats", "1", "How often to write one."),
		replicas("heartbeats.topic.replication.factor", "3", "the heartbeats topic"),
	))
}

// withSiblings adds the properties of the other two connectors, which have no effect on this one.
// MirrorMaker gives all three the same config.
func withSiblings(def connect.ConfigDef) connect.ConfigDef {
	for _, p := range slices.Concat(sourceProperties(), checkpointProperties(), heartbeatProperties()) {
		if !slices.ContainsFunc(def, func(own connect.Property) bool { return own.Name == p.Name }) {
			def = append(def, connect.Property{
				Name:    p.Name,
				Aliases: p.Aliases,
				Type:    p.Type,
				Ignored: true,
				Group:   "Other",
				Doc:     "A property of another MirrorMaker connector.",
			})
		}
	}
	return def
}

// checkName checks text that becomes part of topic names.
func checkName(text string) error {
	if strings.ContainsFunc(text, func(c rune) bool {
		return !('a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9' || c == '.' || c == '_' ||
			c == '-')
	}) {
		return errors.New("must consist of letters, digits, '.', '_' and '-', because it becomes part of topic names")
	}
	return nil
}

// interval returns how often to perform the step whose properties start with name, or 0 for never.
func interval(cfg connect.Config, name string) time.Duration {
	n := cfg.Int(name + ".interval.seconds")
	if n < 0 || !cfg.Bool(name+".enabled") {
		return 0
	}
	return max(minInterval, time.Duration(min(n, math.MaxInt32))*time.Second)
}

// compileList returns an expression that matches what any of exprs does, or nil if there are none.
func compileList(exprs []string) (*regexp.Regexp, error) {
	var all []string
	for _, expr := range exprs {
		if expr = strings.TrimSpace(expr); expr != "" {
			all = append(all, expr)
		}
	}
	if len(all) == 0 {
		return nil, nil
	}
	return java.Pattern(strings.Join(all, "|"))
}

// matcher returns a function that reports whether a name matches a property's list of patterns.
func matcher(cfg connect.Config, property string) func(string) bool {
	re, _ := compileList(cfg.List(property)) // Property.Check has compiled it
	return func(name string) bool { return re != nil && re.MatchString(name) }
}

// filter returns the function that applies "topics" or "groups" and its list of exclusions.
func filter(cfg connect.Config, property string) func(string) bool {
	included := matcher(cfg, property)
	excluded := matcher(cfg, property+".exclude")
	return func(name string) bool { return included(name) && !excluded(name) }
}

// consumerConfig returns the properties of the consumer that reads the records to copy.
func consumerConfig(cfg connect.Config) (connect.Config, []connect.Problem) {
	number := func(name, value string) connect.Property {
		return connect.Property{Name: name, Type: connect.PropertyInt, Default: value, Check: connect.AtLeast(0)}
	}
	props := cfg.WithPrefix("consumer.")
	maps.Copy(props, cfg.WithPrefix("source.consumer."))
	consumer, problems := connect.ConfigDef{
		{Name: "isolation.level", Default: "read_committed", Values: []string{"read_uncommitted", "read_committed"}},
		{Name: "auto.offset.reset", Default: "earliest", Values: []string{"earliest", "latest", "none"}},
		{Name: "client.rack"},
		{Name: "interceptor.classes", Unsupported: noJava},
		number("fetch.max.bytes", "4194304"), number("max.partition.fetch.bytes", "1048576"),
		number("fetch.min.bytes", "1"), number("fetch.max.wait.ms", "500"),
	}.Parse(props)
	for i, p := range problems {
		problems[i].Property = "consumer." + p.Property
		if cfg.IsSet("source.consumer." + p.Property) {
			problems[i].Property = "source.consumer." + p.Property
		}
	}
	return consumer, problems
}

// taskNumber returns a numeric property that the connector has set for the task.
func taskNumber(cfg connect.Config, name string) (int, error) {
	n, err := strconv.Atoi(cfg.Original()[name])
	if err != nil || n < 0 {
		return 0, fmt.Errorf("invalid %s in the task's config: restart the connector", name)
	}
	return n, nil
}

func grouped(group string, def ...connect.Property) connect.ConfigDef {
	return configdef.Group(group, def)
}
