package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/sys/vfs"
)

// identifyVersion is a version of Metadata that has the cluster ID and no tagged fields.
const identifyVersion = 4

var errClosedEarly = errors.New("the broker closed the connection; check security.protocol")

// IdentifyingDialer returns the dialer of Options for a client without SASL, with one more step: it requests the ID and
// the brokers of the cluster on each new connection, and fails if check does. An address does not identify a cluster,
// because it may be an alias or a load balancer.
func IdentifyingDialer(props map[string]string, fs vfs.FS, check func(*kmsg.MetadataResponse) error) (Dial, error) {
	dial, err := dialer(props, fs)
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := orPlaintext(dial)(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		cluster, err := identify(ctx, conn)
		if err == nil {
			err = check(cluster)
		}
		if err != nil {
			_ = conn.Close()
			return nil, fmt.Errorf("%s: %w", addr, err)
		}
		return conn, nil
	}, nil
}

func identify(ctx context.Context, conn net.Conn) (*kmsg.MetadataResponse, error) {
	limited, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	stop := context.AfterFunc(limited, func() { _ = conn.Close() })
	req := &kmsg.MetadataRequest{Version: identifyVersion, Topics: []kmsg.MetadataRequestTopic{}} // nil means all
	resp := &kmsg.MetadataResponse{Version: identifyVersion}
	err := roundTrip(conn, req, resp)
	switch {
	case !stop():
		err = limited.Err()
	case err == nil:
		return resp, nil
	case errors.Is(err, io.EOF): // from a dialer, franz-go would blame it on TLS
		err = errClosedEarly
	}
	// After this kind of error, franz-go tries another broker.
	return nil, &net.OpError{Op: "dial", Net: "tcp", Err: err}
}
