package api_test

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/broker/api"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/wire"
	"ottla.dev/ottla/internal/security/sasl"
	"ottla.dev/ottla/internal/sys/metric"
	"ottla.dev/ottla/internal/test/memnet"
	"ottla.dev/ottla/internal/test/wait"
)

// stubBackend responds to every request, but delays JoinGroup as if waiting for other members.
type stubBackend struct{}

func (stubBackend) Serve(r *wire.Request) {
	if r.Key == int16(kmsg.JoinGroup) {
		time.AfterFunc(5*time.Minute, func() { r.Reply(nil) })
		return
	}
	r.Reply(nil)
}

func (stubBackend) MaxRequest(int16, int16) int64 { return 1 << 20 }

// logBuffer collects log output and is safe for concurrent use.
type logBuffer struct {
	mu sync.Mutex
	b  strings.Builder
}

func (l *logBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *logBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

// gateway is a SASL/PLAIN listener whose failed authentication delay is longer than any test.
type gateway struct {
	t      *testing.T
	dial   func() (net.Conn, error)
	budget *wire.Budget
	log    logBuffer
}

func newGateway(t *testing.T) *gateway {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	return newGatewayAt(t, l, func() (net.Conn, error) { return net.Dial("tcp", l.Addr().String()) })
}

// newGatewayInBubble returns a gateway on an in-memory network, for use in a synctest bubble.
func newGatewayInBubble(t *testing.T) *gateway {
	network := memnet.New()
	l, err := network.Listen("server:9092")
	if err != nil {
		t.Fatal(err)
	}
	return newGatewayAt(t, l, func() (net.Conn, error) { return network.Dial(t.Context(), "client", "server:9092") })
}

func newGatewayAt(t *testing.T, l net.Listener, dial func() (net.Conn, error)) *gateway {
	t.Helper()
	settings, _, err := config.Load(map[string]string{
		"process.roles":                  "broker,controller",
		"node.id":                        "1",
		"log.dirs":                       "/d",
		"controller.listener.names":      "CONTROLLER",
		"listeners":                      "L://localhost:9092,CONTROLLER://localhost:9093",
		"listener.security.protocol.map": "L:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT", "inter.broker.listener.name": "L",
		"sasl.enabled.mechanisms": "PLAIN", "sasl.mechanism.inter.broker.protocol": "PLAIN",
		"listener.name.l.plain.sasl.jaas.config": `org.apache.kafka.common.security.plain.PlainLoginModule required ` +
			`username="alice" password="wonder land" user_alice="wonder land";`,
	})
	if err != nil {
		t.Fatal(err)
	}
	logins, err := sasl.NewServer(sasl.Config{Listener: "L", Settings: settings})
	if err != nil {
		t.Fatal(err)
	}
	g := &gateway{t: t, dial: dial, budget: wire.NewBudget(4 << 20)}
	login := api.NewAuthenticator(api.AuthenticatorConfig{
		Listener:     "L",
		Backend:      stubBackend{},
		SASL:         func() *sasl.Server { return logins },
		MaxReceive:   512 << 10,
		MaxFrame:     1 << 20,
		FailureDelay: time.Hour,
		Metrics:      metric.New(),
		Log:          slog.New(slog.NewTextHandler(&g.log, &slog.HandlerOptions{Level: slog.LevelDebug})),
	})
	s := wire.NewServer(wire.Config{
		Listener:   l,
		Handler:    login,
		Budget:     g.budget,
		Opened:     login.Opened,
		Closed:     login.Closed,
		MaxRequest: login.MaxRequest,
	})
	done := make(chan struct{})
	go func() {
		_ = s.Serve(t.Context())
		close(done)
	}()
	t.Cleanup(func() {
		s.Close()
		<-done
	})
	return g
}

func (g *gateway) connect() net.Conn {
	g.t.Helper()
	c, err := g.dial()
	if err != nil {
		g.t.Fatal(err)
	}
	g.t.Cleanup(func() { c.Close() })
	return c
}

// send sends a request with a non-flexible header.
func (g *gateway) send(c net.Conn, req kmsg.Request, version int16) {
	g.t.Helper()
	req.SetVersion(version)
	if _, err := c.Write(kmsg.NewRequestFormatter().AppendRequest(nil, req, 1)); err != nil {
		g.t.Fatal(err)
	}
}

// discardResponse reads and discards one response.
func (g *gateway) answered(c net.Conn) {
	g.t.Helper()
	var size [4]byte
	_, err := io.ReadFull(c, size[:])
	if err == nil {
		_, err = io.CopyN(io.Discard, c, int64(binary.BigEndian.Uint32(size[:])))
	}
	if err != nil {
		g.t.Fatal(err)
	}
}

// failures waits for n failed authentications and returns the log output.
func (g *gateway) failures(n int) string {
	g.t.Helper()
	wait.For(g.t, "failed logins", func() error {
		if log := g.log.String(); strings.Count(log, "SASL authentication failed") != n {
			return fmt.Errorf("want %d in the log: %.2000s", n, log)
		}
		return nil
	})
	return g.log.String()
}

// The response to a failed authentication is delayed to slow down password guessing. During the
// delay the request must not hold memory that other clients need.
func TestFailedAuthenticationHoldsNoMemory(t *testing.T) {
	g := newGateway(t)
	hello := kmsg.NewPtrSASLHandshakeRequest()
	hello.Mechanism = config.Plain
	first := g.connect()
	g.send(first, hello, 1)
	g.answered(first)
	guess := kmsg.NewPtrSASLAuthenticateRequest()
	guess.SASLAuthBytes = []byte("\x00alice\x00" + strings.Repeat("x", 300<<10))
	g.send(first, guess, 1)

	bare := g.connect()
	g.send(bare, hello, 0)
	g.answered(bare)
	_, err := bare.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(guess.SASLAuthBytes))),
		guess.SASLAuthBytes...))
	if err != nil {
		t.Fatal(err)
	}

	unknown := kmsg.NewPtrSASLHandshakeRequest()
	unknown.Mechanism = strings.Repeat("A", 4000)
	g.send(g.connect(), unknown, 1)

	log := g.failures(3)
	wait.Until(t, "the failed logins to release the memory that all requests share", func() bool {
		used, _ := g.budget.Used()
		return used == 0
	})
	if len(log) > 3000 {
		t.Errorf("three failed logins write %d bytes into the log", len(log))
	}
}

// Unauthenticated clients may send only small requests. Larger ones are rejected without being
// read, whatever their API.
func TestUnauthenticatedRequestSizeLimits(t *testing.T) {
	g := newGateway(t)
	hello := kmsg.NewPtrSASLHandshakeRequest()
	hello.Mechanism = config.Plain
	versions := kmsg.NewPtrApiVersionsRequest()
	versions.ClientSoftwareName = strings.Repeat("x", 20<<10)
	long := kmsg.NewPtrSASLHandshakeRequest()
	long.Mechanism = strings.Repeat("x", 5<<10)
	guess := kmsg.NewPtrSASLAuthenticateRequest()
	guess.SASLAuthBytes = make([]byte, 600<<10)
	for name, said := range map[string][]kmsg.Request{
		"which versions there are": {versions},
		"a mechanism":              {long},
		"a password":               {hello, guess},
		"another request":          {kmsg.NewPtrMetadataRequest()},
	} {
		c := g.connect()
		for i, req := range said {
			req.SetVersion(1)
			if req == kmsg.Request(versions) {
				req.SetVersion(3)
			}
			b := kmsg.NewRequestFormatter().AppendRequest(nil, req, 1)
			if i < len(said)-1 {
				c.Write(b)
				g.answered(c)
				continue
			}
			c.Write(b[:min(len(b), 100)]) // the length and header are enough to trigger the rejection
		}
		c.SetReadDeadline(time.Now().Add(20 * time.Second)) // shorter than the authentication timeout
		if n, err := io.Copy(io.Discard, c); n > 0 || errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("%s: %d bytes are answered, %v", name, n, err)
		}
	}
}

func TestAuthenticationTimeout(t *testing.T) {
	hello := kmsg.NewPtrSASLHandshakeRequest()
	versions := kmsg.NewPtrApiVersionsRequest()
	hello.Mechanism = config.Plain
	hello.SetVersion(1)
	for name, said := range map[string]kmsg.Request{
		"silent": nil, "silent after the handshake": hello, "asking for versions again and again": versions,
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				g := newGatewayInBubble(t)
				began := time.Now()
				c := g.connect()
				var speaker sync.WaitGroup
				defer speaker.Wait()
				speaker.Go(func() {
					for err := error(nil); said != nil && err == nil; time.Sleep(time.Second) {
						_, err = c.Write(kmsg.NewRequestFormatter().AppendRequest(nil, said, 1))
						if said == kmsg.Request(hello) {
							return
						}
					}
				})
				_, _ = io.Copy(io.Discard, c)
				if took := time.Since(began); took != 30*time.Second {
					t.Errorf("the connection ends after %v, want 30 s", took)
				}
			})
		})
	}
}

// Clients re-authenticate when it is due, even with a slow request outstanding. The handshake
// response queues behind that request, and the delay must not close the connection.
func TestReauthenticationWaitsForEarlierRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGatewayInBubble(t)
		hello := kmsg.NewPtrSASLHandshakeRequest()
		password := kmsg.NewPtrSASLAuthenticateRequest()
		hello.Mechanism = config.Plain
		password.SASLAuthBytes = []byte("\x00alice\x00wonder land")
		c := g.connect()
		g.send(c, hello, 1)
		g.answered(c)
		g.send(c, password, 1)
		g.answered(c)
		g.send(c, kmsg.NewPtrJoinGroupRequest(), 5)
		g.send(c, hello, 1)
		g.answered(c)
		g.answered(c)
		g.send(c, password, 1)
		g.answered(c)
		g.send(c, kmsg.NewPtrMetadataRequest(), 1)
		g.answered(c)
	})
}
