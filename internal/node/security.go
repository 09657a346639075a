package node

import (
	"context"
	"net"
	"time"

	"ottla.dev/ottla/internal/broker/api"
	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/kafka/wire"
	"ottla.dev/ottla/internal/metadata/deleteduser"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/link"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/quorum"
	"ottla.dev/ottla/internal/node/auth"
	"ottla.dev/ottla/internal/node/mistakes"
	"ottla.dev/ottla/internal/security/acl"
)

// newSecurity builds the TLS and SASL state of the listeners, which is empty until loadSecurity.
func (n *Node) newSecurity() *auth.Set {
	return auth.New(auth.Config{
		Settings:       n.cfg.Settings,
		FS:             n.cfg.FS,
		Image:          n.knownImage,
		Bootstrap:      func() ([]record.Metadata, error) { return quorum.Bootstrap(n.cfg.FS, n.metaDir, n.codecs) },
		ConnectTimeout: quorumTimeouts(n.cfg.Settings).Connect,
		Report:         n.partSources.Set,
		Go:             n.runs.Go,
		Log:            n.log(nodeLogger),
		LoginLog:       n.log(apiLogger),
	})
}

// loadSecurity loads the keys, certificates and SASL configuration. It is the first step that starts background tasks.
func (n *Node) loadSecurity(context.Context) error {
	n.background, n.stopBackground = context.WithCancel(context.Background())
	return n.security.Load(n.background)
}

// applySecurity makes a listener's server authenticate its clients before it passes their requests to h, and log why a
// client could not connect.
func (n *Node) applySecurity(p *port, h handler, cfg *wire.Config) {
	mistaken := mistakes.New(n.log(wireLogger), p.Name, n.cfg.Settings.Protocol(p.Name))
	controller, isController := h.(*controllerHandler)
	var authority *api.Authorizer
	if isController {
		authority = controller.authority
	} else {
		authority = n.authority
	}
	cfg.Closed = func(c *wire.Conn, cause error) {
		mistaken.Closed(c, cause, isController && controller.forgetStranger(c))
	}
	login := api.AuthenticatorConfig{Listener: p.Name, Backend: h, Metrics: n.metrics, Log: n.log(apiLogger)}
	login.Failed = func(address, mechanism, cause string) {
		// A controller that is starting knows no SCRAM users yet, and rejects correct passwords too.
		if n.knownImage().Offset() >= 0 {
			mistaken.ReportClient("SASL authentication failed", address, cause, "mechanism", mechanism, "error", cause)
		}
	}
	n.security.Secure(cfg, login, authority)
}

// newAuthority returns an authorizer that uses the ACLs of the image that img returns, or nil if no
// authorizer is configured.
func (n *Node) newAuthority(img func() *image.Image) *api.Authorizer {
	rules := auth.Rules(n.cfg.Settings)
	if rules == nil {
		return nil
	}
	authority := api.NewAuthorizer(*rules, img, n.auditLog())
	hasClaim := n.cfg.Settings.HasGroupsClaim()
	// A node that is both broker and controller has two authorizers with the same ACLs, and reports only the later.
	n.partSources.Set(condition.Authorizer, "", func() []condition.Part {
		if !n.started.Load() {
			return nil
		}
		return authority.GroupProblems(hasClaim)
	})
	return authority
}

// trialDial is a link.TrialDial.
func (n *Node) trialDial(listener string) (dial link.Dial, connected *bool) {
	connected = new(bool)
	return n.security.Dialer(listener, func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := n.cfg.Dial(ctx, network, addr)
		*connected = err == nil
		return conn, err
	}), connected
}

// dialControllers and dialBrokers return the dialers for the controller and inter-broker listeners.
func (n *Node) dialControllers() link.Dial {
	return n.security.Dialer(n.cfg.Settings.Controllers(), link.Dial(n.cfg.Dial))
}

func (n *Node) dialBrokers() link.Dial {
	return n.security.Dialer(n.cfg.Settings.InterBroker(), n.sizedDial())
}

// describeLeftovers serves deleteduser.LeftoversOperation.
func (n *Node) describeLeftovers(
	ctx context.Context, _ operation.Caller, users []string,
) (map[string][]acl.Binding, error) {
	const catchUpTimeout = 2 * time.Second
	ctx, cancel := context.WithTimeout(ctx, catchUpTimeout)
	defer cancel()
	_ = n.link.WaitCaughtUp(ctx) // for a deletion through another broker; without a controller, none can have happened
	img := n.Image()
	found := map[string][]acl.Binding{}
	for _, user := range users {
		if left := deleteduser.Leftovers(img, "User:"+user); len(left) > 0 {
			found[user] = left
		}
	}
	return found, nil
}
