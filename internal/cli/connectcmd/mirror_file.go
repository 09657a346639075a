package connectcmd

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/host"
	"ottla.dev/ottla/internal/worker"
	"ottla.dev/ottla/internal/worker/spec"
)

// The names of a flow's connectors, which are also the simple names of their classes.
const (
	mirrorSource     = "MirrorSourceConnector"
	mirrorCheckpoint = "MirrorCheckpointConnector"
	mirrorHeartbeat  = "MirrorHeartbeatConnector"
)

// mirrorFlow is the worker and the connectors that replicate one cluster to another.
type mirrorFlow struct {
	name       string // such as "a->b"
	enabled    bool   // otherwise it only writes heartbeats
	servers    string // of the target cluster
	worker     host.Properties
	connectors map[string]host.Properties // by name
}

// mirrorFile is a MirrorMaker 2 properties file. The flows get its raw values, so that a reference
// to a secret is stored in the config topic, and not the secret.
type mirrorFile struct {
	raw, resolved host.Properties
	clusters      []string
	plugins       connect.Plugins // with only MirrorMaker's connectors
}

func parseMirrorFile(raw host.Properties, plugins connect.Plugins) (*mirrorFile, error) {
	resolved, err := raw.Resolved()
	if err != nil {
		return nil, err
	}
	m := &mirrorFile{
		raw:      raw,
		resolved: resolved,
		clusters: slices.Compact(slices.Sorted(slices.Values(resolved.List("clusters")))),
		plugins:  plugins,
	}
	if len(m.clusters) < 2 {
		return nil, errors.New(
			"the property clusters must list the aliases of at least two clusters, such as clusters=primary,backup")
	}
	m.plugins.Connectors = nil
	for _, name := range []string{mirrorSource, mirrorCheckpoint, mirrorHeartbeat} {
		class, err := spec.FindConnector(plugins.Connectors, "org.apache.kafka.connect.mirror."+name)
		if err != nil {
			return nil, err
		}
		m.plugins.Connectors = append(m.plugins.Connectors, class)
	}
	return m, nil
}

func (m *mirrorFile) pairs(visit func(source, target string)) {
	for _, source := range m.clusters {
		for _, target := range m.clusters {
			if source != target {
				visit(source, target)
			}
		}
	}
}

// flag returns the first of the boolean properties that is set.
func (m *mirrorFile) flag(otherwise bool, names ...string) bool {
	for _, name := range names {
		if value := m.resolved[name]; value != "" {
			return strings.EqualFold(value, "true")
		}
	}
	return otherwise
}

func (m *mirrorFile) enabled(source, target string) bool {
	return m.flag(false, source+"->"+target+".enabled", "enabled")
}

// flows returns the flows into the target clusters, or into all if there are none. A pair of
// clusters that is not enabled still has a flow, which writes the heartbeats that the opposite flow
// mirrors.
func (m *mirrorFile) flows(targets []string) (flows []mirrorFlow, _ error) {
	for _, target := range targets {
		if !slices.Contains(m.clusters, target) {
			return nil, command.UsageErrorf("unknown cluster %q in --clusters: expected one of %s",
				target, strings.Join(m.clusters, ", "))
		}
	}
	var errs []error
	m.pairs(func(source, target string) {
		name := source + "->" + target
		value := m.resolved[name+".enabled"]
		if value != "" && !strings.EqualFold(value, "true") && !strings.EqualFold(value, "false") {
			errs = append(errs, fmt.Errorf("%s.enabled: must be true or false", name))
		}
		runs := m.flag(false, name+".enabled") ||
			m.flag(true, name+".emit.heartbeats.enabled", "emit.heartbeats.enabled")
		if runs && (len(targets) == 0 || slices.Contains(targets, target)) {
			f := mirrorFlow{
				name:       name,
				enabled:    m.enabled(source, target),
				servers:    cluster(m.resolved, target)["bootstrap.servers"],
				worker:     m.workerProperties(source, target),
				connectors: map[string]host.Properties{},
			}
			for _, class := range m.plugins.Connectors {
				props := m.connectorProperties(source, target, class)
				f.connectors[props["name"]] = props
			}
			flows = append(flows, f)
			errs = append(errs, m.check(f, source, target))
		}
	})
	if err := errors.Join(errs...); err != nil {
		return nil, err
	}
	if len(flows) == 0 {
		return nil, fmt.Errorf(
			"no replication flow to run: enable one into a selected cluster, such as %s->%s.enabled=true",
			m.clusters[0], m.clusters[1])
	}
	return flows, nil
}

func isConnectionProperty(name string) bool {
	return name == "bootstrap.servers" || name == "security.protocol" || strings.HasPrefix(name, "ssl.") ||
		strings.HasPrefix(name, "sasl.")
}

func hasAnyPrefix(name string, prefixes ...string) bool {
	return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
}

// cluster returns the properties with a cluster's prefix, and the connection properties without one.
func cluster(p host.Properties, alias string) host.Properties {
	props := host.Properties{}
	for name, value := range p {
		if isConnectionProperty(name) {
			props[name] = value
		}
	}
	maps.Copy(props, p.Under(alias+"."))
	return props
}

// forEveryWorker reports whether a property without a prefix applies to the workers.
func forEveryWorker(name string) bool {
	return hasAnyPrefix(
		name,
		"offset.storage.",
		"config.storage.", "status.storage.",
		"key.converter", "value.converter",
		"header.converter", "task.",
		"worker.", "config.providers",
	)
}

// forEveryConnector reports whether a property without a prefix applies to the connectors. As in
// Apache Kafka, those that only a source connector has in Connect do not.
func (m *mirrorFile) forEveryConnector(name string) bool {
	if hasAnyPrefix(name, "exactly.once.", "transaction.", "topic.creation.", "offsets.storage.") ||
		slices.Contains([]string{"name", "connector.class", "use.defaults.from"}, name) {
		return false
	}
	def := spec.Common(false)
	for _, class := range m.plugins.Connectors {
		def = append(def, class.Config...)
	}
	p, known := def.Lookup(name)
	return known && !strings.Contains(p.Name, "*") && !isConnectionProperty(name)
}

func (m *mirrorFile) workerProperties(source, target string) host.Properties {
	const bytes = "org.apache.kafka.connect.converters.ByteArrayConverter"
	props := host.Properties{
		"client.id": source + "->" + target, "group.id": source + "-mm2",
		"config.storage.topic": "mm2-configs." + source + ".internal",
		"offset.storage.topic": "mm2-offsets." + source + ".internal",
		"status.storage.topic": "mm2-status." + source + ".internal",
		"key.converter":        bytes,
		"value.converter":      bytes,
		"header.converter":     bytes,
	}
	maps.Copy(props, cluster(m.raw, target))
	delete(props, "alias")
	for name, value := range m.raw {
		if forEveryWorker(name) {
			props[name] = value
		}
	}
	return props
}

// connectorProperties returns the config of one connector of a flow. It is stored in the target
// cluster, so it has the source cluster's credentials only if the connector needs them.
func (m *mirrorFile) connectorProperties(source, target string, class connect.Connector) host.Properties {
	own := class.Class[strings.LastIndexByte(class.Class, '.')+1:]
	props := host.Properties{"source.cluster.alias": source, "target.cluster.alias": target, "enabled": "false"}
	for name, value := range m.raw {
		if m.forEveryConnector(name) {
			props[name] = value
		}
	}
	for side, alias := range map[string]string{"source": source, "target": target} {
		for name, value := range cluster(m.raw, alias) {
			if isConnectionProperty(name) || name == "alias" {
				props[side+".cluster."+name] = value
			} else if hasAnyPrefix(name, "producer.", "consumer.", "admin.") {
				props[side+"."+name] = value
			}
		}
	}
	maps.Copy(props, m.raw.Under(source+"->"+target+"."))
	idle := own != mirrorHeartbeat && !m.enabled(source, target)
	maps.DeleteFunc(props, func(name, _ string) bool {
		if name == "enabled" || strings.HasSuffix(name, ".cluster.alias") {
			return false
		}
		return idle || own == mirrorHeartbeat && strings.HasPrefix(name, "source.")
	})
	props["name"] = own
	props["connector.class"] = class.Class
	return props
}

// check finds the errors of a flow that need no cluster.
func (m *mirrorFile) check(f mirrorFlow, source, target string) error {
	for _, alias := range []string{source, target} {
		if cluster(m.resolved, alias)["bootstrap.servers"] == "" && (alias == target || f.enabled) {
			return fmt.Errorf("flow %s: %s.bootstrap.servers is missing", f.name, alias)
		}
	}
	resolve := func(props host.Properties) host.Properties {
		all := maps.Clone(props)
		for name, value := range f.worker {
			if strings.HasPrefix(name, "config.providers") {
				all[name] = value
			}
		}
		if resolved, err := all.Resolved(); err == nil {
			return resolved
		}
		return all // the worker reports the reference
	}
	workerProps := resolve(f.worker)
	_, problems := worker.Properties().Parse(workerProps)
	for _, class := range m.plugins.Connectors {
		props := resolve(m.connectorProperties(source, target, class))
		for _, p := range spec.Parse(m.plugins, class, props, workerProps).Problems {
			if !slices.Contains(problems, p) {
				problems = append(problems, p)
			}
		}
	}
	if err := connect.Errors(problems); err != nil {
		return fmt.Errorf("flow %s: %s", f.name, spec.Redactor(spec.Secrets(nil, m.resolved))(err.Error()))
	}
	return nil
}

// warnings returns the properties that have no effect, and the flows that are probably mistakes.
func (m *mirrorFile) warnings() (all []string) {
	prefixes := []string{"rest.", "listeners", "dedicated.mode.", "metric", "plugin."} // these need no warning
	anyEnabled := false
	for _, alias := range m.clusters {
		prefixes = append(prefixes, alias+".")
	}
	m.pairs(func(source, target string) {
		prefixes = append(prefixes, source+"->"+target+".")
		anyEnabled = anyEnabled || m.enabled(source, target)
		identity := func(source, target string) bool {
			class, own := m.resolved[source+"->"+target+".replication.policy.class"]
			if !own {
				class = m.resolved["replication.policy.class"]
			}
			return m.enabled(source, target) && strings.HasSuffix(class, "IdentityReplicationPolicy")
		}
		if source < target && identity(source, target) && identity(target, source) {
			all = append(all, fmt.Sprintf("%s and %s mirror each other with IdentityReplicationPolicy: "+
				"a topic that both flows select is copied back and forth without end", source, target))
		}
	})
	if !anyEnabled {
		all = append(all, fmt.Sprintf(
			"no flow is enabled, so only heartbeats are written; enable one, such as %s->%s.enabled=true",
			m.clusters[0], m.clusters[1]))
	}
	for _, name := range slices.Sorted(maps.Keys(m.raw)) {
		switch {
		case name == "clusters", hasAnyPrefix(name, prefixes...), isConnectionProperty(name), forEveryWorker(name),
			m.forEveryConnector(name):
		case strings.Contains(name, "->"):
			all = append(all, fmt.Sprintf("%s has no effect: its prefix is not a flow between two of the clusters %s",
				name, strings.Join(m.clusters, ", ")))
		default:
			all = append(all,
				name+" has no effect: a worker or client property needs the prefix of a cluster, and any other that of a flow")
		}
	}
	return all
}
