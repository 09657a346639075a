package pgwire

import (
	"crypto/tls"
	"encoding/binary"
	"io"
	"maps"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/jackc/pgx/v5/pgproto3"

	"ottla.dev/ottla/internal/data/sqlstate"
)

const (
	loginTimeout = 30 * time.Second

	// A startup packet begins with the protocol version or with one of these codes.
	codeSize      = 4
	cancelCode    = 1234<<16 | 5678
	tlsCode       = 1234<<16 | 5679
	gssCode       = 1234<<16 | 5680
	protocolMajor = 3

	tlsHandshakeByte = 0x16
	alpnProtocol     = "postgresql"
	extensionPrefix  = "_pq_."
)

// start takes a connection from its first byte to the first ReadyForQuery.
func (c *conn) start() error {
	deadline := time.Now().Add(loginTimeout)
	c.socket.SetDeadline(deadline)
	params, err := c.negotiate()
	if err != nil {
		return err
	}
	if c.server.cfg.RequireTLS && !c.isEncrypted() {
		return sqlstate.Errorf(sqlstate.InvalidAuthorization, "the server requires TLS; connect with sslmode=require")
	}
	if err := c.login(params["user"]); err != nil {
		return err
	}
	if database := params["database"]; database != "" && database != Database {
		return sqlstate.Errorf(sqlstate.InvalidCatalogName,
			"database %.64q does not exist: the only database is %s", database, Database)
	}
	if err := c.server.admit(c); err != nil {
		return err
	}
	c.send(&pgproto3.AuthenticationOk{})
	if err := c.applyStartupSettings(params); err != nil {
		return err
	}
	c.reportSettings()
	c.send(&pgproto3.BackendKeyData{ProcessID: c.pid, SecretKey: c.secret[:]})
	c.ready()
	c.socket.SetDeadline(time.Time{})
	return nil
}

// negotiate handles the requests that may precede the startup message, and returns that message's parameters. It
// returns io.EOF after a request to cancel, which gets no response.
func (c *conn) negotiate() (map[string]string, error) {
	if err := c.acceptDirectTLS(); err != nil {
		return nil, err
	}
	requested := map[uint32]bool{}
	for {
		body, err := c.readBody(maxLoginMessage)
		if err != nil {
			return nil, err
		}
		if len(body) < codeSize {
			return nil, protocolError("invalid startup packet")
		}
		code := binary.BigEndian.Uint32(body)
		switch code {
		case cancelCode:
			var request pgproto3.CancelRequest
			if request.Decode(body) == nil {
				c.server.cancel(request.ProcessID, request.SecretKey)
			}
			return nil, io.EOF
		case tlsCode, gssCode:
			if requested[code] || c.isEncrypted() {
				return nil, protocolError("encryption has already been negotiated")
			}
			requested[code] = true
			if err := c.answerEncryptionRequest(code); err != nil {
				return nil, err
			}
		default:
			return c.readStartupMessage(code, string(body[codeSize:]))
		}
	}
}

func (c *conn) answerEncryptionRequest(code uint32) error {
	if code == gssCode || c.server.cfg.TLS == nil {
		_, err := c.socket.Write([]byte{'N'})
		return err
	}
	// Someone on the path could have added them, and they must not pass for encrypted ones.
	if c.in.Buffered() > 0 {
		return protocolError("received unencrypted data after the request for TLS")
	}
	if _, err := c.socket.Write([]byte{'S'}); err != nil {
		return err
	}
	_, err := c.handshake()
	return err
}

// acceptDirectTLS handles a client that starts with the handshake, as with sslnegotiation=direct.
func (c *conn) acceptDirectTLS() error {
	first, err := c.in.Peek(1)
	if err != nil || first[0] != tlsHandshakeByte {
		return err
	}
	if c.server.cfg.TLS == nil {
		return io.EOF // the client would not understand an error
	}
	state, err := c.handshake()
	if err == nil && state.NegotiatedProtocol != alpnProtocol {
		return protocolError("a direct TLS connection requires the ALPN protocol %s", alpnProtocol)
	}
	return err
}

func (c *conn) handshake() (tls.ConnectionState, error) {
	secure := tls.Server(bufferedConn{c.socket, c.in}, &tls.Config{
		MinVersion: tls.VersionTLS12,
		GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
			cfg, err := c.server.cfg.TLS(hello)
			if err != nil {
				return nil, err
			}
			cfg = cfg.Clone()
			cfg.NextProtos = []string{alpnProtocol}
			return cfg, nil
		},
	})
	c.transport = newTransport(secure)
	err := secure.HandshakeContext(c.ctx)
	if err != nil {
		c.server.handshakes.Failed(c.socket.RemoteAddr().String(), err.Error())
	}
	return secure.ConnectionState(), err
}

func (c *conn) isEncrypted() bool {
	_, ok := c.socket.(*tls.Conn)
	return ok
}

// readStartupMessage reads pairs of names and values, and negotiates a newer protocol down to 3.0.
func (c *conn) readStartupMessage(version uint32, text string) (map[string]string, error) {
	major := version >> 16
	minor := uint16(version)
	if major != protocolMajor {
		return nil, sqlstate.Errorf(sqlstate.FeatureNotSupported,
			"unsupported frontend protocol %d.%d: the server supports 3.0", major, minor)
	}
	params := map[string]string{}
	var extensions []string
	for text != "\x00" {
		name, rest, _ := strings.Cut(text, "\x00")
		value, rest, ok := strings.Cut(rest, "\x00")
		if !ok || name == "" || !utf8.ValidString(name) || !utf8.ValidString(value) {
			return nil, protocolError("invalid startup packet")
		}
		if strings.HasPrefix(name, extensionPrefix) {
			extensions = append(extensions, name)
		} else {
			params[name] = value
		}
		text = rest
	}
	if minor > 0 || len(extensions) > 0 {
		// Despite the field's name, PostgreSQL sends the whole version, and libpq expects that.
		c.send(&pgproto3.NegotiateProtocolVersion{
			NewestMinorProtocol: pgproto3.ProtocolVersion30,
			UnrecognizedOptions: extensions,
		})
	}
	return params, nil
}

// applyStartupSettings makes the parameters of the startup message the connection's defaults.
func (c *conn) applyStartupSettings(params map[string]string) error {
	if on, ok := parseBool(params["replication"]); params["replication"] != "" && (on || !ok) {
		return sqlstate.Errorf(sqlstate.FeatureNotSupported, "replication connections are not supported; use SUBSCRIBE")
	}
	all, err := parseOptions(params["options"])
	if err != nil {
		return err
	}
	maps.Copy(all, params)
	c.settings = newSettings(c.who.user)
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if slices.Contains([]string{"user", "database", "options", "replication"}, name) {
			continue
		}
		if err := c.settings.set(name, all[name], false); err != nil {
			return err
		}
	}
	c.settings.keepAsDefaults()
	return nil
}

// parseOptions reads the settings in the startup parameter options, such as "-c a=1 --b=2". A backslash escapes a
// space.
func parseOptions(text string) (map[string]string, error) {
	const escapedSpace = "\x00" // cannot occur in a parameter
	text = strings.NewReplacer(`\\`, `\`, `\ `, escapedSpace).Replace(text)
	all := map[string]string{}
	for word := range strings.FieldsSeq(text) {
		if word == "-c" {
			continue
		}
		word = strings.ReplaceAll(word, escapedSpace, " ")
		word = strings.TrimPrefix(strings.TrimPrefix(word, "-c"), "--")
		name, value, ok := strings.Cut(word, "=")
		if !ok {
			return nil, sqlstate.Errorf(sqlstate.SyntaxError, "invalid option %.60q: expected -c name=value", word)
		}
		all[strings.ReplaceAll(name, "-", "_")] = value
	}
	return all, nil
}
