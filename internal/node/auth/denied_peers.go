package auth

import (
	"log/slog"
	"sync"

	"ottla.dev/ottla/internal/kafka/wire"
	"ottla.dev/ottla/internal/security/cert"
)

// certificatePeers are the open connections whose clients have presented a certificate. A handshake checks
// ottla.ssl.denied.certificates only once, and a removed host could keep its connection for ever.
type certificatePeers struct {
	stores sync.Map // of each *wire.Conn, the *cert.Store of its listener
}

func (p *certificatePeers) add(c *wire.Conn, store *cert.Store) {
	if state := c.TLS(); state != nil && len(state.PeerCertificates) > 0 {
		p.stores.Store(c, store)
	}
}

func (p *certificatePeers) remove(c *wire.Conn) { p.stores.Delete(c) }

func (p *certificatePeers) closeDenied(log *slog.Logger) {
	for key, store := range p.stores.Range {
		c := key.(*wire.Conn)
		if err := store.(*cert.Store).CheckPeer(c.TLS()); err != nil {
			log.Info("closing a connection", "listener", c.Listener(), "client", c.Host(), "cause", err)
			c.Close(err)
		}
	}
}
