package pgwire_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"io"
	"net"
	"runtime"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/security/cert"
	"ottla.dev/ottla/internal/sql/pgwire"
	"ottla.dev/ottla/internal/test/suite"
)

// startup returns a startup message with further names and values.
func startup(pairs ...string) *pgproto3.StartupMessage {
	params := map[string]string{"user": "ann"}
	for i := 0; i < len(pairs); i += 2 {
		params[pairs[i]] = pairs[i+1]
	}
	return &pgproto3.StartupMessage{ProtocolVersion: pgproto3.ProtocolVersion30, Parameters: params}
}

// noCluster has no brokers, and connects to nothing.
func noCluster() pgwire.Cluster {
	refuse := func(context.Context, string, string) (net.Conn, error) { return nil, errors.New("no cluster") }
	return pgwire.Cluster{Options: []kgo.Opt{kgo.Dialer(refuse), kgo.RequestRetries(0)}}
}

func TestStartup(t *testing.T) {
	s := serve(t, pgwire.Config{Cluster: noCluster()})
	newer := startup()
	newer.ProtocolVersion = pgproto3.ProtocolVersion32
	for name, e := range map[string]exchange{
		"protocol 3.2":     {messages{newer}, "NegotiateProtocolVersion AuthenticationOk"},
		"an extension":     {messages{startup("_pq_.x", "1")}, "NegotiateProtocolVersion AuthenticationOk"},
		"protocol 2":       {messages{rawMessage("\x00\x00\x00\x09\x00\x02\x00\x00\x00")}, "FATAL:0A000 closed"},
		"no terminator":    {messages{rawMessage("\x00\x00\x00\x0a\x00\x03\x00\x00a\x00")}, "FATAL:08P01 closed"},
		"a short length":   {messages{rawMessage("\x00\x00\x00\x03")}, "FATAL:08P01 closed"},
		"HTTP":             {messages{rawMessage("GET / HTTP/1.1\r\n\r\n")}, "FATAL:08P01 closed"},
		"no user":          {messages{startup("user", "")}, "FATAL:28000 closed"},
		"another database": {messages{startup("database", "ann")}, "FATAL:3D000 closed"},
		"replication":      {messages{startup("replication", "database")}, "AuthenticationOk FATAL:0A000 closed"},
		"another encoding": {messages{startup("client_encoding", "LATIN1")}, "AuthenticationOk FATAL:0A000 closed"},
		"an unknown zone":  {messages{startup("TimeZone", "Mars/Gale")}, "AuthenticationOk FATAL:22023 closed"},
		"options": {
			messages{startup("options", `-c application_name=a\ b`)}, "AuthenticationOk application_name=a_b",
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := dial(t, s)
			c.send(e.send...)
			c.expect(e.want)
		})
	}
	connect(t, urlOf(s)+"?max_protocol_version=3.2")
}

func TestEncryption(t *testing.T) {
	ca := must(cert.NewCA("test", time.Now(), time.Hour))
	pem := must(ca.Issue(pkix.Name{CommonName: "server"}, []string{"127.0.0.1"}, time.Now(), time.Hour))
	own := &tls.Config{Certificates: []tls.Certificate{must(tls.X509KeyPair(pem, pem))}}
	s := serve(t, pgwire.Config{
		Cluster:    noCluster(),
		TLS:        func(*tls.ClientHelloInfo) (*tls.Config, error) { return own, nil },
		RequireTLS: true,
	})
	connect(t, urlOf(s)+"?sslmode=require")
	connect(t, urlOf(s)+"?sslmode=require&sslnegotiation=direct")
	if _, err := pgx.Connect(t.Context(), urlOf(s)+"?sslmode=disable"); err == nil {
		t.Error("a client without TLS has logged in")
	}

	c := dial(t, s)
	c.send(&pgproto3.GSSEncRequest{})
	answer := make([]byte, 1)
	must(c.Read(answer))
	if answer[0] != 'N' {
		t.Errorf("the answer to GSSENCRequest is %q", answer)
	}
	c.send(&pgproto3.SSLRequest{}, startup()) // the second is not encrypted
	c.expect("FATAL:08P01 closed")

	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca.CertificatePEM())
	newClient(t, must(tls.Dial("tcp", s.Addr().String(), &tls.Config{RootCAs: roots}))).expect("FATAL:08P01") // no ALPN
}

func TestClaimedLengthsCostNoMemory(t *testing.T) {
	if !suite.Alone(t) {
		return
	}
	s := serve(t, pgwire.Config{Cluster: noCluster()})
	oversized := logIn(t, urlOf(s))
	truncated := logIn(t, urlOf(s))
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)

	oversized.send(rawMessage("Q\x7f\xff\xff\xff"))
	oversized.expect("FATAL:08P01 closed")
	truncated.send(rawMessage("Q\x00\x7f\xff\xffSELECT")) // 8 MB, within the limit
	truncated.Conn.(*net.TCPConn).CloseWrite()
	truncated.expect("closed")

	runtime.ReadMemStats(&after)
	if allocated := after.TotalAlloc - before.TotalAlloc; allocated > 1<<20 {
		t.Errorf("the server allocated %d bytes", allocated)
	}
}

// FuzzMessages sends any bytes, before or after a login. The server must not panic, must send only whole messages,
// and must end the connection when the input ends.
func FuzzMessages(f *testing.F) {
	for _, conversation := range conversations() {
		var input []byte
		for _, e := range conversation {
			for _, m := range e.send {
				input = must(m.Encode(input))
			}
		}
		f.Add(true, input)
	}
	f.Add(false, must(startup("options", "-c statement_timeout=1s", "_pq_.x", "").Encode(nil)))
	f.Fuzz(func(t *testing.T, loggedIn bool, input []byte) {
		c := dial(t, serve(t, pgwire.Config{Cluster: noCluster(), QueryTimeout: time.Second}))
		socket := c.Conn.(*net.TCPConn)
		socket.SetLinger(0) // or fuzzing would run out of ports
		if loggedIn {
			c.send(startup())
		}
		go func() {
			socket.Write(input)
			socket.CloseWrite()
		}()
		if !loggedIn { // the answer to a request for encryption is no message
			if _, err := io.Copy(io.Discard, socket); isTimeout(err) {
				t.Fatal(err)
			}
			return
		}
		for {
			_, err := c.Receive()
			var reset *net.OpError
			if errors.Is(err, io.ErrUnexpectedEOF) || errors.As(err, &reset) && !isTimeout(err) {
				return
			}
			if err != nil {
				t.Fatal(err)
			}
		}
	})
}

func isTimeout(err error) bool {
	var network net.Error
	return errors.As(err, &network) && network.Timeout()
}
