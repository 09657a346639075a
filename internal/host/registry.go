package host

import (
	"cmp"
	"context"
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"ottla.dev/ottla/internal/client"
	"ottla.dev/ottla/internal/client/clientfile"
	"ottla.dev/ottla/internal/client/httpauth"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/registry"
	"ottla.dev/ottla/internal/sys/vfs"
)

// RegistryKind describes a schema registry.
func RegistryKind() Kind {
	return Kind{
		name: "registry", ClientPrefix: "kafkastore.", need: httpauth.RegistryPermission,
		risk: "read, change and delete all schemas", portKey: "port", port: "8081", advertisedKey: "host.name",
		Enable: config.OttlaRegistryEnable, file: config.OttlaRegistryConfig, listener: config.OttlaRegistryListener,
		differences: registryDifferences,
	}
}

// StartRegistry is the Starter of a schema registry.
func StartRegistry(ctx context.Context, raw Properties, l Launch) (*Server, error) {
	props, err := raw.Resolved()
	if err != nil {
		return nil, err
	}
	k := RegistryKind()
	for _, warning := range k.differences(props) {
		l.Log.Warn(warning)
	}
	kafka := props.Under(k.ClientPrefix)
	opts, err := client.Options(kafka, vfs.OS())
	if err != nil {
		return nil, err
	}
	opts = append(opts, l.stateOptions(kafka)...)
	cfg := func(metrics prometheus.Registerer) registry.Config {
		return registry.Config{Properties: props, ClientOptions: opts, Log: l.Log, Metrics: metrics}
	}
	open := func(ctx context.Context, _ string, metrics prometheus.Registerer, waiting func(error)) (backend, error) {
		own := cfg(metrics)
		own.Waiting = waiting
		return registry.Open(ctx, own)
	}
	openReader := func(ctx context.Context, metrics prometheus.Registerer, cause error) (backend, error) {
		own := cfg(metrics)
		own.ReadOnly = cause
		return registry.Open(ctx, own)
	}
	started, err := k.start(ctx, props, l, registryTopics(props), open, openReader)
	if err != nil {
		return nil, err
	}
	started.ofNode = l.node != nil && isClientOf(*l.node, kafka)
	return started, nil
}

// registryTopics returns the schema topic and the ID topic of a registry.
func registryTopics(props Properties) []string {
	topic := cmp.Or(strings.TrimSpace(props["kafkastore.topic"]), "_schemas")
	return []string{topic, model.RegistryIDsPrefix + topic}
}

// registryDifferences warns of the properties with which Confluent's registry would store other schemas.
func registryDifferences(props Properties) (warnings []string) {
	const writes = "every instance writes to its own kafkastore.topic; to stop changes, set the mode READONLY"
	for _, p := range []struct{ name, harmless, difference string }{
		{"kafkastore.update.handlers", "", "Java classes cannot be loaded, so no handler sees a change"},
		{"leader.eligibility", "true", writes},
		{"master.eligibility", "true", writes},
		{"schema.providers", "", "Java classes cannot be loaded, so the types are AVRO, JSON and PROTOBUF"},
		{"schema.validate.fields", "false", "a schema may have a field that its metadata reserves"},
		{"schema.validate.new.schemas", "true", "to accept invalid defaults, set validateNewSchemas with PUT /config"},
	} {
		if !strings.EqualFold(cmp.Or(props[p.name], p.harmless), p.harmless) {
			warnings = append(warnings, clientfile.NotObeyed(p.name, p.difference))
		}
	}
	return warnings
}
