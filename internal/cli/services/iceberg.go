package services

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"strings"

	"ottla.dev/ottla/internal/cli"
	"ottla.dev/ottla/internal/client/httpauth"
	"ottla.dev/ottla/internal/iceberg/catalog"
	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/worker"
)

const icebergPrefix = "ottla.iceberg."

// icebergKeys returns the properties of the catalog, which a node and a worker have under the same names.
func icebergKeys() []config.StringKey {
	return []config.StringKey{
		config.OttlaIcebergEndpoint, config.OttlaIcebergListener, config.OttlaIcebergRegion,
		config.OttlaIcebergWarehouse,
	}
}

// catalogServer is an instance of the Iceberg catalog with its listener. Its methods are safe to call on nil.
type catalogServer struct {
	catalog *catalog.Catalog
	http    *httpauth.Server // nil without a listener
}

// embedCatalog starts the catalog of a node that has no worker, or returns nil if its properties have none. It has the
// credentials that the worker would have.
func embedCatalog(n cli.Node, l launch) (*catalogServer, error) {
	s := n.Settings
	if s.Bool(config.OttlaConnectEnable) ||
		s.String(config.OttlaIcebergListener)+s.String(config.OttlaIcebergWarehouse) == "" {
		return nil, nil //nolint:nilnil // no catalog is a valid setting
	}
	raw, err := workerKind().embeddedProperties(n)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", config.OttlaIcebergWarehouse, err)
	}
	props, referenced, err := raw.resolve()
	if err != nil {
		return nil, err
	}
	return startCatalog(props, l.protected.access(props, referenced), l)
}

// startCatalog starts the catalog that a worker's resolved properties describe. If they describe none, the instance
// has no listener, and uses the cluster's catalog once a connector needs it.
func startCatalog(props properties, access worker.Access, l launch) (_ *catalogServer, err error) {
	cfg, err := catalogConfig(props, access, l)
	if err != nil {
		return nil, err
	}
	s := &catalogServer{}
	if address := props[string(config.OttlaIcebergListener)]; address != "" {
		s.http, err = listenForCatalog(address, props, l)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", config.OttlaIcebergListener, err)
		}
		cfg.URI = catalogURI(address, s.http.URLs()[0], props)
	}
	s.catalog, err = catalog.Start(cfg)
	if err != nil {
		return nil, errors.Join(err, s.close(context.Background()))
	}
	if s.http != nil {
		s.http.Serve(s.catalog.Handler())
	}
	if l.node != nil {
		l.node.Running.AddConditions(s.conditions)
	}
	return s, nil
}

func catalogConfig(props properties, access worker.Access, l launch) (cfg catalog.Config, err error) {
	var names []string
	for _, key := range icebergKeys() {
		names = append(names, strings.TrimPrefix(string(key), icebergPrefix))
	}
	if err := props.checkNames(icebergPrefix, names); err != nil {
		return cfg, err
	}
	cfg.Log = l.log
	cfg.Warehouse = objstore.Location{
		URL:      props[string(config.OttlaIcebergWarehouse)],
		Endpoint: props[string(config.OttlaIcebergEndpoint)],
		Region:   props[string(config.OttlaIcebergRegion)],
	}
	for _, key := range icebergKeys() {
		if props[string(key)] != "" && cfg.Warehouse.URL == "" {
			return cfg, fmt.Errorf("%s requires %s, such as s3://bucket/prefix or file:///path",
				key, config.OttlaIcebergWarehouse)
		}
	}
	cfg.Storage.AllowLocal = func(path string) error {
		_, err := access.Path(path)
		return err
	}
	cfg.Storage.S3 = func(location objstore.Location, _ map[string]string) (objstore.Store, error) {
		return objstore.Open(vfs.OS(), location, l.s3)
	}
	cfg.Users, err = workerKind().users(props, l.node)
	if err != nil {
		return cfg, fmt.Errorf("%sauthentication: %w", workerKind().prefix(), err)
	}
	cfg.ClientOptions, err = clientOptions(props)
	return cfg, err
}

// listenForCatalog binds a listener with the worker's settings for TLS, host names and authentication.
func listenForCatalog(address string, props properties, l launch) (*httpauth.Server, error) {
	k := workerKind()
	k.risk = "change and drop all Iceberg tables, and read their metadata"
	// The catalog checks passwords itself, because it also accepts tokens and has errors of its own.
	k.need = func(*http.Request) httpauth.Permission { return httpauth.Permission{Level: httpauth.Public} }
	props = maps.Clone(props)
	props["listeners"] = address
	listeners, err := k.listen(props, l)
	if err != nil {
		return nil, err
	}
	for _, warning := range listeners.Warnings() {
		l.log.Warn(warning)
	}
	return listeners, nil
}

// catalogURI returns where clients reach a listener. It prefers the configured host name, which a certificate names,
// to the bound address.
func catalogURI(configured, bound string, props properties) string {
	u, _ := url.Parse(bound) // a bound address is valid
	first, _, _ := strings.Cut(configured, ",")
	host, _, _ := net.SplitHostPort(strings.TrimSuffix(strings.TrimPrefix(first, u.Scheme+"://"), "/"))
	if host != "" && !net.ParseIP(host).IsUnspecified() {
		return u.Scheme + "://" + net.JoinHostPort(host, u.Port())
	}
	return u.Scheme + "://" +
		workerID(properties{"rest.advertised.host.name": props["rest.advertised.host.name"]}, bound)
}

func (s *catalogServer) conditions() []condition.Condition {
	if err := s.catalog.Problem(); err != nil {
		return []condition.Condition{condition.New(condition.CatalogUnavailable, "Iceberg: "+err.Error())}
	}
	return nil
}

func (s *catalogServer) printAddress(w io.Writer) {
	if s != nil && s.http != nil {
		fmt.Fprintf(w, "  iceberg     %s\n", strings.Join(s.http.URLs(), ", "))
	}
}

func (s *catalogServer) printWarnings(w io.Writer) {
	if s == nil || s.http == nil {
		return
	}
	for _, text := range s.http.Warnings() {
		fmt.Fprintf(w, "\nWARNING: %s.\n", text)
	}
}

func (s *catalogServer) close(ctx context.Context) (err error) {
	if s != nil && s.http != nil {
		drain, cancel := context.WithTimeout(ctx, drainTimeout)
		defer cancel()
		err = s.http.Close(drain)
	}
	if s != nil && s.catalog != nil {
		err = errors.Join(err, s.catalog.Close(ctx))
	}
	return err
}
