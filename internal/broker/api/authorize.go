package api

import (
	"context"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/kafka/wire"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/secrettopic"
	"ottla.dev/ottla/internal/security/acl"
)

// This file connects the handlers to the ACLs, and writes the audit log. A handler calls call.may before it performs an
// operation. Requests that a broker forwards are authorized only by the active controller.
//
// Not every denial is worth auditing. A client that lists all topics and may see 3 of 1,000 has not made 997 forbidden
// attempts, so such checks use mayQuiet. Produce and Fetch repeat the same checks in every request, and use mayCached.

// Authorizer checks the requests of broker or controller listeners against the ACLs in the metadata
// image. The first check after the ACLs change derives the new index from the previous one
// (acl.Authorizer.Update), so a result is never older than the image that the request sees. It is
// safe for concurrent use.
type Authorizer struct {
	image func() *image.Image
	// audit logs every check: denials at INFO, allowed operations at DEBUG, and checks that only
	// filter a response at TRACE.
	audit *slog.Logger
	// superOnly allows only super users. It is used until the first metadata image arrives, because the ACLs are
	// unknown before that.
	superOnly *acl.Authorizer
	// staticGroups is ottla.acl.groups.enable in the node's properties. A value in the image overrides it.
	staticGroups bool

	index atomic.Pointer[aclIndex]
	mu    sync.Mutex // held while the next aclIndex is built
}

// aclIndex is the index of the ACLs in one image.
type aclIndex struct {
	img    *image.Image
	acl    *acl.Authorizer
	groups groupACLs
}

// NewAuthorizer returns an Authorizer that follows the ACLs in the image returned by img.
func NewAuthorizer(cfg acl.Config, img func() *image.Image, audit *slog.Logger) *Authorizer {
	y := &Authorizer{image: img, audit: audit, superOnly: acl.New(acl.Config{SuperUsers: cfg.SuperUsers})}
	y.staticGroups = cfg.Groups
	y.index.Store(&aclIndex{img: image.Empty(), acl: acl.New(cfg)})
	return y
}

// current returns the ACL index of the current image.
func (y *Authorizer) current() *acl.Authorizer {
	have := y.index.Load()
	img := y.image()
	if img.Offset() < 0 {
		return y.superOnly
	}
	if have.img == img {
		return have.acl
	}
	y.mu.Lock()
	defer y.mu.Unlock()
	have = y.index.Load()
	img = y.image() // reload: another goroutine may have indexed a newer image
	if have.img == img {
		return have.acl
	}
	// Most new images have the same ACLs. Keeping the index then also keeps the connections' caches valid.
	enabled := config.ACLGroupsEnabled(img.Config(image.ConfigResource{Type: image.BrokerConfig}), y.staticGroups)
	next := &aclIndex{img: img, acl: have.acl.EnableGroups(enabled), groups: have.groups}
	if !img.SameACLs(have.img) {
		added, removed := img.ACLsSince(have.img)
		next.update(bindings(added), bindings(removed))
	}
	if !secrettopic.Same(img, have.img) {
		next.acl = next.acl.WithSecretTopics(secrettopic.Of(img).Protected())
	}
	y.index.Store(next)
	return next.acl
}

// update applies a change of the ACLs to an index that is not published yet.
func (x *aclIndex) update(added, removed []acl.Binding) {
	x.acl = x.acl.Update(added, removed)
	x.groups.count(added, 1)
	x.groups.count(removed, -1)
}

func bindings(recs []*record.AccessControlEntryRecord) []acl.Binding {
	out := make([]acl.Binding, len(recs))
	for i, r := range recs {
		out[i] = acl.FromRecord(r)
	}
	return out
}

// IsMember reports whether the peer of a connection is a node of this cluster, that is, whether it
// has the ClusterAction permission. A nil Authorizer returns true for every peer.
func (y *Authorizer) IsMember(c *wire.Conn, request string) bool {
	if y == nil {
		return true
	}
	who := peerOf(c).subject(hostOf(c))
	d := y.current().Explain(who, acl.ClusterAction, acl.Cluster, acl.ClusterName)
	y.logDecision(d, auditAttempt, who, acl.ClusterAction, acl.Cluster, acl.ClusterName, request)
	return d.Allowed
}

// CanDescribe reports whether a subject may describe a topic. It is for components that match
// topics on a client's behalf.
func (y *Authorizer) CanDescribe(who acl.Subject, topic string) bool {
	d := y.current().Explain(who, acl.Describe, acl.Topic, topic)
	y.logDecision(d, auditFilter, who, acl.Describe, acl.Topic, topic, "ConsumerGroupHeartbeat")
	return d.Allowed
}

// Operations returns a subject's authorized operations on a resource, as a bit set. A nil Authorizer allows all.
func (y *Authorizer) Operations(who acl.Subject, kind acl.ResourceType, name string) (set int32) {
	for _, op := range acl.Operations(kind) {
		if y == nil || y.current().Explain(who, op, kind, name).Allowed {
			set |= 1 << op
		}
	}
	return set
}

// auditMode determines how the result of a check is logged, like the logIfAllowed and logIfDenied
// flags of Kafka's Action.
type auditMode int8

const (
	auditAttempt auditMode = iota // the client is attempting the operation
	auditFilter                   // a denial only filters the response, or another permission may suffice
	auditList                     // the check only computes the authorized operations for a response
)

// levelTrace corresponds to Kafka's TRACE level.
const levelTrace = slog.LevelDebug - 4

// logDecision writes the audit log line for one check.
func (y *Authorizer) logDecision(
	d acl.Decision, t auditMode, who acl.Subject, op acl.Operation, kind acl.ResourceType, name, request string,
) {
	level := slog.LevelInfo
	msg := "denied"
	if d.Allowed {
		level = slog.LevelDebug
		msg = "allowed"
	}
	if t == auditList || t == auditFilter && !d.Allowed {
		level = levelTrace
	}
	if !y.audit.Enabled(context.Background(), level) {
		return
	}
	attrs := []slog.Attr{
		slog.String("principal", who.Principal()),
		slog.String("operation", op.String()),
		slog.String("host", who.Host().String()),
		slog.String("resourceType", kind.String()), slog.String("resource", strings.Clone(name)),
		slog.String("request", request), slog.String("rule", d.String()),
	}
	y.audit.LogAttrs(context.Background(), level, msg, y.appendGroups(attrs, d, who)...)
}

// authorize performs one ACL check and logs it. A node without an authorizer allows everything.
func (c call) authorize(t auditMode, op acl.Operation, kind acl.ResourceType, name string) bool {
	y := c.s.cfg.Authorizer
	if y == nil {
		return true
	}
	who := c.subject()
	d := y.current().Explain(who, op, kind, name)
	y.logDecision(d, t, who, op, kind, name, kmsg.NameForKey(c.Key))
	return d.Allowed
}

// may reports whether the client may perform op on a resource. A denial is audited as a denied
// attempt.
func (c call) may(op acl.Operation, kind acl.ResourceType, name string) bool {
	return c.authorize(auditAttempt, op, kind, name)
}

// mayQuiet is like may, but does not audit a denial as an attempt. Use it to filter a list, or when
// another permission may suffice.
func (c call) mayQuiet(op acl.Operation, kind acl.ResourceType, name string) bool {
	return c.authorize(auditFilter, op, kind, name)
}

// mayCluster calls may for the cluster resource.
func (c call) mayCluster(op acl.Operation) bool { return c.may(op, acl.Cluster, acl.ClusterName) }

// mayClusterQuiet calls mayQuiet for the cluster resource.
func (c call) mayClusterQuiet(op acl.Operation) bool {
	return c.mayQuiet(op, acl.Cluster, acl.ClusterName)
}

// maySome reports whether the client may perform op on at least one resource of a type.
func (c call) maySome(op acl.Operation, kind acl.ResourceType) bool {
	y := c.s.cfg.Authorizer
	return y == nil || y.current().AllowsSome(c.subject(), op, kind)
}

// operations returns the client's authorized operations on a resource, as a bit set indexed by
// operation code.
func (c call) operations(kind acl.ResourceType, name string) (set int32) {
	for _, op := range acl.Operations(kind) {
		if c.authorize(auditList, op, kind, name) {
			set |= 1 << op
		}
	}
	return set
}

// clusterOperations returns the client's authorized operations on the cluster, or 0 if it may not
// describe the cluster.
func (c call) clusterOperations() int32 {
	if !c.mayCluster(acl.Describe) {
		return 0
	}
	return c.operations(acl.Cluster, acl.ClusterName)
}

func (c call) subject() acl.Subject { return c.peer().subject(c.host()) }

// denied returns the authorization error for a resource type.
func denied(kind acl.ResourceType) *kerr.Error {
	switch kind {
	case acl.Topic:
		return kerr.TopicAuthorizationFailed
	case acl.Group:
		return kerr.GroupAuthorizationFailed
	case acl.TransactionalID:
		return kerr.TransactionalIDAuthorizationFailed
	case acl.DelegationToken, acl.User:
		return kerr.DelegationTokenAuthorizationFailed
	}
	return kerr.ClusterAuthorizationFailed
}

// maxCachedACLs and maxCachedName limit a connection's aclCache: the number of entries, and the
// length of a cached resource name. Every valid topic name fits.
const (
	maxCachedACLs = 256
	maxCachedName = 256
)

// aclCache caches the authorization results of one connection, for APIs that repeat the same checks
// in every request. Only the connection's reader goroutine uses it.
type aclCache struct {
	of    *acl.Authorizer // the index that produced the results; they are discarded when it changes
	who   acl.Subject
	known map[aclKey]acl.Decision
}

type aclKey struct {
	op   acl.Operation
	kind acl.ResourceType
	name string
}

// mayCached is like may, but uses the connection's aclCache. It must be called on the connection's
// reader goroutine. It does not allocate on a cache hit and does not retain name.
func (c call) mayCached(op acl.Operation, kind acl.ResourceType, name string) bool {
	y := c.s.cfg.Authorizer
	if y == nil {
		return true
	}
	a := y.current()
	r := peerOf(c.Conn()).acls
	if r.of != a {
		*r = aclCache{a, c.subject(), make(map[aclKey]acl.Decision)}
	}
	k := aclKey{op, kind, name}
	d, ok := r.known[k]
	if !ok {
		d = a.Explain(r.who, op, kind, name)
		// A client chooses the names, so the cache must be bounded. It simply starts over when it is full.
		if len(r.known) == maxCachedACLs {
			clear(r.known)
		}
		k.name = strings.Clone(name) // name points into the request's buffer
		if len(name) <= maxCachedName {
			r.known[k] = d
		}
	}
	// A cached result is audited too.
	y.logDecision(d, auditAttempt, r.who, op, kind, name, kmsg.NameForKey(c.Key))
	return d.Allowed
}
