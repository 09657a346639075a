package auth

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/security/kerberos"
	"ottla.dev/ottla/internal/security/sasl"
	"ottla.dev/ottla/internal/sys/vfs"
)

// kerberosConfig returns the Kerberos login of a listener.
func kerberosConfig(fsys vfs.FS, s *config.Config, listener string) kerberos.Config {
	cfg := kerberos.Config{
		FS:      fsys,
		System:  s.JVM().Properties,
		Service: s.For(listener, config.GSSAPI).String(config.SASLKerberosServiceName),
	}
	if login := s.Login(listener, config.GSSAPI); login != nil {
		cfg.Options = login.Options
	}
	if cfg.Service == "" && cfg.Options["serviceName"] == "" {
		cfg.Service, _, _ = strings.Cut(cfg.Options["principal"], "/")
	}
	return cfg
}

// kerberosAcceptor returns the function that starts a GSSAPI exchange on a listener, or nil if the
// mechanism is not enabled.
func kerberosAcceptor(
	fsys vfs.FS, s *config.Config, listener string, replays *kerberos.ReplayCache,
) (func() sasl.GSSContext, error) {
	if !slices.Contains(s.Mechanisms(listener), config.GSSAPI) {
		return nil, nil
	}
	rules := s.For(listener, config.GSSAPI).List(config.SASLKerberosPrincipalToLocalRules)
	a, err := kerberos.NewAcceptor(kerberosConfig(fsys, s, listener), rules, replays)
	if err != nil {
		return nil, fmt.Errorf("listener %s: %w", listener, err)
	}
	return func() sasl.GSSContext { return a.Begin() }, nil
}

// kerberosLogin keeps a node's tickets for one listener of other nodes.
type kerberosLogin struct {
	mu        sync.Mutex
	cfg       kerberos.Config
	initiator *kerberos.Initiator
}

// get returns the initiator for cfg. A dynamic config change replaces it.
func (k *kerberosLogin) get(cfg kerberos.Config) (*kerberos.Initiator, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.initiator == nil || cfg.Service != k.cfg.Service || !maps.Equal(cfg.Options, k.cfg.Options) {
		next, err := kerberos.NewInitiator(cfg)
		if err != nil {
			return nil, err
		}
		k.cfg = cfg
		k.initiator = next
	}
	return k.initiator, nil
}

// beginKerberos starts a GSSAPI exchange with another node.
func (set *Set) beginKerberos(ctx context.Context, g *listenerSecurity, host string) (sasl.Conversation, error) {
	initiator, err := g.kerberos.get(kerberosConfig(set.cfg.FS, g.settings.Load(), g.name))
	var client *kerberos.Client
	if err == nil {
		client, err = initiator.Begin(ctx, host)
	}
	if err != nil { // the callers retry, and most log only at the debug level
		g.kerberosLog.Do(func() {
			set.cfg.Log.Error("Kerberos login failed; retrying", "listener", g.name, "host", host, "error", err)
		})
		return nil, err
	}
	return client, nil
}
