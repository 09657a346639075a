package services

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"ottla.dev/ottla/internal/cli"
	"ottla.dev/ottla/internal/cli/services/workcheck"
	"ottla.dev/ottla/internal/kafka/config"
)

// embedded are the servers inside a node.
type embedded struct {
	servers []*server
	iceberg *catalogServer // of a node without a worker
	console *nodeConsole   // nil until the servers have started
	watcher *workcheck.Watcher
}

// Embed starts the services that a node's properties enable. They are ordinary clients of the node.
func (s services) Embed(ctx context.Context, n cli.Node) (cli.Embedded, error) {
	if n.Settings.String(config.OttlaSQLListener) != "" && !n.Settings.Bool(config.OttlaSQLEnable) {
		return nil, fmt.Errorf("%s requires %s=true", config.OttlaSQLListener, config.OttlaSQLEnable)
	}
	var running embedded
	files := protected{secret: slices.Concat(n.Settings.LogDirs(), n.Referenced, []string{
		n.Settings.MetadataLogDir(), n.File, n.Settings.String(config.OttlaConnectConfig),
	})}
	files.add(n.Settings.Static())
	files.addFile(n.Settings.String(config.OttlaRegistryConfig))
	files.addFile(n.Settings.String(config.OttlaSQLConfig))
	for _, service := range []struct {
		kind
		start starter
	}{{registryKind(), startRegistry}, {workerKind(), s.startWorker}, {sqlKind(), startSQL}} {
		if !n.Settings.Bool(service.enable) {
			continue
		}
		var started *server
		props, err := service.embeddedProperties(n)
		if err == nil {
			started, err = service.start(ctx, props, launch{
				protected: files,
				log:       n.Log.With("service", service.name),
				embedded:  true,
				metrics:   n.Metrics,
				registry:  nodeRegistry(n.Settings),
				s3:        n.S3,
				node:      &n,
			})
		}
		if err != nil {
			return nil, errors.Join(fmt.Errorf("%s: %w", service.enable, err), running.Close(ctx))
		}
		running.servers = append(running.servers, started)
	}
	var err error
	running.iceberg, err = embedCatalog(n, launch{
		protected: files,
		log:       n.Log.With("service", "iceberg"),
		s3:        n.S3,
		node:      &n,
	})
	if err != nil {
		return nil, errors.Join(err, running.Close(ctx))
	}
	if running.console, err = embedConsole(n, running.servers); err != nil {
		return nil, errors.Join(err, running.Close(ctx))
	}
	running.watcher = watchStoredWork(n)
	return running, nil
}

func (e embedded) PrintAddresses(w io.Writer) {
	e.console.printAddress(w)
	for _, s := range e.servers {
		s.printAddresses(w)
	}
	e.iceberg.printAddress(w)
}

func (e embedded) PrintWarnings(w io.Writer) {
	e.console.printWarning(w)
	for _, s := range e.servers {
		s.printWarnings(w)
	}
	e.iceberg.printWarnings(w)
}

// Close closes the registry last, because the others may use it.
func (e embedded) Close(ctx context.Context) (err error) {
	e.watcher.Close()
	e.console.close()
	err = e.iceberg.close(ctx)
	for _, s := range slices.Backward(e.servers) {
		err = errors.Join(err, s.close(ctx))
	}
	return err
}
