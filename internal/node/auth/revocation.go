package auth

import (
	"context"
	"log/slog"
	"slices"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/broker/api"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/link"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/quorum"
	"ottla.dev/ottla/internal/security/acl"
	"ottla.dev/ottla/internal/security/revoke"
	"ottla.dev/ottla/internal/security/sasl"
)

// A revoker ends a node's sessions of the users that the metadata deletes.
type revoker struct {
	sessions revoke.Registry
	latest   atomic.Pointer[image.Image] // the last image that Apply has seen
	log      *slog.Logger
}

// Sessions returns the registry through which the node ends the sessions of deleted users.
func (set *Set) Sessions() *revoke.Registry { return &set.revoker.sessions }

// Apply takes the change from one image to the next. d is nil for a broker's first image.
func (set *Set) Apply(img *image.Image, d *image.Delta) {
	r := &set.revoker
	r.latest.Store(img)
	if d == nil {
		return
	}
	for user := range d.RevokedUsers {
		found := r.sessions.Revoke(user)
		if found.Revocable > 0 {
			r.log.Info("ending the sessions of a user whose credentials were revoked", "user", user,
				"sessions", found.Revocable)
		}
		if found.OfNodes > 0 {
			r.log.Warn("nodes are logged in with a revoked credential; their connections stay open, "+
				"but new ones fail until the user has the password of the nodes' sasl.jaas.config",
				"user", user, "connections", found.OfNodes)
		}
	}
}

// Follow calls Apply on a dedicated controller, until ctx ends.
func (set *Set) Follow(ctx context.Context, metadata *quorum.MetadataLog) error {
	img := metadata.Image()
	for {
		if err := metadata.Wait(ctx, img.Offset()+1); err != nil {
			return err
		}
		next, delta, err := metadata.Next(img, 0)
		if err != nil {
			return err
		}
		if delta == nil {
			delta = image.Diff(img, next)
		}
		set.Apply(next, delta)
		img = next
	}
}

// newestImage returns the image against which logins are checked. A broker whose own metadata log cannot grow, because
// its disk is full, follows the log of another node. The older image would let a deleted user log in again.
func (set *Set) newestImage() *image.Image {
	known := set.cfg.Image()
	if latest := set.revoker.latest.Load(); latest != nil && latest.Offset() > known.Offset() {
		return latest
	}
	return known
}

// ownUser returns the SCRAM user as which this node logs in to the listener on other nodes, or "".
func (g *listenerSecurity) ownUser() string {
	s := g.settings.Load()
	if !slices.Contains(dialedListeners(s), g.name) || !config.UsesSASL(g.protocol) {
		return ""
	}
	mechanism := s.Mechanism(g.name)
	if login := s.Login(g.name, mechanism); login != nil && sasl.ScramNumber(mechanism) != 0 {
		return login.Options["username"]
	}
	return ""
}

// nodeRecognizer returns api.AuthenticatorConfig.IsNode for a listener.
//
// Nodes usually share one user. Where each has its own, the right ClusterAction alone would also match every super
// user, so the connection must have the client ID of nodes too.
func (g *listenerSecurity) nodeRecognizer(authority *api.Authorizer) func(api.Login) bool {
	return func(l api.Login) bool {
		s := g.settings.Load()
		isController := func(c config.Listener) bool { return c.Name == g.name }
		if g.name != s.InterBroker() && !slices.ContainsFunc(s.ControllerListeners(), isController) {
			return false
		}
		who := acl.NewSubject(l.Principal.String(), acl.ParseHost(l.Host))
		mayActAsNode := authority.Operations(who, acl.Cluster, acl.ClusterName)&(1<<kmsg.ACLOperationClusterAction) != 0
		return l.Principal.Name == g.ownUser() || l.ClientID == link.LoginClientID && mayActAsNode
	}
}

// DescribeUser serves revoke.DescribeOperation.
func (set *Set) DescribeUser(_ context.Context, by operation.Caller, q revoke.Query) (revoke.Use, error) {
	caller := by.Identity()
	user := model.Principal{Type: model.UserPrincipal, Name: q.User}
	use := revoke.Use{
		Counts:           set.revoker.sessions.Count(q.User),
		OwnsCallersToken: caller.ByToken && caller.Principal == user,
	}
	for _, g := range set.listeners {
		use.IsNodeLogin = use.IsNodeLogin || q.User != "" && g.ownUser() == q.User
		if g.hasPlainUser(q.User) && !slices.Contains(use.OtherLogins, config.Plain) {
			use.OtherLogins = append(use.OtherLogins, config.Plain)
		}
	}
	return use, nil
}

func (g *listenerSecurity) hasPlainUser(name string) bool {
	server := g.sasl.Load()
	if server == nil || !slices.Contains(server.Mechanisms(), config.Plain) {
		return false
	}
	login := g.settings.Load().Login(g.name, config.Plain)
	return login != nil && login.Users()[name] != ""
}
