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
)

// Assume returns a dialer whose connections have the rights of a principal at an address, instead of
// those of this node; see feature.AssumeTag.
func Assume(dial Dial, who model.Principal, host netip.Addr) Dial {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		ctx, cancel := context.WithTimeout(ctx, secureTimeout)
		defer cancel()
		nc, err := dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		stop := context.AfterFunc(ctx, func() { _ = nc.SetDeadline(time.Unix(1, 0)) })
		if err = assume(nc, feature.FormatAssume(who, host)); !stop() && err == nil {
			err = ctx.Err()
		}
		if err != nil {
			_ = nc.Close()
			return nil, fmt.Errorf("cannot act as %s on %s: %w", who, addr, err)
		}
		return nc, nil
	}
}

func assume(nc net.Conn, value []byte) error {
	req := kmsg.NewPtrApiVersionsRequest()
	req.Version = 3
	req.ClientSoftwareName = "ottla-console"
	req.ClientSoftwareVersion = "1"
	req.UnknownTags.Set(feature.AssumeTag, value)
	got, err := (&handshake{conn: nc}).do(req)
	if err != nil {
		return err
	}
	resp := got.(*kmsg.ApiVersionsResponse)
	if resp.ErrorCode == kerr.ClusterAuthorizationFailed.Code {
		return errors.New("this node's principal is not in the broker's super.users")
	}
	err = errors.New("the broker does not support it; upgrade all nodes")
	resp.UnknownTags.Each(func(tag uint32, _ []byte) {
		if tag == feature.AssumeTag {
			err = kerr.ErrorForCode(resp.ErrorCode)
		}
	})
	return err
}
