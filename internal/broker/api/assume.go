package api

import (
	"fmt"
	"log/slog"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/feature"
)

// assume handles feature.AssumeTag, with which a super user gives up its rights on a connection for
// those of another principal and address. The web console uses it for a user whose client certificate
// it has verified. A super user may already do everything, so no right is gained. The response
// repeats the tag, because a broker that ignores it would leave the connection with all rights.
//
// A node without an authorizer also requires a super user, because quotas depend on the principal,
// and the controller, which may have an authorizer, trusts the principal of a forwarded request.
func (c call) assume(req *kmsg.ApiVersionsRequest, resp *kmsg.ApiVersionsResponse) {
	req.UnknownTags.Each(func(tag uint32, value []byte) {
		p, known := c.Conn().State.(*peer)
		if tag != feature.AssumeTag || !known || c.sender != nil {
			return
		}
		who, host, ok := feature.ParseAssume(value)
		super, _ := config.ParseSuperUsers(c.s.cfg.Settings.String(config.SuperUsers)) // an invalid list has no users
		audit := func(message string) {
			if y := c.s.cfg.Authorizer; y != nil {
				y.audit.Info(
					message,
					slog.String("principal", p.text),
					slog.String("host", c.host()),
					slog.String("assumed", fmt.Sprintf("%.500s", value)),
				)
			}
		}
		switch {
		case !ok:
			resp.ErrorCode = kerr.InvalidRequest.Code
		case p.host != "", p.token, p.sasl != nil && !p.sasl.authenticated, !slices.Contains(super, p.text):
			audit("denied assuming a principal")
			resp.ErrorCode = kerr.ClusterAuthorizationFailed.Code
		default:
			audit("assumed a principal")
			c.Barrier()
			next := newPeer(who, false)
			next.host = host
			next.sasl = p.sasl
			*p = next
			resp.UnknownTags.Set(feature.AssumeTag, nil)
		}
	})
}
