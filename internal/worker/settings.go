package worker

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"os"
	"slices"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/client/clientfile"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/worker/spec"
	"ottla.dev/ottla/internal/worker/store"
	"ottla.dev/ottla/internal/worker/task"
)

// ErrInvalidProperties is wrapped by an error of Open that only a change of the properties can remove.
var ErrInvalidProperties = errors.New("invalid worker properties")

// This file defines and checks a worker's own properties. They have Kafka Connect's names, so that an existing
// connect-distributed.properties works. A property that only Java needs is ignored, and an unknown property causes a
// warning. But rest.extension.classes is an error, because ignoring it could silently turn off authentication.

const defaultGroup = "connect-cluster"

// Properties defines the properties of a worker. The caller implements the properties of the REST listener: listeners,
// rest.*, and ottla.connect.* other than JavaPrefix.
func Properties() connect.ConfigDef {
	millis := func(name, value, doc string) connect.Property {
		return connect.Property{
			Name:    name,
			Type:    connect.PropertyLong,
			Default: value,
			Check:   spec.Between(1, math.MaxInt32),
			Doc:     doc,
		}
	}
	count := func(name, value, doc string) connect.Property {
		return connect.Property{Name: name, Type: connect.PropertyInt, Default: value, Check: spec.Replicas, Doc: doc}
	}
	flag := func(name, doc string) connect.Property {
		return connect.Property{Name: name, Type: connect.PropertyBoolean, Default: "true", Doc: doc}
	}
	const jsonConverter = "org.apache.kafka.connect.json.JsonConverter"
	def := connect.ConfigDef{
		{
			Name:    "bootstrap.servers",
			Type:    connect.PropertyList,
			Default: "localhost:9092",
			Doc:     "The brokers to connect to.",
		},
		{Name: "group.id", Default: defaultGroup, Doc: "Workers with the same group ID share their connectors."},
		{Name: "client.id", Doc: "The client ID of the worker's own Kafka clients."},
		{Name: "config.storage.topic", Doc: "The topic of connector configs."},
		{Name: "offset.storage.topic", Doc: "The topic of source offsets."},
		{Name: "status.storage.topic", Doc: "The topic of statuses."},
		count("*.storage.replication.factor",
			"-1", "The replication factor of a new internal topic; -1 is the broker's default."),
		count("offset.storage.partitions", "5", "The partitions of a new offsets topic."),
		count("status.storage.partitions", "1", "The partitions of a new status topic."),
		{
			Name:    "key.converter",
			Type:    connect.PropertyClass,
			Default: jsonConverter,
			Doc:     "The default converter of keys.",
		},
		{
			Name:    "value.converter",
			Type:    connect.PropertyClass,
			Default: jsonConverter,
			Doc:     "The default converter of values.",
		},
		{
			Name:    "header.converter",
			Type:    connect.PropertyClass,
			Default: "org.apache.kafka.connect.storage.SimpleHeaderConverter",
			Doc:     "The default converter of headers.",
		},
		millis("offset.flush.interval.ms", "5000", "How often tasks commit offsets."),
		millis("task.shutdown.graceful.timeout.ms",
			"5000", "How long a stopping task may take to finish its writes and commit."),
		millis("session.timeout.ms", "6000",
			"How long after a worker's last heartbeat its tasks move to other workers."),
		millis("heartbeat.interval.ms", "1000", "The time between heartbeats, at most a third of the session timeout."),
		millis("rebalance.timeout.ms", "60000", "How long a rebalance waits for a worker."),
		millis("ottla.restart.backoff.ms",
			"1000", "The wait before a failed connector or task restarts. It doubles with each failure."),
		millis("ottla.restart.backoff.max.ms", "60000", "The longest such wait."),
		{
			Name:    "exactly.once.source.support",
			Default: "auto",
			Values:  []string{"auto", "disabled", "preparing", "enabled"},
			Doc: "Whether sources write records and offsets in transactions. With auto, the sources of files, " +
				"objects and table rows do so if they have the rights.",
		},
		{
			Name:    "connector.client.config.override.policy",
			Default: "All",
			Doc:     "Which client properties a connector may override: All, None, Principal or Allowlist.",
		},
		{
			Name: "connector.client.config.override.allowlist",
			Type: connect.PropertyList,
			Doc:  "The client properties that the policy Allowlist allows.",
		},
		flag("topic.creation.enable", "Whether sources create topics by their topic.creation.* properties."),
		flag("topic.tracking.enable", "Whether to record the topics that each connector uses."),
		flag("topic.tracking.allow.reset", "Whether that record may be reset."),
		{
			Name:    "config.providers",
			Type:    connect.PropertyList,
			Default: "env,file,directory",
			Doc:     "The providers of ${provider:...} references.",
		},
		{
			Name:        "rest.extension.classes",
			Unsupported: "Java classes cannot be loaded, and the REST interface would be left unprotected; use Ottla's own authentication",
		},
	}

	def = append(def, javaProperties()...)

	// Families of properties that are checked where they are used.
	for _, name := range []string{
		"config.providers.*", "*.converter.*", "*.storage.*", "producer.*", "consumer.*", "admin.*",
		"security.protocol", "ssl.*", "sasl.*",
	} {
		def = append(def, connect.Property{Name: name})
	}

	// Properties that belong to the caller or that only a Java worker needs. They are defined so that
	// the file of a Java worker causes no warnings about unknown properties.
	for _, name := range []string{
		"listeners", "listeners.*", "rest.*", "ottla.*", "access.control.*", "response.http.headers.config",
		"plugin.*", "connect.protocol",
		"scheduled.rebalance.max.delay.ms", "inter.worker.*", "worker.*", "offset.flush.timeout.ms", "metric*",
		"request.timeout.ms", "retry.*",
		"reconnect.*", "metadata.*", "connections.max.idle.ms", "*.buffer.bytes", "client.dns.lookup", "socket.*",
		"internal.*",
	} {
		def = append(def, connect.Property{Name: name, Ignored: true})
	}
	return def
}

// settings are a worker's checked properties.
type settings struct {
	connect.Config
	props   map[string]string // with references resolved, and with the default converters and providers
	secrets []string
	policy  string // the client override policy, in lower case
}

func parseSettings(cfg Config, log *slog.Logger) (*settings, error) {
	def := Properties()

	// config.Resolve and spec.Parse read the map and not the definition, so these defaults must be in
	// it.
	props := map[string]string{}
	for _, name := range []string{"config.providers", "key.converter", "value.converter", "header.converter"} {
		p, _ := def.Lookup(name)
		props[name] = p.Default
	}
	maps.Copy(props, cfg.Properties)
	props, err := config.Resolve(props, config.Sources{Env: os.LookupEnv, ReadFile: readFile})
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrInvalidProperties, err)
	}

	s := &settings{props: props, secrets: spec.Secrets(nil, props)}
	var problems []connect.Problem
	s.Config, problems = def.Parse(props)
	problems = slices.Concat(problems, s.check(cfg.Plugins), s.checkJava())
	for _, name := range slices.Sorted(maps.Keys(props)) {
		if _, known := def.Lookup(name); !known {
			problems = append(problems, connect.Problem{
				Property: name,
				Message:  "unknown property; it has no effect",
				Warning:  true,
			})
		}
	}

	for _, p := range problems {
		if p.Warning {
			log.Warn("worker property: "+p.Message, "property", p.Property)
		}
	}
	if err := connect.Errors(problems); err != nil {
		return nil, fmt.Errorf("%w: %s", ErrInvalidProperties, spec.Redactor(s.secrets)(err.Error()))
	}
	return s, nil
}

// check returns the problems that the definitions of single properties cannot find. It also sets s.policy.
func (s *settings) check(plugins connect.Plugins) (problems []connect.Problem) {
	fail := func(property, message string) {
		problems = append(problems, connect.Problem{Property: property, Message: message})
	}
	for _, property := range []string{"key.converter", "value.converter", "header.converter"} {
		plugin, err := spec.Find(plugins.Converters, s.String(property))
		if err != nil {
			fail(property, err.Error())
		}
		_, own := plugin.Config.Parse(s.WithPrefix(property + "."))
		problems = append(problems, prefixed(property+".", own)...)
	}
	for _, kind := range clientKinds() {
		problems = append(problems, prefixed(kind+".", checkClient(kind, s.WithPrefix(kind+".")))...)
	}

	// The policy is a short name such as All, or the name of Java's class, with or without its
	// package.
	const policy = "connector.client.config.override.policy"
	class := s.String(policy)
	s.policy = strings.ToLower(strings.TrimSuffix(class[strings.LastIndexByte(class, '.')+1:],
		"ConnectorClientConfigOverridePolicy"))
	if !slices.Contains([]string{"all", "none", "principal", "allowlist"}, s.policy) {
		fail(policy, "must be All, None, Principal or Allowlist")
	}

	if s.String("group.id") == "" {
		fail("group.id", "must not be empty")
	}
	if c, o, t := s.topic("config").Name, s.topic("offset").Name, s.topic("status").Name; c == o || c == t || o == t {
		fail("config.storage.topic", "the config, offset and status topics must be three different topics")
	}
	if s.IsSet("offset.storage.file.filename") {
		problems = append(problems, connect.Problem{
			Property: "offset.storage.file.filename", Warning: true,
			Message: "the file is not read; offsets are stored in topic " + s.topic("offset").Name,
		})
	}
	return problems
}

func prefixed(prefix string, problems []connect.Problem) []connect.Problem {
	for i := range problems {
		problems[i].Property = prefix + problems[i].Property
	}
	return problems
}

// checkClient checks the properties of a Kafka client.
func checkClient(kind string, props map[string]string) []connect.Problem {
	def := task.ClientDef(kind)
	_, problems := def.Parse(props)
	for _, name := range slices.Sorted(maps.Keys(props)) {
		p, known := def.Lookup(name)
		differs := clientfile.Difference(clientfile.Role(kind), name, props[name])
		// admin.listeners is a property of Java's REST server, which only shares the prefix of the admin client.
		if !known && name != "listeners" {
			problems = append(problems, connect.Problem{
				Property: name,
				Message:  "unknown client property; it has no effect",
				Warning:  true,
			})
		} else if p.Ignored && differs != "" {
			problems = append(problems, connect.Problem{Property: name, Message: differs, Warning: true})
		}
	}
	return problems
}

// StateTopics returns the config topic and the offsets topic of a worker with these resolved properties.
func StateTopics(props map[string]string) (configs, offsets store.Topic) {
	var s settings
	s.Config, _ = Properties().Parse(props) // Open reports the problems
	return s.topic("config"), s.topic("offset")
}

// StateTopicNames returns the names of the config, offsets and status topics of a worker with the given properties.
func StateTopicNames(props map[string]string) []string {
	var s settings
	s.Config, _ = Properties().Parse(props) // Open reports the problems
	return []string{s.topic("config").Name, s.topic("offset").Name, s.topic("status").Name}
}

// topic describes the internal topic "config", "offset" or "status". Its default name starts with
// the group ID, so that two groups on one cluster do not share their state by accident.
func (s *settings) topic(kind string) store.Topic {
	props := s.WithPrefix(kind + ".storage.")
	prefix := s.String("group.id")
	if prefix == defaultGroup {
		prefix = "connect"
	}
	name := prefix + map[string]string{"config": "-configs", "offset": "-offsets", "status": "-status"}[kind]
	t := store.Topic{Name: cmp.Or(strings.TrimSpace(props["topic"]), name), Partitions: 1, Configs: props}

	// The value has already been checked against the pattern *.storage.replication.factor in Properties. If it is not
	// set, 0 lets package statetopic choose at least the broker's default.
	replicas, _ := connect.ConfigDef{
		{Name: "replication.factor", Type: connect.PropertyInt, Default: "0"},
	}.Parse(props)
	t.ReplicationFactor = int16(replicas.Int("replication.factor"))
	if kind != "config" {
		t.Partitions = int32(s.Int(kind + ".storage.partitions"))
	}

	// props is also t.Configs: all other properties with the prefix are topic configs (KIP-605).
	for _, name := range []string{"topic", "partitions", "replication.factor", "file.filename"} {
		delete(props, name)
	}
	return t
}

func (s *settings) exactlyOnce() bool { return s.String("exactly.once.source.support") == "enabled" }

// mayOverride applies connector.client.config.override.policy to a client property.
func (s *settings) mayOverride(name string) bool {
	switch s.policy {
	case "principal":
		return name == "security.protocol" || name == "sasl.mechanism" || name == "sasl.jaas.config"
	case "allowlist":
		return slices.Contains(s.List("connector.client.config.override.allowlist"), name)
	}
	return s.policy == "all"
}

func readFile(name string) ([]byte, error) { return vfs.ReadFile(vfs.OS(), name, config.MaxFile) }
