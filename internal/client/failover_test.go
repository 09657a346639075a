package client

import (
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/test/memnet"
)

// respond answers one ApiVersions request after a delay, and closes the connection, as a broker does if the next
// request lacks authentication.
func respond(conn net.Conn, delay time.Duration) {
	var size uint32
	if binary.Read(conn, binary.BigEndian, &size) != nil {
		return
	}
	request := make([]byte, size)
	if _, err := io.ReadFull(conn, request); err != nil {
		return
	}
	correlation := binary.BigEndian.Uint32(request[4:])
	time.Sleep(delay)
	body := new(kmsg.ApiVersionsResponse).AppendTo(binary.BigEndian.AppendUint32(nil, correlation))
	conn.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(body))), body...))
}

// withServers runs a test on a network on which each host behaves as its name says.
func withServers(t *testing.T, test func(t *testing.T, dial Dial)) {
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New()
		for addr, serve := range map[string]func(net.Conn){
			"up:1":      func(conn net.Conn) { respond(conn, 0) },
			"up:2":      func(conn net.Conn) { respond(conn, 0) },
			"slow:1":    func(conn net.Conn) { respond(conn, 2*silentAfter) },
			"silent:1":  func(conn net.Conn) { io.Copy(io.Discard, conn) },
			"closing:1": func(conn net.Conn) { conn.Read(make([]byte, 100)) },
		} {
			l, err := network.Listen(addr)
			if err != nil {
				t.Fatal(err)
			}
			defer l.Close()
			go func() {
				for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
					go func() {
						defer conn.Close()
						serve(conn)
					}()
				}
			}()
		}
		var turn atomic.Int32
		test(t, func(ctx context.Context, kind, addr string) (net.Conn, error) {
			// One of the gateway's two brokers has stopped.
			if addr == "gateway:1" && turn.Add(1)%2 == 0 {
				addr = "up:1"
			}
			if addr == "gateway:1" || addr == "unrouted:1" {
				return nil, io.EOF
			}
			if addr == "untrusted:1" {
				return nil, &tls.CertificateVerificationError{Err: errors.New("unknown authority")}
			}
			return network.Dialer("client")(ctx, kind, addr)
		})
		time.Sleep(2 * checkTimeout)
	})
}

// use sends two requests, of which no server here answers the second, and returns the error.
func use(ctx context.Context, f *Failover, addr string) error {
	conn, err := f.Dial(ctx, "tcp", addr)
	if err != nil {
		return err
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(time.Minute))
	if err := roundTrip(conn, new(kmsg.ApiVersionsRequest), new(kmsg.ApiVersionsResponse)); err != nil {
		return err
	}
	_, err = conn.Read(make([]byte, 1))
	return err
}

func TestABrokerIsDownOnlyIfAnotherResponds(t *testing.T) {
	for _, c := range []struct {
		addr    string
		servers []string
		down    bool
	}{
		{addr: "refusing:1", servers: []string{"refusing:1", "up:1"}, down: true},
		{addr: "closing:1", servers: []string{"closing:1", "up:1"}, down: true},
		{addr: "silent:1", servers: []string{"silent:1", "up:1"}, down: true},
		{addr: "refusing:1", servers: []string{"up:1"}, down: true},
		{addr: "closing:1", servers: []string{"up:1"}, down: true},
		{addr: "refusing:1", servers: []string{"refusing:1"}},
		{addr: "closing:1", servers: []string{"closing:1", "refusing:1"}},
		{addr: "silent:1", servers: []string{"silent:1", "refusing:1"}},
		{addr: "untrusted:1", servers: []string{"up:1"}, down: true},
		{addr: "untrusted:1", servers: []string{"untrusted:1", "refusing:1"}},
		{addr: "up:1", servers: []string{"up:1", "up:2"}}, // it rejects the client
	} {
		withServers(t, func(t *testing.T, dial Dial) {
			err := use(t.Context(), NewFailover(c.servers, dial), c.addr)
			if err == nil || errors.As(err, new(*errclass.DownError)) != c.down {
				t.Errorf("%+v: %#v", c, err)
			}
		})
	}
}

func TestASlowBrokerIsUsedOnceItHasResponded(t *testing.T) {
	withServers(t, func(t *testing.T, dial Dial) {
		f := NewFailover([]string{"slow:1", "up:1"}, dial)
		if err := use(t.Context(), f, "slow:1"); !errors.Is(err, errSilent) {
			t.Errorf("at first: %v", err)
		}
		time.Sleep(silentAfter + time.Second)
		if conn, err := f.Dial(t.Context(), "tcp", "slow:1"); err != nil {
			t.Errorf("later: %v", err)
		} else {
			conn.Close()
		}
	})
}

func TestLiveLeavesOutServersOnlyIfOneResponds(t *testing.T) {
	withServers(t, func(t *testing.T, dial Dial) {
		down := []string{"refusing:1", "silent:1", "closing:1"}
		if got := NewFailover(down, dial).Live(time.Minute); !slices.Equal(got, down) {
			t.Errorf("none responds: %v", got)
		}
		up := []string{"up:1", "up:2"}
		if got := NewFailover(slices.Concat(down, up), dial).Live(time.Minute); !slices.Equal(got, up) {
			t.Errorf("two respond: %v", got)
		}
	})
}

func TestAGatewayThatHangsUpIsTriedAgain(t *testing.T) {
	withServers(t, func(t *testing.T, dial Dial) {
		conn, err := NewFailover([]string{"gateway:1"}, dial).Dial(t.Context(), "tcp", "gateway:1")
		if err != nil {
			t.Fatalf("the bootstrap server: %v", err)
		}
		conn.Close()
		_, err = NewFailover([]string{"up:1"}, dial).Dial(t.Context(), "tcp", "unrouted:1")
		if !errors.As(err, new(*errclass.DownError)) || errors.Is(err, io.EOF) {
			t.Errorf("a broker behind the gateway: %v", err)
		}
	})
}
