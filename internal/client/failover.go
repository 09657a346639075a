package client

import (
	"context"
	"errors"
	"io"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/sys/wakeup"
)

// franz-go does not survive every failure of a single broker. It waits for a silent broker until the request times
// out, it sends FindCoordinator only once, and it takes a connection that a stopping broker closes for a wrong
// security protocol. Its errors also do not distinguish a broker that is down from a wrong address.

const (
	// silentAfter is how long a broker may take to respond on a new connection while another one responds.
	silentAfter = 2 * time.Second
	// stragglerWait is how long Live waits for the other bootstrap servers after the first has responded.
	stragglerWait = 250 * time.Millisecond
	// checkTimeout ends the check of a silent broker. Until then, a slow one can still pass it.
	checkTimeout = 10 * time.Second
	// checkValidity is how long a response shows that a broker is up.
	checkValidity = 2 * time.Second
)

// errSilent is not a timeout, after which franz-go would try the same broker again.
var errSilent = errors.New("the broker does not respond")

// errHungUp replaces io.EOF, which franz-go takes for a wrong security protocol and does not retry.
var errHungUp = errors.New("the connection was closed during the TLS handshake, " +
	"as a gateway does if it has no route to a running broker for that name")

// Failover dials the brokers of one cluster. If a broker fails while another one responds, the error is an
// *errclass.DownError. If none responds, the errors are those of the underlying dialer.
//
// It checks a broker with an ApiVersions request on a separate connection. With one bootstrap server it does so only
// after a failure. It is safe for concurrent use, also by several clients.
type Failover struct {
	servers []string
	dial    Dial

	mu sync.Mutex
	// checks has the latest check of each bootstrap server and each broker that has been dialed, or nil.
	checks map[string]*check
}

// A check finds out whether a broker responds.
type check struct {
	started time.Time
	done    chan struct{}
	passed  time.Time // zero if it has failed; valid once done is closed
}

// NewFailover returns a Failover for the cluster with the given bootstrap servers.
func NewFailover(servers []string, dial Dial) *Failover {
	f := &Failover{servers: servers, dial: dial, checks: make(map[string]*check)}
	for _, addr := range servers {
		f.checks[addr] = nil
	}
	return f
}

// Live returns the bootstrap servers that respond, or all of them if none does within limit.
func (f *Failover) Live(limit time.Duration) []string {
	if len(f.servers) == 1 {
		return f.servers
	}
	ctx, cancel := context.WithTimeout(context.Background(), min(limit, silentAfter))
	defer cancel()
	if !f.anyResponds(ctx, f.servers) {
		return f.servers
	}
	ctx, cancel = context.WithTimeout(context.Background(), stragglerWait)
	defer cancel()
	var live []string
	for _, addr := range f.servers {
		if f.latest(addr).wait(ctx) {
			live = append(live, addr)
		}
	}
	if len(live) == 0 { // it has stopped meanwhile
		return f.servers
	}
	return live
}

// Dial is a function for kgo.Dialer. Its connections repeat a login that the broker has throttled.
func (f *Failover) Dial(ctx context.Context, network, addr string) (net.Conn, error) {
	redundant := len(f.servers) > 1
	if redundant && f.isSilent(ctx, addr) && f.anotherResponds(ctx, addr) {
		return nil, &errclass.DownError{Err: &net.OpError{Op: "dial", Net: network, Err: errSilent}}
	}
	conn, err := f.dialPastGateway(ctx, network, addr)
	if errors.Is(err, io.EOF) && f.anotherResponds(ctx, addr) {
		return nil, &errclass.DownError{Err: &net.OpError{Op: "dial", Net: network, Err: errHungUp}}
	}
	if errclass.Untrusted(err) && f.anotherResponds(ctx, addr) {
		// franz-go tries another broker only after a *net.OpError.
		return nil, &errclass.DownError{Err: &net.OpError{Op: "dial", Net: network, Err: err}}
	}
	if err != nil {
		// The name of a stopped container does not resolve. In an advertised address that is usually a mistake.
		down := errclass.Disconnected(err) || errors.As(err, new(*net.DNSError)) && slices.Contains(f.servers, addr)
		if down && f.anotherResponds(ctx, addr) {
			err = &errclass.DownError{Err: err}
		}
		return nil, err
	}
	f.remember(addr)
	return &watchedConn{Conn: conn, failover: f, addr: addr}, nil
}

// dialPastGateway dials, and repeats that for a bootstrap server that hangs up in the TLS handshake. A gateway does that
// if it has chosen a broker that has just stopped, and it gives the next connection to another broker.
func (f *Failover) dialPastGateway(ctx context.Context, network, addr string) (conn net.Conn, err error) {
	again := func(err error) bool { return errors.Is(err, io.EOF) && slices.Contains(f.servers, addr) }
	err = retry.Every(100*time.Millisecond).Times(4).Do(ctx, again, func() error {
		conn, err = repeatingLogins(f.dial)(ctx, network, addr)
		return err
	})
	return conn, err
}

func (f *Failover) remember(addr string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if _, known := f.checks[addr]; !known {
		f.checks[addr] = nil
	}
}

// isSilent reports whether a broker has neither responded nor failed for silentAfter.
func (f *Failover) isSilent(ctx context.Context, addr string) bool {
	c := f.check(addr, checkValidity)
	limited, cancel := context.WithDeadline(ctx, c.started.Add(silentAfter))
	defer cancel()
	c.wait(limited)
	return !c.ended()
}

// hasStopped reports whether a broker fails a new check, while another one responds.
func (f *Failover) hasStopped(addr string) bool {
	ctx, cancel := context.WithTimeout(context.Background(), silentAfter)
	defer cancel()
	return len(f.others(addr)) > 0 && !f.check(addr, 0).wait(ctx) &&
		f.anotherResponds(context.Background(), addr)
}

func (f *Failover) anotherResponds(ctx context.Context, addr string) bool {
	ctx, cancel := context.WithTimeout(ctx, silentAfter)
	defer cancel()
	return f.anyResponds(ctx, f.others(addr))
}

// others returns the known brokers except one.
func (f *Failover) others(addr string) []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.DeleteFunc(slices.Sorted(maps.Keys(f.checks)), func(other string) bool { return other == addr })
}

// anyResponds checks brokers concurrently, until one passes. The caller must end ctx.
func (f *Failover) anyResponds(ctx context.Context, addrs []string) bool {
	results := make(chan bool, len(addrs))
	for _, addr := range addrs {
		c := f.check(addr, checkValidity)
		go func() { results <- c.wait(ctx) }()
	}
	for range addrs {
		if <-results {
			return true
		}
	}
	return false
}

func (f *Failover) latest(addr string) *check {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.checks[addr]
}

// check returns a check of a broker that is running, or one that has passed less than maxAge ago.
func (f *Failover) check(addr string, maxAge time.Duration) *check {
	f.mu.Lock()
	defer f.mu.Unlock()
	if c := f.checks[addr]; c != nil && (!c.ended() || time.Since(c.passed) < maxAge) {
		return c
	}
	c := &check{started: time.Now(), done: make(chan struct{})}
	f.checks[addr] = c
	go func() {
		defer close(c.done)
		if f.greet(addr) == nil {
			c.passed = time.Now()
		}
	}()
	return c
}

// greet sends ApiVersions, which needs no authentication.
func (f *Failover) greet(addr string) error {
	ctx, cancel := context.WithTimeout(context.Background(), checkTimeout)
	defer cancel()
	conn, err := f.dial(ctx, "tcp", addr)
	if err != nil {
		return err
	}
	defer conn.Close()
	deadline, _ := ctx.Deadline()
	_ = conn.SetDeadline(deadline)
	return roundTrip(conn, new(kmsg.ApiVersionsRequest), new(kmsg.ApiVersionsResponse))
}

func (c *check) ended() bool { return wakeup.IsClosed(c.done) }

// wait reports whether the check has passed by the time that ctx ends.
func (c *check) wait(ctx context.Context) bool {
	select {
	case <-c.done:
	case <-ctx.Done():
	}
	return c.ended() && !c.passed.IsZero()
}

// watchedConn distinguishes a broker that stops from one that rejects the client. Both close the connection.
type watchedConn struct {
	net.Conn
	failover *Failover
	addr     string
}

func (c *watchedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if errors.Is(err, io.EOF) && c.failover.hasStopped(c.addr) {
		err = &errclass.DownError{Err: &net.OpError{Op: "read", Net: "tcp", Addr: c.RemoteAddr(), Err: net.ErrClosed}}
	}
	return n, err
}

// Unwatched returns the connection that underlies one of a Failover, for a caller that needs vectored writes. Any
// login must be complete.
func Unwatched(conn net.Conn) net.Conn {
	if watched, ok := conn.(*watchedConn); ok {
		conn = watched.Conn
	}
	if repeating, ok := conn.(*loginConn); ok {
		return repeating.conn()
	}
	return conn
}

// RefreshOnFailure returns an option for one client, which then reloads the list of brokers when it cannot connect to
// one. Without that, it keeps sending requests such as DescribeGroups to a coordinator that has stopped.
func RefreshOnFailure() kgo.Opt { return kgo.WithHooks(new(refresher)) }

type refresher struct {
	client  atomic.Pointer[kgo.Client]
	running atomic.Bool // the failures of a refresh must not start another one
}

// OnNewClient ignores the clients that are made from the options of the first.
func (r *refresher) OnNewClient(cl *kgo.Client) { r.client.CompareAndSwap(nil, cl) }

func (r *refresher) OnBrokerConnect(to kgo.BrokerMetadata, _ time.Duration, _ net.Conn, err error) {
	cl := r.client.Load()
	isSeed := to.NodeID < 0
	if err == nil || isSeed || cl == nil || !r.running.CompareAndSwap(false, true) {
		return
	}
	go func() {
		defer r.running.Store(false)
		_ = cl.Ping(cl.Context()) // it stores the brokers of the response
	}()
}
