package probe

import (
	"context"
	"net"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/test/memnet"
	"ottla.dev/ottla/internal/test/wait"
)

// acceptOne accepts in the background until a connection reaches the server.
func acceptOne(l net.Listener) <-chan net.Conn {
	accepted := make(chan net.Conn, 1)
	go func() {
		if conn, err := l.Accept(); err == nil {
			accepted <- conn
		}
	}()
	return accepted
}

func TestAProbeShowsALostAcceptLoopAndNeverReachesTheServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New()
		socket, err := network.Listen("node:1")
		if err != nil {
			t.Fatal(err)
		}
		l := Listen(socket, Config{Name: "test", Dial: network.Dialer("node")})
		defer l.Close()
		want := func(state condition.State, cause string) {
			t.Helper()
			time.Sleep(2*probeInterval + time.Second) // ends between two probes, so that none races with the next step
			if p := l.Part(); p.State != state || !strings.Contains(p.Cause, cause) {
				t.Errorf("got %+v, want %s: %s", p, state, cause)
			}
		}

		accepted := acceptOne(l)
		want(condition.Working, "")
		client, err := network.Dial(t.Context(), "node", "node:1")
		if err != nil {
			t.Fatal(err)
		}
		if conn := <-accepted; conn.RemoteAddr() != client.LocalAddr() {
			t.Errorf("the server got %v instead of its client", conn.RemoteAddr())
		}
		want(condition.Failed, "accepted no connection")
		time.Sleep(time.Hour)

		accepted = acceptOne(l)
		want(condition.Working, "")
		if len(accepted) > 0 {
			t.Error("the server got a probe that had waited")
		}
		l.Close()
		want(condition.Failed, "closed")
	})
}

func TestAListenerThatOnlyTheProbeCannotReachHasNotFailed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		socket, err := memnet.New().Listen("node:1")
		if err != nil {
			t.Fatal(err)
		}
		blocked := func(context.Context, string, string) (net.Conn, error) { return nil, syscall.EPERM }
		l := Listen(socket, Config{Name: "test", Dial: blocked})
		defer l.Close()
		acceptOne(l)
		time.Sleep(probeInterval + acceptTimeout)
		if p := l.Part(); p.State != condition.Degraded || !strings.Contains(p.Cause, syscall.EPERM.Error()) {
			t.Errorf("got %+v", p)
		}
	})
}

func TestAProbeIsRecognizedOnARealSocket(t *testing.T) {
	for range 20 { // Accept races with the dial
		socket, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		l := Listen(socket, Config{Name: "test", Dial: new(net.Dialer).DialContext})
		accepted := acceptOne(l)
		wait.Until(t, "the end of the probe", func() bool {
			l.mu.Lock()
			defer l.mu.Unlock()
			return len(accepted) > 0 || (l.hasWorked && l.latest == nil)
		})
		l.Close()
		if len(accepted) > 0 {
			t.Fatal("the server got the probe")
		}
	}
}
