package api

import (
	"log/slog"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/feature"
	"ottla.dev/ottla/internal/security/acl"
)

// assume handles feature.AssumeTag, with which a super user gives up its rights on a connection for
// those of another principal and address. The web console uses it for a user whose client certificate
// it has verified. A super user may already do everything, so no right is gained. The response
// repeats the tag, because a broker that ignores it would leave the connection with all rights.
func (c call) assume(req *kmsg.ApiVersionsRequest, resp *kmsg.ApiVersionsResponse) {
	req.UnknownTags.Each(func(tag uint32, value []byte) {
		p, known := c.Conn().State.(*peer)
		if tag != feature.AssumeTag || !known {
			return
		}
		who, host, ok := feature.ParseAssume(value)
		y := c.s.cfg.Authorizer
		switch {
		case !ok:
			resp.ErrorCode = kerr.InvalidRequest.Code
		case p.host != "", p.token, p.sasl != nil && !p.sasl.authenticated,
			y != nil && !y.closed.Explain(c.subject(), acl.ClusterAction, acl.Cluster, acl.ClusterName).Allowed:
			resp.ErrorCode = kerr.ClusterAuthorizationFailed.Code
		default:
			if y != nil {
				y.audit.Debug("assumed a principal", slog.String("principal", p.text), slog.String("assumed", who.String()), slog.String("host", host))
			}
			c.Barrier()
			next := newPeer(who, false)
			next.host, next.sasl = host, p.sasl
			*p = next
			resp.UnknownTags.Set(feature.AssumeTag, nil)
		}
	})
}
