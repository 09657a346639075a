package load

import (
	"context"
	"fmt"
	"net"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl"

	"ottla.dev/ottla/internal/client"
	"ottla.dev/ottla/internal/kafka/wire"
)

// dialer opens raw connections with the TLS and SASL settings of a franz-go client.
type dialer struct {
	dial       func(ctx context.Context, network, addr string) (net.Conn, error)
	mechanisms []sasl.Mechanism // only the first mechanism is used
}

func newDialer(cl *kgo.Client) dialer {
	d := dialer{dial: new(net.Dialer).DialContext}
	if f, ok := cl.OptValue(kgo.Dialer).(func(context.Context, string, string) (net.Conn, error)); ok && f != nil {
		d.dial = f
	}
	d.mechanisms, _ = cl.OptValue(kgo.SASL).([]sasl.Mechanism)
	return d
}

func (d dialer) connect(ctx context.Context, addr string) (net.Conn, error) {
	conn, err := d.dial(ctx, "tcp", addr)
	if err != nil || len(d.mechanisms) == 0 {
		return client.Unwatched(conn), err
	}
	const timeout = 15 * time.Second
	_ = conn.SetDeadline(time.Now().Add(timeout))
	if err := authenticate(ctx, conn, addr, d.mechanisms[0]); err != nil {
		conn.Close()
		return nil, fmt.Errorf("SASL authentication with %s failed: %w", addr, err)
	}
	return client.Unwatched(conn), conn.SetDeadline(time.Time{})
}

// authenticate performs the SASL handshake and authentication. Re-authentication is not supported,
// because a run is expected to end before its session expires.
func authenticate(ctx context.Context, conn net.Conn, addr string, m sasl.Mechanism) error {
	hello := kmsg.NewPtrSASLHandshakeRequest()
	hello.Mechanism = m.Name()
	in := wire.NewFrameReader(conn, 1<<20)
	resp, err := roundTrip(conn, in, hello)
	if err != nil {
		return err
	}
	if h := resp.(*kmsg.SASLHandshakeResponse); h.ErrorCode != 0 {
		return fmt.Errorf("%w: the broker does not enable %s; it supports %v",
			kerr.ErrorForCode(h.ErrorCode), m.Name(), h.SupportedMechanisms)
	}
	session, next, err := m.Authenticate(ctx, addr)
	for done := false; err == nil && (!done || len(next) > 0); {
		req := kmsg.NewPtrSASLAuthenticateRequest()
		req.SASLAuthBytes = next
		resp, err := roundTrip(conn, in, req)
		if err != nil {
			return err
		}
		a := resp.(*kmsg.SASLAuthenticateResponse)
		if err := kerr.ErrorForCode(a.ErrorCode); err != nil {
			return err
		}
		next = nil
		if !done {
			if done, next, err = session.Challenge(a.SASLAuthBytes); err != nil {
				return err
			}
		}
	}
	return err
}

// roundTrip sends req at version 1, whose headers have no tagged fields, and returns the response.
func roundTrip(conn net.Conn, in *wire.FrameReader, req kmsg.Request) (kmsg.Response, error) {
	req.SetVersion(1)
	if _, err := conn.Write(
		kmsg.NewRequestFormatter(kmsg.FormatterClientID(clientID)).AppendRequest(nil, req, 0),
	); err != nil {
		return nil, err
	}
	payload, err := in.Next()
	if err != nil {
		return nil, err
	}
	if len(payload) < 4 {
		return nil, fmt.Errorf("response too short: %d bytes", len(payload))
	}
	resp := req.ResponseKind()
	resp.SetVersion(1)
	return resp, resp.ReadFrom(payload[4:])
}
