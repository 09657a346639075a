package link

import (
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/security/sasl"
)

// Nodes connect to each other as ordinary Kafka clients. If the controller listener uses SASL_SSL, for example, a
// broker must complete a TLS handshake and a SASL exchange before its first heartbeat. This file does both inside the
// dial function, so the code that sends requests is the same for every security protocol.

// Dial connects to an address.
type Dial func(ctx context.Context, network, addr string) (net.Conn, error)

// LoginClientID is the client ID with which a node logs in to other nodes.
const LoginClientID = "ottla"

// Secure connects to another node's listener. It adds TLS and SASL authentication to a plain
// connection, as the listener's security protocol requires.
type Secure struct {
	Dial Dial
	// TLS returns the configuration for a host. It is nil if the listener does not use TLS.
	TLS func(host string) *tls.Config
	// Login returns the current SASL credentials. It is nil if the listener does not use SASL.
	Login func() (mechanism, user, password string)
	// GSSAPI starts a Kerberos exchange with a host. It is used if Login returns the mechanism GSSAPI.
	GSSAPI func(ctx context.Context, host string) (sasl.Conversation, error)
	// Timeout lengthens the time limit of the handshakes.
	Timeout time.Duration
}

// ErrAuthentication is wrapped by the errors returned when another node rejects this node's SASL
// credentials or mechanism.
var ErrAuthentication = errors.New("SASL authentication was rejected by the other node")

// secureTimeout limits the TLS and SASL handshakes, so that a peer that accepts a connection and
// then stays silent cannot block the caller.
const secureTimeout = 10 * time.Second

// Connect connects to an address. If authentication is rejected, the error wraps ErrAuthentication.
func (s *Secure) Connect(ctx context.Context, network, addr string) (net.Conn, error) {
	nc, err := s.Dial(ctx, network, addr)
	if err != nil || s.TLS == nil && s.Login == nil {
		return nc, err
	}
	ctx, cancel := context.WithTimeout(ctx, max(secureTimeout, s.Timeout))
	defer cancel()
	out, err := s.secure(ctx, nc, addr)
	if err != nil {
		nc.Close()
		return nil, err
	}
	return out, nil
}

// secure performs the TLS and SASL handshakes on nc. The caller closes nc after an error.
func (s *Secure) secure(ctx context.Context, nc net.Conn, addr string) (net.Conn, error) {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, err
	}
	if s.TLS != nil {
		tc := tls.Client(nc, s.TLS(host))
		if err := tc.HandshakeContext(ctx); err != nil {
			return nil, fmt.Errorf("TLS handshake with %s: %w", addr, err)
		}
		nc = tc
	}
	if s.Login == nil {
		return nc, nil
	}
	// Reads and writes take no context, so a deadline in the past interrupts them. If that deadline was set, the
	// connection is unusable even if the exchange has succeeded.
	stop := context.AfterFunc(ctx, func() { nc.SetDeadline(time.Unix(1, 0)) })
	lc := &saslConn{Conn: nc, secure: s, host: host}
	x := &handshake{conn: nc}
	lifetime, err := lc.authenticate(ctx, x.do)
	if !stop() && err == nil {
		err = ctx.Err()
	}
	if err != nil {
		return nil, fmt.Errorf("authenticating with %s: %w", addr, err)
	}
	if lifetime == 0 {
		return nc, nil
	}
	lc.next = renewal(time.Now(), lifetime)
	return lc, nil
}

// saslConn is a connection whose SASL session must be re-authenticated periodically (KIP-368). It
// implements wire.Renewable.
type saslConn struct {
	net.Conn
	secure *Secure
	host   string
	next   time.Time // time of the next re-authentication; used only by the renewing goroutine
}

// RenewAt returns when re-authentication is due, or the zero time for never.
func (c *saslConn) RenewAt() time.Time { return c.next }

// Renew re-authenticates. do sends one request; no other requests are sent until Renew returns.
func (c *saslConn) Renew(do func(kmsg.Request) (kmsg.Response, error)) error {
	began := time.Now()
	ctx, cancel := context.WithTimeout(context.Background(), secureTimeout)
	defer cancel()
	lifetime, err := c.authenticate(ctx, do)
	c.next = time.Time{}
	if lifetime > 0 {
		c.next = renewal(began, lifetime)
	}
	return err
}

// renewal returns the time to re-authenticate: after 90% of the session lifetime.
func renewal(began time.Time, lifetime time.Duration) time.Time {
	return began.Add(lifetime - lifetime/10)
}

// authenticate performs the SASL exchange and returns the session lifetime, or 0 if the session
// does not expire.
func (c *saslConn) authenticate(
	ctx context.Context, do func(kmsg.Request) (kmsg.Response, error),
) (lifetime time.Duration, err error) {
	// Get the credentials for each exchange, because they can change while the node runs.
	mechanism, user, password := c.secure.Login()
	var client sasl.Conversation
	if mechanism == config.GSSAPI {
		client, err = c.secure.GSSAPI(ctx, c.host)
	} else {
		client, err = sasl.NewClient(mechanism, user, password)
	}
	if err != nil {
		return 0, err
	}
	// Agree on the mechanism. With version 1, the tokens that follow travel in SaslAuthenticate requests.
	hello := kmsg.NewPtrSASLHandshakeRequest()
	hello.SetVersion(1)
	hello.Mechanism = mechanism
	resp, err := do(hello)
	if err != nil {
		return 0, err
	}
	h := resp.(*kmsg.SASLHandshakeResponse)
	if err := kerr.ErrorForCode(h.ErrorCode); err != nil {
		return 0, fmt.Errorf("%w: mechanism %s, but the node supports %v: %w",
			ErrAuthentication, mechanism, h.SupportedMechanisms, err)
	}

	// Exchange tokens until the mechanism is done. The server's last token also goes to the client, because SCRAM
	// verifies the server with it.
	var challenge []byte
	for {
		msg, done, err := client.Next(challenge)
		if err != nil {
			return 0, err
		}
		if done {
			return lifetime, nil
		}
		req := kmsg.NewPtrSASLAuthenticateRequest()
		req.SetVersion(1)
		req.SASLAuthBytes = msg
		resp, err := do(req)
		if err != nil {
			return 0, err
		}
		a := resp.(*kmsg.SASLAuthenticateResponse)
		if err := kerr.ErrorForCode(a.ErrorCode); err != nil {
			return 0, fmt.Errorf("%w: user %s, mechanism %s: %s",
				ErrAuthentication, user, mechanism, reasonText(a.ErrorMessage))
		}
		challenge = a.SASLAuthBytes
		lifetime = time.Duration(a.SessionLifetimeMillis) * time.Millisecond
	}
}

func reasonText(text *string) string {
	if text == nil {
		return "no reason given"
	}
	return *text
}

// handshake sends the requests of the initial SASL exchange directly on a connection. It must not read past the end of
// a response, because another reader takes over the connection afterwards.
type handshake struct {
	conn        net.Conn
	correlation int32
}

// maxSASLResponse limits the size of a SASL response, in bytes.
const maxSASLResponse = 1 << 20

// do sends a request and reads its response, which must not have a flexible header.
func (h *handshake) do(req kmsg.Request) (kmsg.Response, error) {
	h.correlation++
	frame := kmsg.NewRequestFormatter(kmsg.FormatterClientID(LoginClientID)).AppendRequest(nil, req, h.correlation)
	if _, err := h.conn.Write(frame); err != nil {
		return nil, err
	}
	var head [8]byte
	if _, err := io.ReadFull(h.conn, head[:]); err != nil {
		return nil, err
	}
	n := binary.BigEndian.Uint32(head[:])
	id := int32(binary.BigEndian.Uint32(head[4:]))
	if n < 4 || n > maxSASLResponse || id != h.correlation {
		return nil, fmt.Errorf("invalid SASL response: %d bytes with correlation ID %d", n, id)
	}
	body := make([]byte, n-4)
	if _, err := io.ReadFull(h.conn, body); err != nil {
		return nil, err
	}
	resp := req.ResponseKind()
	resp.SetVersion(req.GetVersion())
	return resp, resp.ReadFrom(body)
}
