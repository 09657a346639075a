package services

import (
	"cmp"
	"context"
	"log/slog"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/client"
	"ottla.dev/ottla/internal/client/httpauth"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/registry"
	"ottla.dev/ottla/internal/sys/vfs"
)

const registryLong = `Runs a schema registry until it receives SIGTERM or Ctrl-C. It has the REST interface of Confluent
Schema Registry and stores schemas in the topic _schemas. Several instances may share the topic.

FILE has the registry's properties, such as kafkastore.bootstrap.servers; --set overrides it. The
REST interface and /metrics are on http://127.0.0.1:8081, unless listeners is set.

If the registry has credentials for the cluster, or with ottla.registry.authentication=basic,
requests need the password of a user of the cluster. Registering a schema then needs WRITE on the
subject's topic, and other changes need ALTER on the cluster.

A node without a properties file already has a registry at that address; see "ottla serve --help".`

func registryKind() kind {
	return kind{
		name: "registry", clientPrefix: "kafkastore.", need: httpauth.RegistryPermission,
		risk: "read, change and delete all schemas", portKey: "port", port: "8081", advertisedKey: "host.name",
		enable: config.OttlaRegistryEnable, file: config.OttlaRegistryConfig, listener: config.OttlaRegistryListener,
	}
}

func newRegistryServe(h command.Host) *cobra.Command {
	cmd := &cobra.Command{
		Use: "serve [FILE]", Short: "Run a schema registry", Long: registryLong, Args: command.Arguments(0, 1),
		Example: "  ottla registry serve\n  ottla registry serve schema-registry.properties\n  ottla registry serve -b kafka1:9092",
	}
	f := addServiceFlags(cmd, slog.LevelInfo)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return registryKind().serve(cmd.Context(), h, f, args, startRegistry)
	}
	return cmd
}

func startRegistry(ctx context.Context, raw properties, l launch) (*server, error) {
	props, err := raw.resolved()
	if err != nil {
		return nil, err
	}
	k := registryKind()
	kafka := props.under(k.clientPrefix)
	opts, err := client.Options(kafka, vfs.OS())
	if err != nil {
		return nil, err
	}
	opts = append(opts, l.stateOptions(kafka)...)
	cfg := func(metrics prometheus.Registerer) registry.Config {
		return registry.Config{Properties: props, ClientOptions: opts, Log: l.log, Metrics: metrics}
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
func registryTopics(props properties) []string {
	topic := cmp.Or(strings.TrimSpace(props["kafkastore.topic"]), "_schemas")
	return []string{topic, model.RegistryIDsPrefix + topic}
}
