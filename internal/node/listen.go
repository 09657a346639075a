package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"syscall"
	"time"

	"ottla.dev/ottla/internal/broker/api"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/wire"
	"ottla.dev/ottla/internal/sys/socket"
)

// osNetwork listens on the operating system's sockets.
type osNetwork struct{}

func (osNetwork) Listen(addr string) (net.Listener, error) { return net.Listen("tcp", addr) }

func (osNetwork) Bind(addr string) (net.Listener, func() error, error) { return socket.Bind(addr) }

// port is one listener with its servers.
type port struct {
	config.Listener
	controller bool
	socket     net.Listener
	listen     func() error // makes the socket accept connections; only the first call has an effect
	own        *wire.Limits // connection limits of this listener alone
	handler    handler      // nil before start
	wire       *wire.Server
	done       chan struct{} // closed when wire.Serve has returned; nil before start
}

// handler serves a port's requests. It is an api.Server or a controllerHandler.
type handler interface {
	api.Backend
	// Drain completes the requests that are waiting, unless they wait for the controller.
	Drain()
	// Close completes all requests that are waiting.
	Close()
}

// bind binds all listeners, so that a configuration error is reported before anything is written.
//
// The ports refuse connections until they are about to be served, which can take any time. Every
// client retries a refused connection or tries another broker. A connection that is left waiting
// costs the client its request timeout, and one that is closed before the first response looks like
// a missing TLS setting, for which franz-go fails all buffered records.
func (n *Node) bind(context.Context) error {
	s := n.cfg.Settings
	add := func(ls []config.Listener, controller bool) error {
		for _, l := range ls {
			bound, listen, err := n.cfg.Network.Bind(l.Address())
			if err != nil {
				return bindError("listeners", l.String(), err)
			}
			n.sizeListener(bound)
			n.ports = append(n.ports, &port{
				Listener:   l,
				controller: controller,
				socket:     bound,
				listen:     sync.OnceValue(listen),
				own:        wire.NewLimits(listenerLimits(s, l.Name)),
			})
		}
		return nil
	}
	if n.host != nil {
		return add(s.ControllerListeners(), true)
	}
	if err := add(s.BrokerListeners(), false); err != nil {
		return err
	}
	if n.migration != nil {
		return n.listenHTTP() // the guest binds the controller listeners
	}
	if err := add(s.ControllerListeners(), true); err != nil {
		return err
	}
	return n.listenHTTP()
}

// listen makes the controller listeners, or else the broker listeners, accept connections.
func (n *Node) listen(controller bool) error {
	for _, p := range n.ports {
		if p.controller != controller {
			continue
		}
		if err := p.listen(); err != nil {
			return bindError("listeners", p.String(), err)
		}
	}
	return nil
}

// bindError wraps a bind error with the name of the property to change.
func bindError(key, value string, err error) error {
	if isAddressInUse(err) {
		return fmt.Errorf("%s: %s is in use by another process; stop it or set %s to a free port", key, value, key)
	}
	return fmt.Errorf("%s: cannot listen on %s: %w", key, value, err)
}

func isAddressInUse(err error) bool { return errors.Is(err, syscall.EADDRINUSE) }

// start serves the port's connections until close.
func (p *port) start(n *Node, h handler) {
	p.handler = h
	s := n.cfg.Settings
	limits := n.limits[0]
	connected := n.connected
	pipes := n.pipes() / max(1, len(s.BrokerListeners()))
	if p.controller {
		limits = n.limits[1]
		connected = nil
		pipes = 0
	}
	throttled := n.shares.throttled
	if throttled > 0 {
		throttled = max(throttled/max(1, len(s.BrokerListeners())), 1)
	}
	protected := p.Name == s.InterBroker() && len(s.BrokerListeners()) > 1
	usage := p.own.Usage
	if !protected { // otherwise it evicts the connections of other listeners instead of waiting
		usage = func() (int, int) { return tighterUsage(p.own, limits) }
	}
	cfg := wire.Config{
		Listener:     n.WatchListener(p.socket, Watch{Name: p.Name, Usage: usage, essential: true}),
		Name:         p.Name,
		Log:          n.log(wireLogger),
		Metrics:      n.metrics,
		MaxFrame:     s.Int(config.SocketRequestMaxBytes),
		Budget:       n.budget,
		Pipes:        pipes,
		Own:          p.own,
		Limits:       []*wire.Limits{limits},
		Connected:    connected,
		MaxThrottled: throttled,
		Protected:    protected,
		IdleTimeout:  config.Span(s.Long(config.ConnectionsMaxIdleMs), time.Millisecond),
	}
	n.applySecurity(p, h, &cfg)
	if server, ok := h.(*api.Server); ok {
		server.CountClients(&cfg)
	}
	p.wire = wire.NewServer(cfg)
	p.done = make(chan struct{})
	go func() {
		defer close(p.done)
		if err := p.wire.Serve(context.Background()); err != nil {
			select {
			case n.failed <- fmt.Errorf("listener %s: %w", p.Name, err):
			default:
			}
		}
	}()
}

// tighterUsage returns the usage of the limit that is closer to being reached.
func tighterUsage(a, b *wire.Limits) (open, limit int) {
	open, limit = a.Usage()
	otherOpen, otherLimit := b.Usage()
	if limit == 0 || (otherLimit > 0 && otherLimit-otherOpen < limit-open) {
		return otherOpen, otherLimit
	}
	return open, limit
}

// pipes returns the total number of pipes for the broker's listeners: an eighth of Linux's per-user
// limit (fs.pipe-user-pages-soft), or fewer if file descriptors are scarce.
func (n *Node) pipes() int { return min(8, n.files/256) }

// connected records a new connection from an address, and returns how long to throttle it if the
// address exceeds its connection rate quota.
func (n *Node) connected(host string) time.Duration {
	return n.quotas.Connected(host, time.Now())
}

func (p *port) close(ctx context.Context) {
	if p.wire == nil {
		p.socket.Close()
		return
	}
	p.handler.Drain()
	_ = p.wire.Shutdown(ctx) // the only possible error is that ctx ended first
	p.handler.Close()
	<-p.done
}

// closePorts closes the broker listeners before the controller listeners. A client's last request may need the
// active controller, and this node learns from Raft messages who that is.
func (n *Node) closePorts(ctx context.Context) {
	for _, controller := range []bool{false, true} {
		for _, p := range n.ports {
			if p.controller == controller {
				p.close(ctx)
			}
		}
	}
}

// Addr returns the address to which the named listener is bound, or "" if there is no such
// listener.
func (n *Node) Addr(name string) string {
	for _, p := range n.ports {
		if p.Name == name {
			return p.socket.Addr().String()
		}
	}
	for _, l := range n.cfg.Settings.ControllerListeners() {
		if l.Name == name && n.migration != nil { // the guest has bound it
			return l.Address()
		}
	}
	return ""
}
