package auth

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/security/acl"
	"ottla.dev/ottla/internal/security/kerberos"
	"ottla.dev/ottla/internal/sys/vfs"
)

// Config configures a Set.
type Config struct {
	Settings *config.Config // without dynamic configs; see Set.Reconfigure
	FS       vfs.FS
	// Image returns the current metadata, which is empty until the metadata log is open.
	Image func() *image.Image
	// Bootstrap returns the records that `storage format` has left for a controller.
	Bootstrap      func() ([]record.Metadata, error)
	ConnectTimeout time.Duration // of connections to other nodes; 0 means the default
	// Report makes the node report the parts that source returns.
	Report func(kind condition.PartKind, name string, source func() []condition.Part)
	Go     func(f func()) // runs f in the background; the node's shutdown waits for it

	Log      *slog.Logger
	LoginLog *slog.Logger // for the SASL servers
}

// A Set has the TLS and SASL state of all of a node's listeners, and keeps their certificates current.
type Set struct {
	cfg        Config
	background context.Context              // of the tasks that reload certificates and signing keys
	listeners  map[string]*listenerSecurity // by name; it does not change after Load
	replays    kerberos.ReplayCache
	revoker    revoker
	peers      certificatePeers
	reported   sync.Map // the *cert.Store of each condition.Trust, by its name
}

// New returns a Set that has no listeners until Load is called.
func New(cfg Config) *Set {
	return &Set{cfg: cfg, listeners: map[string]*listenerSecurity{}, revoker: revoker{log: cfg.Log}}
}

// Load loads the keys, certificates and SASL configuration of all local listeners and of
// the remote ones that this node connects to, so that a configuration error is reported before
// anything is written. Certificates and signing keys are then kept current until ctx ends.
func (set *Set) Load(ctx context.Context) error {
	s := set.cfg.Settings
	set.background = ctx
	for _, l := range s.Listeners() {
		if err := set.loadListener(l.Name, true); err != nil {
			return err
		}
	}
	for _, name := range dialedListeners(s) {
		if err := set.loadListener(name, false); err != nil {
			return err
		}
		if usesKerberos(s, name) {
			if _, err := set.listeners[name].kerberos.get(kerberosConfig(set.cfg.FS, s, name)); err != nil {
				return fmt.Errorf("listener %s: %w", name, err)
			}
		}
	}
	for _, g := range set.listeners {
		if g.certs != nil {
			set.cfg.Go(func() { set.watchCertificates(ctx) })
			break
		}
	}
	return nil
}

// Reconfigure applies new settings to all listeners. A listener for which they are invalid
// keeps its previous state.
func (set *Set) Reconfigure(s *config.Config) {
	for _, g := range set.listeners {
		before := g.settings.Swap(s)
		if g.sasl.Load() == nil || s.SameSASL(before, g.name) {
			continue
		}
		if err := set.startSASL(g); err != nil {
			g.settings.Store(before)
			set.cfg.Log.Error("invalid SASL configuration for a listener; keeping the previous one",
				"listener", g.name, "error", err)
		}
	}
	set.reloadCertificates()
	set.peers.closeDenied(set.cfg.Log)
}

// dialedListeners returns the names of the other nodes' listeners that a node connects to.
func dialedListeners(s *config.Config) []string {
	if s.ReachesBrokers() {
		return []string{s.InterBroker(), s.Controllers()}
	}
	return []string{s.Controllers()}
}

// usesKerberos reports whether a node authenticates to a listener of other nodes with GSSAPI.
func usesKerberos(s *config.Config, listener string) bool {
	return config.UsesSASL(s.Protocol(listener)) && s.Mechanism(listener) == config.GSSAPI
}

// Rules returns the settings of a node's authorizer, or nil if none is configured.
func Rules(s *config.Config) *acl.Config {
	cfg, ok := s.Authorizer()
	if !ok {
		return nil
	}
	return &acl.Config{SuperUsers: cfg.SuperUsers, AllowEveryone: cfg.AllowEveryone, Groups: cfg.Groups}
}
