package mistakes

import (
	"crypto/tls"
	"io"
	"net"

	"ottla.dev/ottla/internal/kafka/wire"
)

// HTTPOnly returns a listener whose connections reject Kafka and TLS clients at once. The HTTP server would wait for
// the end of a line, which their first message need not contain. TLS clients pass while secure does not return nil.
func (m *Log) HTTPOnly(socket net.Listener, secure func() *tls.Config) net.Listener {
	return httpOnly{socket, m, secure}
}

type httpOnly struct {
	net.Listener
	mistakes *Log
	tls      func() *tls.Config // nil unless the listener also accepts HTTPS
}

func (l httpOnly) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &httpConn{Conn: conn, mistakes: l.mistakes, servesTLS: l.tls() != nil}, nil
}

type httpConn struct {
	net.Conn
	mistakes  *Log
	servesTLS bool
	checked   bool // the first byte has been read
}

func (c *httpConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if c.checked || n == 0 {
		return n, err
	}
	c.checked = true
	message := kafkaOnHTTP
	switch b[0] {
	case 0: // the high byte of a Kafka request's length
	case wire.TLSHandshake:
		if c.servesTLS {
			return n, err
		}
		message = tlsOnHTTP
	default:
		return n, err
	}
	host, _, _ := net.SplitHostPort(c.RemoteAddr().String())
	c.mistakes.report(message, host)
	_, _ = io.WriteString(c.Conn, "HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n") // lets the client name the mistake too
	return 0, io.EOF
}
