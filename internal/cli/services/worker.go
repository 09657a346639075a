package services

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/url"
	"os"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/spf13/cobra"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/client/httpauth"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/sys/build"
	"ottla.dev/ottla/internal/worker"
)

const workerLong = `Runs a Connect worker until it receives SIGTERM or Ctrl-C. Workers with the same group.id share
their connectors, which are stored in the cluster.

FILE has the worker properties of Kafka Connect in distributed mode; --set overrides it. The REST
interface and /metrics are on http://127.0.0.1:8083, unless listeners is set.

Connectors can use only the files in ottla.connect.allowed.paths and the environment variables
in ottla.connect.allowed.env. Both are empty by default. If the worker has credentials for the
cluster, or with ottla.connect.authentication=basic, requests need the password of a user of the
cluster, and managing connectors needs ALTER on the cluster.

With ottla.connect.java.url, the worker hands each connector that needs a plugin which is not built
in to that Kafka Connect cluster, and shows the connectors of both runtimes together.

With ottla.iceberg.listener and ottla.iceberg.warehouse, the worker also serves the cluster's
Iceberg catalog.

A node without a properties file already has a worker at that address; see "ottla serve --help".`

func workerKind() kind {
	own := []string{"allowed.env", "allowed.paths"}
	for _, p := range worker.Properties() {
		if strings.HasPrefix(p.Name, worker.JavaPrefix) {
			own = append(own, strings.TrimPrefix(p.Name, "ottla.connect."))
		}
	}
	return kind{
		name: "connect", need: httpauth.ConnectPermission, own: own,
		risk:    "read the passwords in connector configs, and run connectors with the worker's access to topics, files and hosts",
		hostKey: "rest.host.name", portKey: "rest.port", port: "8083", advertisedKey: "rest.advertised.host.name",
		enable: config.OttlaConnectEnable, file: config.OttlaConnectConfig, listener: config.OttlaConnectListener,
	}
}

func (s services) newWorker(h command.Host) *cobra.Command {
	cmd := &cobra.Command{
		Use: "worker [FILE]", Short: "Run a Connect worker", Long: workerLong, Args: command.Arguments(0, 1),
		Example: `  ottla connect worker
  ottla connect worker worker.properties
  ottla connect worker -b kafka1:9092 --set ottla.connect.allowed.paths=/srv/export`,
	}
	f := addServiceFlags(cmd, slog.LevelInfo)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return workerKind().serve(cmd.Context(), h, f, args, s.startWorker)
	}
	return cmd
}

func (s services) startWorker(ctx context.Context, raw properties, l launch) (*server, error) {
	props, referenced, err := raw.resolve()
	if err != nil {
		return nil, err
	}
	if _, problems := worker.Properties().Parse(props); l.embedded && connect.Errors(problems) != nil { // retrying would not help
		return nil, fmt.Errorf("invalid worker properties: %w", connect.Errors(problems))
	}
	var owners worker.Owners
	if isViaNode(l.node, props) {
		if err := checkOwners(*l.node, props[worker.JavaPrefix+"url"] != ""); err != nil {
			return nil, err
		}
		owners = l.owners
	}
	access := l.protected.access(props, referenced)
	if _, set := props["admin.listeners"]; set {
		l.log.Warn("admin.listeners has no effect; /admin is served by the same listeners as the rest")
	}
	var own *server
	tables := l.catalog
	if tables == nil {
		if own, err = startOwnCatalog(ctx, props, access, l); err != nil {
			return nil, err
		}
		tables = own
	}
	files := defaultFiles(props, l)
	started, err := workerKind().start(
		ctx,
		props,
		l,
		worker.StateTopicNames(props),
		func(ctx context.Context, url string, metrics prometheus.Registerer, waiting func(error)) (backend, error) {
			allowed := access
			if files != "" {
				allowed.Paths = createFiles(l)
			}
			return worker.Open(ctx, worker.Config{
				Properties: raw,
				Plugins:    s.plugins(),
				Log:        l.log,
				Version:    build.Name(),
				WorkerID:   workerID(props, url),
				Access:     allowed,
				Metrics:    metrics,
				Waiting:    waiting,
				Iceberg:    supervisedCatalog{tables},
				Registry:   l.localRegistryFor(props).route(),

				ClientOptions: l.stateOptions(props),
				Owners:        owners,
				IsAnonymous:   anonymousCheck(l.node, props),
			})
		},
		nil,
	)
	if err != nil {
		return nil, errors.Join(err, own.close(ctx))
	}
	started.iceberg = own
	started.files = files
	return started, nil
}

// defaultFiles returns the directory that connectors may use although no property names it, or "".
func defaultFiles(props properties, l launch) string {
	_, isSet := props[string(config.OttlaConnectAllowedPaths)]
	if isSet || l.node == nil || !offersServices(l.node.Settings) {
		return ""
	}
	dir, err := usableBesideData(l.node.Settings, filesDir)
	if err != nil {
		l.log.Info("connectors have no default directory for files", "cause", err)
	}
	return dir
}

// createFiles returns the allowed paths of a worker with the default directory. Most connectors work without one.
func createFiles(l launch) []string {
	dir, err := createBesideData(l.node.Settings, filesDir)
	if err != nil {
		l.log.Warn("connectors cannot use files; set "+string(config.OttlaConnectAllowedPaths), "error", err)
		return nil
	}
	return []string{dir}
}

// keystores returns the files with private keys that props name.
func keystores(props properties) (paths []string) {
	for name, value := range props {
		if strings.HasSuffix(name, "ssl.keystore.location") {
			paths = append(paths, value)
		}
	}
	return paths
}

// workerID returns the advertised host:port of the REST interface.
func workerID(props properties, listener string) string {
	u, err := url.Parse(listener)
	if err != nil {
		return listener
	}
	host := u.Hostname()
	if machine, err := os.Hostname(); err == nil && net.ParseIP(host).IsUnspecified() {
		host = machine
	}
	return net.JoinHostPort(
		cmp.Or(props["rest.advertised.host.name"], host), cmp.Or(props["rest.advertised.port"], u.Port()),
	)
}
