package pgwire

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"runtime/debug"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/sql/session"
	"ottla.dev/ottla/internal/sql/syntax"
	"ottla.dev/ottla/internal/sys/intake"
	"ottla.dev/ottla/internal/sys/listener"
)

// The types of a client's messages.
const (
	bindMessage         = 'B'
	closeMessage        = 'C'
	copyDataMessage     = 'd'
	copyDoneMessage     = 'c'
	copyFailMessage     = 'f'
	describeMessage     = 'D'
	executeMessage      = 'E'
	flushMessage        = 'H'
	functionCallMessage = 'F'
	parseMessage        = 'P'
	passwordMessage     = 'p'
	queryMessage        = 'Q'
	syncMessage         = 'S'
	terminateMessage    = 'X'
)

// conn is a client's connection. Only its own goroutine uses it, except for cancellation, settings and
// the exported snapshot.
type conn struct {
	transport
	server *Server
	ctx    context.Context // ends when the server closes, the user is deleted or its token expires
	end    context.CancelCauseFunc
	raw    net.Conn       // the socket below any TLS
	ticket *intake.Ticket // of the current message
	pid    uint32
	secret [secretSize]byte

	who         identity
	session     *session.Session
	registry    decode.Registry
	writes      *session.Transaction
	tokenGroups []string // of the user's OAuth token
	hostChecked time.Time
	settings    *settings

	statements map[string]*statement
	portals    map[string]*portal
	memory     connMemory
	streams    int // that are running
	tx         transaction
	// skipping means that an extended query has failed, and messages are ignored until Sync.
	skipping bool

	running  atomic.Pointer[context.CancelCauseFunc] // nil between statements
	exported atomic.Pointer[export]                  // by the current transaction, or nil
}

func newConn(s *Server, socket net.Conn) *conn {
	ctx, end := context.WithCancelCause(s.ctx)
	return &conn{
		ctx:        ctx,
		end:        end,
		transport:  newTransport(socket),
		server:     s,
		raw:        socket,
		ticket:     s.messages.Enter(),
		statements: map[string]*statement{},
		portals:    map[string]*portal{},
		tx:         transaction{status: idle},
	}
}

func (c *conn) serve() {
	defer c.end(nil)
	defer c.close()
	defer context.AfterFunc(c.ctx, c.shutDown)()
	err := c.guarded(func() error {
		if err := c.start(); err != nil {
			return err
		}
		return c.handleMessages()
	})
	if c.ctx.Err() != nil {
		err = context.Cause(c.ctx)
	}
	if isDisconnect(err) {
		return
	}
	c.socket.SetWriteDeadline(time.Now().Add(lingerTime))
	c.send(errorResponse(fatalSeverity, err))
	c.flush()
	if c.ctx.Err() == nil { // idle clients must not delay a shutdown
		c.linger()
	}
}

// shutDown wakes the connection so that it can tell the client, and closes it if that does not happen in time.
func (c *conn) shutDown() {
	c.raw.SetReadDeadline(time.Now())
	time.AfterFunc(lingerTime, func() { c.raw.Close() })
}

func (c *conn) close() {
	c.endMessage()
	c.closePortals(func(*portal) bool { return true })
	c.server.memory.Drop(c.memory.pooled)
	c.server.remove(c)
	c.socket.Close()
	if c.session != nil {
		c.writes.Close()
		c.server.sessions.release(c.who)
	}
}

// isDisconnect reports whether an error means that the client cannot be told about it.
func isDisconnect(err error) bool {
	if sqlstate.Of(err) != "" { // the cause is not this connection's socket
		return false
	}
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, os.ErrDeadlineExceeded)
}

// guarded turns a panic into an error, because the server may run inside a broker.
func (c *conn) guarded(f func() error) (err error) {
	defer func() {
		if p := recover(); p != nil {
			c.server.cfg.Log.Error("BUG: panic in a PostgreSQL connection", "panic", p, "stack", string(debug.Stack()))
			err = sqlstate.Errorf(sqlstate.InternalError, "internal error; the server's log has the details")
		}
	}()
	return f()
}

// handleMessages returns the error that ends the connection, which is io.EOF if the client ends it.
func (c *conn) handleMessages() error {
	for c.broken == nil && c.ctx.Err() == nil {
		kind, body, err := c.nextMessage()
		if err != nil {
			return err
		}
		if err := c.checkHost(); err != nil {
			return err
		}
		if err := c.handle(kind, body); err != nil {
			return err
		}
		c.endMessage()
	}
	return io.EOF
}

func (c *conn) nextMessage() (kind byte, body []byte, err error) {
	if c.tx.status == idle {
		return c.readRequest()
	}
	if timeout := c.settings.duration(idleInTransactionTimeout); timeout > 0 {
		c.socket.SetReadDeadline(time.Now().Add(timeout))
		defer c.socket.SetReadDeadline(time.Time{})
	}
	kind, body, err = c.readRequest()
	if errors.Is(err, os.ErrDeadlineExceeded) {
		err = sqlstate.Errorf(sqlstate.IdleInTransactionTimeout,
			"terminating connection due to idle-in-transaction timeout")
	}
	return kind, body, err
}

// readRequest is readMessage after the login, when messages may be large.
func (c *conn) readRequest() (kind byte, body []byte, err error) {
	kind, err = c.in.ReadByte()
	if err != nil {
		return 0, nil, err
	}
	size, err := c.readSize(maxMessage)
	if err != nil {
		return 0, nil, err
	}
	if size <= flushSize {
		body, err = c.readSmall(size)
		return kind, body, err
	}
	// A client that stalls must not keep its share of the budget.
	c.socket.SetReadDeadline(time.Now().Add(listener.RequestTimeout))
	defer c.socket.SetReadDeadline(time.Time{})
	body, err = c.ticket.Read(c.in, int64(size))
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded):
		err = protocolError("the message was not complete within %v", listener.RequestTimeout)
	case errors.As(err, new(*intake.Rejection)):
		err = sqlstate.With(sqlstate.OutOfMemory, err)
	}
	return kind, body, err
}

// handle responds to a message. It returns only the errors that end the connection.
func (c *conn) handle(kind byte, body []byte) error {
	switch kind {
	case terminateMessage:
		return io.EOF
	case syncMessage:
		c.skipping = false
		c.ready()
	case flushMessage:
		c.flush()
	case queryMessage, functionCallMessage:
		if !c.skipping {
			c.fail(c.simpleQuery(kind, body))
			c.ready()
		}
	case parseMessage, bindMessage, describeMessage, executeMessage, closeMessage:
		if !c.skipping {
			c.failExtended(c.extendedQuery(kind, body))
		}
	case copyDataMessage, copyDoneMessage, copyFailMessage:
		// The protocol has them ignored, because a client may send them before it learns that its COPY has failed.
	default:
		return protocolError("invalid frontend message type %d", kind)
	}
	return nil
}

// failExtended is fail for a message of the extended query protocol.
func (c *conn) failExtended(err error) {
	if err != nil {
		c.skipping = true
		c.fail(err)
	}
}

func decodeMessage(msg pgproto3.FrontendMessage, body []byte) error {
	if err := msg.Decode(body); err != nil {
		return protocolError("invalid message format: %w", err)
	}
	return nil
}

// ready ends an implicit transaction, and tells the client that it may send the next query.
func (c *conn) ready() {
	if c.ctx.Err() != nil { // the statement may have been cut short, and serve reports the cause
		return
	}
	c.fail(c.commitImplicit())
	if c.tx.status == idle {
		c.endTransaction(true)
	}
	c.reportSettings()
	c.send(&pgproto3.ReadyForQuery{TxStatus: c.tx.status})
	c.flush()
}

// simpleQuery runs the commands of a Query message until one fails.
func (c *conn) simpleQuery(kind byte, body []byte) error {
	if kind == functionCallMessage {
		return sqlstate.Errorf(sqlstate.FeatureNotSupported, "function call messages are not supported")
	}
	var query pgproto3.Query
	if err := decodeMessage(&query, body); err != nil {
		return err
	}
	c.closeStatement("")
	c.closePortal("")
	if err := c.reserveToPlan(syntax.Weight(query.String)); err != nil {
		return err
	}
	commands, err := syntax.ParseCommands(query.String)
	if err != nil {
		return err
	}
	if len(commands) == 0 {
		c.send(&pgproto3.EmptyQueryResponse{})
	}
	for i, command := range commands {
		if err := c.checkReplacement(commands[i:]); err != nil {
			return err
		}
		c.tx.implicitBlock = len(commands) > 1
		p := &portal{statement: &statement{command: command}, simple: true, isLast: i == len(commands)-1}
		err := c.execute(p, syntax.AllRows)
		c.stopStream(p)
		if err != nil {
			return err
		}
	}
	return nil
}
