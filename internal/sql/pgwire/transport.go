package pgwire

import (
	"bufio"
	"encoding/binary"
	"io"
	"net"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"ottla.dev/ottla/internal/data/sqlstate"
)

const (
	lengthSize = 4 // a length counts its own bytes

	maxMessage = 8 << 20
	// messageMemory is what the parameters of a message of any size may take while they are decoded.
	messageMemory = 32 << 20
	// maxLoginMessage and maxSecretMessage limit what a client can send before it has logged in. As in PostgreSQL, a
	// secret may be larger: an OAuth token with 200 groups has about 15 KB.
	maxLoginMessage  = 10_000
	maxSecretMessage = 65_535

	readBufferSize = 4 << 10
	// flushSize is how much output is collected before it is written. A larger buffer is not kept.
	flushSize  = 32 << 10
	lingerTime = time.Second
)

// transport frames the messages of a connection. pgproto3.Backend is not used, because it allocates the length that a
// message claims before any of it has arrived.
type transport struct {
	socket net.Conn // with TLS, once that has started
	in     *bufio.Reader
	body   []byte
	out    []byte
	// broken is the first error of writing. All later output is dropped.
	broken error
}

func newTransport(socket net.Conn) transport {
	return transport{socket: socket, in: bufio.NewReaderSize(socket, readBufferSize)}
}

func protocolError(format string, a ...any) error {
	return sqlstate.Errorf(sqlstate.ProtocolViolation, format, a...)
}

// readMessage returns the type and body of the next message of a login. The body is valid until the next read.
func (t *transport) readMessage(limit int) (kind byte, body []byte, err error) {
	kind, err = t.in.ReadByte()
	if err != nil {
		return 0, nil, err
	}
	body, err = t.readBody(limit)
	return kind, body, err
}

// readBody reads a length and that many bytes. The limit must be small.
func (t *transport) readBody(limit int) ([]byte, error) {
	size, err := t.readSize(limit)
	if err != nil {
		return nil, err
	}
	return t.readSmall(size)
}

// readSize reads the length of a message, and returns the size of its body.
func (t *transport) readSize(limit int) (int, error) {
	header, err := t.in.Peek(lengthSize)
	if err != nil {
		return 0, err
	}
	length := int64(binary.BigEndian.Uint32(header))
	_, _ = t.in.Discard(lengthSize) // they are buffered
	if length < lengthSize {
		return 0, protocolError("invalid message length %d", length)
	}
	if length > int64(limit) {
		return 0, protocolError("message too large: %d bytes; the limit is %d", length, limit)
	}
	return int(length) - lengthSize, nil
}

// readSmall reads a body into the buffer that the connection keeps.
func (t *transport) readSmall(size int) ([]byte, error) {
	t.body = slices.Grow(t.body[:0], size)[:size]
	_, err := io.ReadFull(t.in, t.body)
	return t.body, err
}

// send queues a message.
func (t *transport) send(msg pgproto3.BackendMessage) {
	out, err := msg.Encode(t.out)
	if err != nil {
		t.broken = err
		return
	}
	t.queue(out)
}

// queue takes t.out with further whole messages appended.
func (t *transport) queue(out []byte) {
	t.out = out
	if len(t.out) >= flushSize {
		t.flush()
	}
}

// flush writes the queued messages. It blocks while the client does not read.
func (t *transport) flush() {
	if t.broken == nil && len(t.out) > 0 {
		_, t.broken = t.socket.Write(t.out)
	}
	t.out = t.out[:0]
	if cap(t.out) > 2*flushSize {
		t.out = nil
	}
}

// linger lets the client read a last error. Closing a socket with unread input resets the connection, which may
// discard that error before the client sees it.
func (t *transport) linger() {
	if half, ok := t.socket.(interface{ CloseWrite() error }); ok && half.CloseWrite() == nil {
		t.socket.SetReadDeadline(time.Now().Add(lingerTime))
		_, _ = io.Copy(io.Discard, t.in) // any error ends the wait
	}
}

// bufferedConn is a connection whose first bytes have been read into a buffer.
type bufferedConn struct {
	net.Conn
	in *bufio.Reader
}

func (c bufferedConn) Read(p []byte) (int, error) { return c.in.Read(p) }
