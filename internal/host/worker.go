package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/client/httpauth"
	"ottla.dev/ottla/internal/client/restclient"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/session"
	"ottla.dev/ottla/internal/sys/build"
	"ottla.dev/ottla/internal/worker"
)

// WorkerKind describes a Connect worker.
func WorkerKind() Kind {
	own := []string{"allowed.env", "allowed.paths"}
	for _, p := range worker.Properties() {
		if strings.HasPrefix(p.Name, worker.JavaPrefix) {
			own = append(own, strings.TrimPrefix(p.Name, "ottla.connect."))
		}
	}
	return Kind{
		name: "connect", need: httpauth.ConnectPermission, own: own,
		risk:    "read the passwords in connector configs, and run connectors with the worker's access to topics, files and hosts",
		hostKey: "rest.host.name", portKey: "rest.port", port: "8083", advertisedKey: "rest.advertised.host.name",
		Enable: config.OttlaConnectEnable, file: config.OttlaConnectConfig, listener: config.OttlaConnectListener,
	}
}

// StartWorker is the Starter of a Connect worker.
func (p Program) StartWorker(ctx context.Context, raw Properties, l Launch) (*Server, error) {
	props, referenced, err := raw.resolve()
	if err != nil {
		return nil, err
	}
	if l.embedded { // retrying would not help
		if err := checkWorkerProperties(props); err != nil {
			return nil, err
		}
	}
	var owners worker.Owners
	if isViaNode(l.node, props) {
		if err := checkOwners(*l.node, props[worker.JavaPrefix+"url"] != ""); err != nil {
			return nil, err
		}
		owners = l.owners
		l.owners.runsConnectors.Store(true)
	}
	access := l.Protected.access(props, referenced)
	if _, set := props["admin.listeners"]; set {
		l.Log.Warn("admin.listeners has no effect; /admin is served by the same listeners as the rest")
	}
	var own *Server
	tables := l.catalog
	if tables == nil {
		if own, err = StartOwnCatalog(ctx, props, access, l); err != nil {
			return nil, err
		}
		tables = own
	}
	files := defaultFiles(props, l)
	started, err := WorkerKind().start(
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
				Plugins:    p.Plugins(),
				Log:        l.Log,
				Version:    build.Name(),
				WorkerID:   workerID(props, url),
				Access:     allowed,
				Metrics:    metrics,
				Waiting:    waiting,
				Iceberg:    SupervisedCatalog{tables},
				Registry:   l.localRegistryFor(props).route(),

				DeclareTables: declareCaptured,
				ClientOptions: l.stateOptions(props),
				Owners:        owners,
				IsAnonymous:   anonymousCheck(l.node, props),
			})
		},
		nil,
	)
	if err != nil {
		return nil, errors.Join(err, own.Close(ctx))
	}
	started.iceberg = own
	started.files = files
	return started, nil
}

// declareCaptured is worker.Config.DeclareTables.
func declareCaptured(ctx context.Context, connect func(...kgo.Opt) (*kgo.Client, error), c restclient.Capture) error {
	const requestTimeout = 30 * time.Second
	s := &session.Session{Connect: connect, Timeout: requestTimeout}
	declared, err := s.DeclareCaptured(ctx, c, sql.Options{}, nil)
	for _, t := range declared {
		if t.Err != nil && err == nil {
			err = fmt.Errorf("%s: %w", t.Source.Name, t.Err)
		}
	}
	return err
}

// defaultFiles returns the directory that connectors may use although no property names it, or "".
func defaultFiles(props Properties, l Launch) string {
	_, isSet := props[string(config.OttlaConnectAllowedPaths)]
	if isSet || l.node == nil || !offersServices(l.node.Settings) {
		return ""
	}
	dir, err := usableBesideData(l.node.Settings, filesDir)
	if err != nil {
		l.Log.Info("connectors have no default directory for files", "cause", err)
	}
	return dir
}

// createFiles returns the allowed paths of a worker with the default directory. Most connectors work without one.
func createFiles(l Launch) []string {
	dir, err := createBesideData(l.node.Settings, filesDir)
	if err != nil {
		l.Log.Warn("connectors cannot use files; set "+string(config.OttlaConnectAllowedPaths), "error", err)
		return nil
	}
	return []string{dir}
}

// keystores returns the files with private keys that props name.
func keystores(props Properties) (paths []string) {
	for name, value := range props {
		if strings.HasSuffix(name, "ssl.keystore.location") {
			paths = append(paths, value)
		}
	}
	return paths
}

// workerID returns the advertised host:port of the REST interface.
func workerID(props Properties, listener string) string {
	u, err := url.Parse(listener)
	if err != nil {
		return listener
	}
	host := u.Hostname()
	if machine, err := os.Hostname(); err == nil && net.ParseIP(host).IsUnspecified() {
		host = machine
	}
	return net.JoinHostPort(cmp.Or(props["rest.advertised.host.name"], host),
		cmp.Or(props["rest.advertised.port"], u.Port()))
}

func checkWorkerProperties(props Properties) error {
	if _, problems := worker.Properties().Parse(props); connect.Errors(problems) != nil {
		return fmt.Errorf("%w: %w", worker.ErrInvalidProperties, connect.Errors(problems))
	}
	return nil
}
