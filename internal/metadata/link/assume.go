package link

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/ottlatag"
	"ottla.dev/ottla/internal/security/acl"
)

// The web console runs inside a node, and connects to brokers with the node's credentials, which belong to a super
// user. When Alice uses the console, her ACLs must apply instead. Each of her connections therefore starts with an
// ApiVersions request whose tagged field, ottlatag.Assume, tells the broker to treat the connection as hers.

// Assume returns a dialer whose connections are authorized as the principal who, connecting from host, instead of as
// this node. groups are the groups in the principal's OAuth token, if it has one.
func Assume(dial Dial, who model.Principal, host netip.Addr, groups ...string) Dial {
	tokenGroups := acl.NewTokenGroups(groups...)
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		ctx, cancel := context.WithTimeout(ctx, secureTimeout)
		defer cancel()
		nc, err := dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		// The exchange takes no context, so a deadline in the past interrupts it. If that deadline was set, the
		// connection is unusable even if the exchange has succeeded.
		stop := context.AfterFunc(ctx, func() { _ = nc.SetDeadline(time.Unix(1, 0)) })
		if err = assume(nc, feature.FormatAssume(who, host), tokenGroups); !stop() && err == nil {
			err = ctx.Err()
		}
		if err != nil {
			_ = nc.Close()
			return nil, fmt.Errorf("cannot act as %s on %s: %w", who, addr, err)
		}
		return nc, nil
	}
}

// assume sends the tagged request on a new connection, and returns nil only if the broker confirms the change.
func assume(nc net.Conn, value []byte, groups *acl.TokenGroups) error {
	req := kmsg.NewPtrApiVersionsRequest()
	req.Version = 3 // the first version with tagged fields
	req.ClientSoftwareName = "ottla-console"
	req.ClientSoftwareVersion = "1"
	req.UnknownTags.Set(ottlatag.Assume, value)
	if groups != nil {
		req.UnknownTags.Set(ottlatag.OAuthGroups, formatGroups(groups))
	}
	got, err := (&handshake{conn: nc}).do(req)
	if err != nil {
		return err
	}
	resp := got.(*kmsg.ApiVersionsResponse)
	if resp.ErrorCode == kerr.ClusterAuthorizationFailed.Code {
		return errors.New("this node's principal is not in the broker's super.users")
	}
	// A broker that does not know the tag skips it and reports success. The connection would then keep the node's
	// rights, so require the tag in the response.
	err = errors.New("the broker does not support it; upgrade all nodes")
	resp.UnknownTags.Each(func(tag uint32, _ []byte) {
		if tag == ottlatag.Assume {
			err = kerr.ErrorForCode(resp.ErrorCode)
		}
	})
	return err
}
