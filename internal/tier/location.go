package tier

import (
	"context"
	"fmt"
	"path/filepath"
	"time"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/metadata/controller"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/sys/vfs"
)

// storeProbeTimeout limits the test of a store that a client proposes.
const storeProbeTimeout = 5 * time.Second

// Locations decides which locations a broker accepts for its object store.
type Locations struct {
	Settings   *config.Config // the properties file, without dynamic configs
	FS         vfs.FS
	OpenBucket objstore.Opener // nil in a program without the clients of the clouds
}

// CheckOwn returns an error if the properties have a malformed store, or one inside a log directory. It does no I/O,
// so a store that is down does not keep the node from starting.
func (l Locations) CheckOwn() error {
	if !l.Settings.IsBroker() || !l.Settings.HasOwnStore() {
		return nil
	}
	_, err := l.Open(l.Settings.Store())
	return err
}

// Open opens a store without I/O.
func (l Locations) Open(location config.Store) (objstore.Store, error) {
	if err := checkStoreDir(l.Settings, location, absolute); err != nil {
		return nil, err
	}
	if err := l.checkStoreEndpoint(location); err != nil {
		return nil, err
	}
	store, err := objstore.Open(l.FS, objstore.Location(location), l.OpenBucket)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", config.OttlaTierURL, err)
	}
	return store, nil
}

// checkStoreEndpoint keeps a client that may alter the cluster's configs from collecting the node's cloud token.
func (l Locations) checkStoreEndpoint(location config.Store) error {
	s := l.Settings
	if !objstore.Location(location).ExposesToken() || location.Endpoint == s.Store().Endpoint {
		return nil
	}
	return fmt.Errorf("the cluster-wide %s is outside the store's cloud, and would receive the credentials of "+
		"broker %d; set it in the properties file of each broker", config.OttlaTierEndpoint, s.NodeID())
}

// CheckChange returns an error if the cluster must not change to a store, or if this broker could not use it.
func (l Locations) CheckChange(ctx context.Context, b *broker.Broker, next config.Store) error {
	if !next.SamePlace(b.Settings().Store()) {
		// The active controller repeats this check, unless it runs Apache Kafka.
		if err := controller.CheckStoreChange(b.Image(), next); err != nil {
			return err
		}
		if err := CheckUnused(ctx, b); err != nil {
			return err
		}
	}
	if next.URL == "" {
		return nil
	}
	if err := checkStoreDir(l.Settings, next, withoutLinks); err != nil {
		return err
	}
	store, err := l.Open(next)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, storeProbeTimeout)
	defer cancel()
	if err := objstore.Probe(ctx, store); err != nil {
		return fmt.Errorf("broker %d cannot use %s: %w", l.Settings.NodeID(), next.URL, err)
	}
	return nil
}

// CheckLocationSyntax returns an error if the location of a store is malformed. Without a URL, an endpoint may be set
// in advance.
func CheckLocationSyntax(location config.Store) (err error) {
	switch {
	case location.URL != "":
		_, err = objstore.ParseLocation(objstore.Location(location))
	case location.Endpoint != "":
		_, err = objstore.ParseEndpoint(location.Endpoint)
	}
	return err
}

// checkStoreDir returns an error if a store is inside one of the node's directories. It compares the paths that
// normalize returns.
func checkStoreDir(s *config.Config, location config.Store, normalize func(string) string) error {
	address, _ := objstore.ParseLocation(objstore.Location(location)) // Open reports the error
	if address.Dir == "" {
		return nil
	}
	for _, dir := range append([]string{s.MetadataLogDir()}, s.LogDirs()...) {
		relative, err := filepath.Rel(normalize(dir), normalize(address.Dir))
		if err == nil && filepath.IsLocal(relative) {
			return fmt.Errorf("%s: %s is inside the log directory %s of broker %d, and would be lost with it; "+
				"choose another directory, preferably on another disk",
				config.OttlaTierURL, address.Dir, dir, s.NodeID())
		}
	}
	return nil
}

func absolute(path string) string {
	if abs, err := filepath.Abs(path); err == nil {
		return abs
	}
	return path
}

// withoutLinks returns an absolute path in which the symbolic links are resolved. Its end need not exist.
func withoutLinks(path string) string {
	path = absolute(path)
	if resolved, err := filepath.EvalSymlinks(path); err == nil {
		return resolved
	}
	parent := filepath.Dir(path)
	if parent == path {
		return path
	}
	return filepath.Join(withoutLinks(parent), filepath.Base(path))
}
