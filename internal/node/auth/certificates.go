package auth

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/security/cert"
	"ottla.dev/ottla/internal/sys/retry"
)

// reloadInterval is how often keystore and truststore files are checked for changes.
const reloadInterval = 2 * time.Second

// CheckKeys validates the keystore and truststore of each listener whose ssl.* configs are being
// set. It skips the other listeners, whose files may be in the middle of an update.
func (set *Set) CheckKeys(then *config.Config, changed []string) error {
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
func (set *Set) watchCertificates(ctx context.Context) {
	for retry.Sleep(ctx, reloadInterval) == nil {
		set.reloadCertificates()
	}
}

func (set *Set) reloadCertificates() {
	for _, g := range set.listeners {
		if g.certs == nil {
			continue
		}
		switch renewed, err := g.certs.Refresh(g.settings.Load()); {
		case err != nil:
			set.cfg.Log.Error("cannot reload a listener's keystore or truststore; keeping the previous ones",
				"listener", g.name, "error", err)
		case renewed:
			until := "never"
			if leaf := g.certs.Leaf(); leaf != nil {
				until = leaf.NotAfter.Format(time.RFC3339)
			}
			set.cfg.Log.Info("reloaded a listener's keystore or truststore", "listener", g.name, "expires", until)
			set.warnSkipped(g)
		}
	}
}

// warnSkipped logs the entries of a listener's keystore and truststore that cannot be used.
func (set *Set) warnSkipped(g *listenerSecurity) {
	for _, err := range g.certs.Skipped() {
		set.cfg.Log.Warn("skipping an unsupported keystore or truststore entry", "listener", g.name, "error", err)
	}
}

// Certificates returns the keystore and truststore of a listener, or nil if it does not use TLS.
func (set *Set) Certificates(listener string) *cert.Store { return set.listeners[listener].certs }

// reportCertificates makes a listener's certificates essential parts of the node, judged as its peers would.
func (set *Set) reportCertificates(listener string, store *cert.Store) {
	set.cfg.Report(condition.Certificate, listener, func() []condition.Part {
		parts := store.PartsFor(set.peersOn(listener), time.Now())
		for i := range parts {
			parts[i].Essential = true
		}
		return parts
	})
}

// ReportTrust adds the CAs of a store to the node's reports. of is as in condition.Trust.
func (set *Set) ReportTrust(of string, store *cert.Store) { set.reported.Store(of, store) }

// Trust returns the CAs of the reported stores.
func (set *Set) Trust() (all []condition.Trust) {
	for of, store := range set.reported.Range {
		all = append(all, store.(*cert.Store).Trust(of.(string)))
	}
	slices.SortFunc(all, func(a, b condition.Trust) int { return strings.Compare(a.Of, b.Of) })
	return all
}
