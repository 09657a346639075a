package node

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/security/kerberos"
	"ottla.dev/ottla/internal/sys/retry"
)

// reloadInterval is how often keystore and truststore files are checked for changes.
const reloadInterval = 2 * time.Second

// A securitySet has the TLS and SASL state of all of a node's listeners, and keeps their certificates current.
type securitySet struct {
	listeners map[string]*listenerSecurity // by name; it does not change after startup
	replays   kerberos.ReplayCache
	revoker   revoker
	peers     certificatePeers
	reported  sync.Map // the *cert.Store of each condition.Trust, by its name
	log       *slog.Logger
}

func newSecuritySet(log *slog.Logger) *securitySet {
	return &securitySet{listeners: map[string]*listenerSecurity{}, revoker: revoker{log: log}, log: log}
}

// checkKeys validates the keystore and truststore of each listener whose ssl.* configs are being
// set. It skips the other listeners, whose files may be in the middle of an update.
func (set *securitySet) checkKeys(then *config.Config, changed []string) error {
	for _, g := range set.listeners {
		if g.certs != nil && slices.Contains(changed, string(config.OttlaSSLDeniedCertificates)) {
			if err := g.certs.CheckOwn(then); err != nil {
				return fmt.Errorf("listener %s: %w", g.name, err)
			}
		}
		of := "listener.name." + strings.ToLower(g.name) + ".ssl."
		isOwn := func(key string) bool { return strings.HasPrefix(key, of) }
		if g.certs == nil || !slices.ContainsFunc(changed, isOwn) {
			continue
		}
		if err := g.certs.Check(then); err != nil {
			return fmt.Errorf("listener %s: %w", g.name, err)
		}
	}
	return nil
}

// watchCertificates periodically reloads changed keystores and truststores until ctx ends.
func (set *securitySet) watchCertificates(ctx context.Context) error {
	for retry.Sleep(ctx, reloadInterval) == nil {
		set.reloadCertificates()
	}
	return nil
}

func (set *securitySet) reloadCertificates() {
	for _, g := range set.listeners {
		if g.certs == nil {
			continue
		}
		switch renewed, err := g.certs.Refresh(g.settings.Load()); {
		case err != nil:
			set.log.Error("cannot reload a listener's keystore or truststore; keeping the previous ones",
				"listener", g.name, "error", err)
		case renewed:
			until := "never"
			if leaf := g.certs.Leaf(); leaf != nil {
				until = leaf.NotAfter.Format(time.RFC3339)
			}
			set.log.Info("reloaded a listener's keystore or truststore", "listener", g.name, "expires", until)
			set.warnSkipped(g)
		}
	}
}

// warnSkipped logs the entries of a listener's keystore and truststore that cannot be used.
func (set *securitySet) warnSkipped(g *listenerSecurity) {
	for _, err := range g.certs.Skipped() {
		set.log.Warn("skipping an unsupported keystore or truststore entry", "listener", g.name, "error", err)
	}
}
