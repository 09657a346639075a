package api

import (
	"fmt"
	"log/slog"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/kafka/ottlatag"
	"ottla.dev/ottla/internal/metadata/link"
	"ottla.dev/ottla/internal/security/acl"
)

// assume handles ottlatag.Assume in an ApiVersions request, with which a super user switches its connection to
// another principal and client address.
//
// The web console needs this. Say User:app logs in to it with a client certificate. The brokers should apply the ACLs
// of User:app, but the console lacks the private key to connect as that user. So it connects as the node, and then
// assumes User:app. A super user may already do everything, so no right is gained.
func (c call) assume(req *kmsg.ApiVersionsRequest, resp *kmsg.ApiVersionsResponse) {
	req.UnknownTags.Each(func(tag uint32, value []byte) {
		p, known := c.Conn().State.(*peer)
		if tag != ottlatag.Assume || !known || c.sender != nil {
			return
		}
		who, host, ok := feature.ParseAssume(value)
		groups, groupsOK := assumedGroups(req)
		super, _ := config.ParseSuperUsers(c.s.cfg.Settings.String(config.SuperUsers)) // an invalid list has no users
		audit := func(message string) {
			if y := c.s.cfg.Authorizer; y != nil {
				y.audit.Info(message, slog.String("principal", p.text), slog.String("host", c.host()),
					slog.String("assumed", fmt.Sprintf("%.500s", value)))
			}
		}
		switch {
		case !ok, !groupsOK, who.Type == acl.GroupType:
			resp.ErrorCode = kerr.InvalidRequest.Code
		// A connection can switch only once, and only after it has authenticated as a super user without a delegation
		// token. That also applies on a node without an authorizer: quotas depend on the principal, and the controller,
		// which may have an authorizer, trusts the principal of a forwarded request.
		case p.host != "", p.token, p.sasl != nil && !p.sasl.authenticated, !slices.Contains(super, p.text):
			audit("denied assuming a principal")
			resp.ErrorCode = kerr.ClusterAuthorizationFailed.Code
		default:
			audit("assumed a principal")
			// Handlers read the peer without a lock, so the next request must not start during the change. A new peer
			// also has an empty cache of authorization results.
			c.Barrier()
			next := newPeer(who, false)
			next.groups = groups
			next.host = host
			next.sasl = p.sasl
			*p = next
			// Confirm the switch. A broker that does not know the tag ignores it, and the console must not go on with a
			// connection that still has all rights.
			resp.UnknownTags.Set(ottlatag.Assume, nil)
		}
	})
}

// assumedGroups returns the groups that accompany ottlatag.Assume.
func assumedGroups(req *kmsg.ApiVersionsRequest) (groups *acl.TokenGroups, ok bool) {
	ok = true
	req.UnknownTags.Each(func(tag uint32, value []byte) {
		if tag == ottlatag.OAuthGroups {
			groups, ok = link.ParseGroups(value)
		}
	})
	return groups, ok
}
