package dbtls

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509/pkix"
	"encoding/binary"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/internal/security/cert"
	"ottla.dev/ottla/internal/test/wait"
)

// This file checks what a connector does if its config states no TLS mode. All servers are on loopback; the connector's
// Host tells it to take that address for a public one.

// Protocol is how a client and a server agree on TLS.
type Protocol int

// The protocols.
const (
	Postgres Protocol = iota
	MySQL
	MongoDB
)

// Database is a connector, and its way to name a server.
type Database struct {
	Connector connect.Connector
	Protocol  Protocol
	// Config returns the properties for a server. roots is the path of the trusted CAs, or empty.
	Config func(host, port, roots string) map[string]string
	// Unverified is a property and its value, with which a user accepts plain text.
	Unverified [2]string
}

// What a server has got from a client.
const (
	plainLogin  = "a login in plain text"
	secureLogin = "a login over TLS"
	noLogin     = "no login"
)

// RunDefaults checks that a connector verifies a public server, and only that, unless its config states a mode.
func RunDefaults(t *testing.T, d Database) {
	ca, err := cert.NewCA("ca", time.Now(), time.Hour)
	check(t, err)
	roots := filepath.Join(t.TempDir(), "ca.pem")
	check(t, os.WriteFile(roots, ca.CertificatePEM(), 0o600))
	serverFor := func(name string) *tls.Config {
		text, err := ca.Issue(pkix.Name{CommonName: name}, []string{name}, time.Now(), time.Hour)
		check(t, err)
		pair, err := tls.X509KeyPair(text, text)
		check(t, err)
		return &tls.Config{Certificates: []tls.Certificate{pair}, MinVersion: tls.VersionTLS12}
	}
	const loopback = "127.0.0.1"
	for name, c := range map[string]struct {
		public, stated bool
		server         *tls.Config
		roots, want    string
	}{
		"private":              {want: plainLogin},
		"public, stated":       {public: true, stated: true, want: plainLogin},
		"public without TLS":   {public: true, want: noLogin},
		"public, unknown CA":   {public: true, server: serverFor(loopback), want: noLogin},
		"public, another host": {public: true, server: serverFor("other"), roots: roots, want: noLogin},
		"public, trusted":      {public: true, server: serverFor(loopback), roots: roots, want: secureLogin},
	} {
		t.Run(name, func(t *testing.T) {
			s := startServer(t, d.Protocol, c.server)
			_, port, _ := net.SplitHostPort(s.socket.Addr().String())
			config := d.Config(loopback, port, c.roots)
			if c.stated {
				config[d.Unverified[0]] = d.Unverified[1]
			}
			env := connecttest.Env(t, d.Connector.Config, config)
			env.Host = classifyingHost{env.Host, c.public}
			env.Log = slog.New(slog.DiscardHandler)
			var problems string
			wait.For(t, "a connection", func() error {
				problems = fmt.Sprint(d.Connector.Validate(t.Context(), env))
				if s.got() == noLogin && !strings.Contains(problems, "address is public, so TLS is required") {
					return fmt.Errorf("the problems are %s", problems)
				}
				return nil
			})
			if got := s.got(); got != c.want {
				t.Errorf("the server has got %s, want %s; the problems are %s", got, c.want, problems)
			}
		})
	}
}

type classifyingHost struct {
	connect.Host
	public bool
}

func (h classifyingHost) IsPublic(netip.Addr) bool { return h.public }

// A server agrees on TLS if it has a certificate, and ends a connection at the client's first message after that.
type server struct {
	socket   net.Listener
	protocol Protocol
	secure   *tls.Config

	mu    sync.Mutex
	login string
}

func startServer(t *testing.T, protocol Protocol, secure *tls.Config) *server {
	socket, err := net.Listen("tcp", "127.0.0.1:0")
	check(t, err)
	s := &server{socket: socket, protocol: protocol, secure: secure, login: noLogin}
	var running sync.WaitGroup
	running.Go(func() {
		for conn, err := socket.Accept(); err == nil; conn, err = socket.Accept() {
			running.Go(func() {
				defer conn.Close()
				defer context.AfterFunc(t.Context(), func() { _ = conn.Close() })()
				s.note(s.serve(conn))
			})
		}
	})
	t.Cleanup(func() {
		_ = socket.Close()
		running.Wait()
	})
	return s
}

func (s *server) got() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.login
}

func (s *server) note(login string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if login != noLogin && s.login != plainLogin {
		s.login = login
	}
}

func (s *server) serve(conn net.Conn) string {
	if s.protocol == MySQL {
		_, _ = conn.Write(mysqlGreeting(s.secure != nil)) // a failure shows in the next read
	}
	first := make([]byte, 8)
	if _, err := io.ReadFull(conn, first); err != nil {
		return noLogin
	}
	const (
		postgresSSLRequest = 80877103
		mysqlSSLRequest    = 32 // its length
	)
	var wantsTLS bool
	switch s.protocol {
	case Postgres:
		wantsTLS = binary.BigEndian.Uint32(first[4:]) == postgresSSLRequest
		if wantsTLS && s.secure == nil {
			_, _ = conn.Write([]byte("N"))
		} else if wantsTLS {
			_, _ = conn.Write([]byte("S"))
		}
	case MySQL:
		wantsTLS = first[0] == mysqlSSLRequest
		_, _ = io.CopyN(io.Discard, conn, mysqlSSLRequest-4) // any first packet is at least that long
	case MongoDB:
		wantsTLS = bytes.HasPrefix(first, []byte{0x16, 3}) // a handshake record
		conn = replayingConn{conn, io.MultiReader(bytes.NewReader(first), conn)}
	}
	if !wantsTLS {
		return plainLogin
	}
	if s.secure == nil {
		return noLogin
	}
	if _, err := tls.Server(conn, s.secure).Read(first); err != nil {
		return noLogin
	}
	return secureLogin
}

type replayingConn struct {
	net.Conn
	from io.Reader
}

func (c replayingConn) Read(p []byte) (int, error) { return c.from.Read(p) }

// mysqlGreeting returns the packet HandshakeV10.
func mysqlGreeting(hasTLS bool) []byte {
	const (
		protocol41AndSecureConnection = 0x8201
		ssl                           = 0x0800
	)
	capabilities := uint16(protocol41AndSecureConnection)
	if hasTLS {
		capabilities |= ssl
	}
	body := binary.LittleEndian.AppendUint16([]byte("\x0a8.4.0\x00\x01\x00\x00\x00saltsalt\x00"), capabilities)
	body = append(body, "\x2d\x02\x00\x08\x00\x15"...) // the collation, the status, plugins and the salt's length
	body = append(body, make([]byte, 10)...)
	body = append(body, "saltsaltsalt\x00mysql_native_password\x00"...)
	return append([]byte{byte(len(body)), 0, 0, 0}, body...)
}
