package keystore

import (
	"context"
	"crypto/tls"
	"net"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/security/cert"
)

// Client opens TLS connections, each with the keystore and truststore as they are then. It is safe for concurrent use.
type Client struct {
	// TrustAll turns off the verification of servers. It must be set before the first connection.
	TrustAll bool

	store *Store
}

// OpenClient is Open for a client.
func OpenClient(env connect.Env, prefix string, overrides map[string]string) (*Client, error) {
	store, err := open(env, prefix, overrides, cert.FollowClient)
	if err != nil {
		return nil, err
	}
	return &Client{store: store}, nil
}

// Snapshot returns a configuration that does not follow the files, for a handshake that Dial cannot perform.
func (c *Client) Snapshot() *tls.Config {
	snapshot := c.store.Client("")
	if c.TrustAll {
		snapshot.InsecureSkipVerify = true
		snapshot.VerifyConnection = nil
	}
	return snapshot
}

// Dial connects with a dialer, and returns a *tls.Conn. Only ctx limits the handshake.
func (c *Client) Dial(ctx context.Context, dialer *net.Dialer, network, addr string) (net.Conn, error) {
	raw, err := dialer.DialContext(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	settings := c.Snapshot()
	settings.ServerName, _, _ = net.SplitHostPort(addr) // the dialer has parsed it
	conn := tls.Client(raw, settings)
	if err := conn.HandshakeContext(ctx); err != nil {
		_ = raw.Close()
		return nil, c.store.Explain(err)
	}
	return conn, nil
}
