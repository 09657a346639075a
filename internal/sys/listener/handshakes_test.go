package listener

import (
	"crypto/tls"
	"io"
	"log"
	"log/slog"
	"net"
	"net/http/httptest"
	"strings"
	"testing"

	"golang.org/x/time/rate"
)

func TestFailedHandshakesAreLoggedAtALimitedRateAndProbesAreNot(t *testing.T) {
	var logged strings.Builder
	handshakes := NewHandshakeLog(slog.New(slog.NewTextHandler(&logged, nil)), slog.LevelWarn)
	handshakes.limit = rate.NewLimiter(0, handshakeBurst)
	server := httptest.NewUnstartedServer(nil)
	server.Config.ErrorLog = log.New(handshakes, "", 0)
	server.TLS = &tls.Config{ClientAuth: tls.RequireAnyClientCert}
	server.StartTLS()
	for i := range 20 {
		conn, err := net.Dial("tcp", server.Listener.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		if i >= 10 {
			_, _ = io.ReadAll(tls.Client(conn, &tls.Config{InsecureSkipVerify: true}))
		}
		conn.Close()
	}
	server.Close()
	if got := logged.String(); strings.Count(got, "provide a certificate") != handshakeBurst {
		t.Errorf("want %d lines about the certificate:\n%s", handshakeBurst, got)
	}
}
