package mysql

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/go-mysql-org/go-mysql/client"
	"github.com/go-mysql-org/go-mysql/mysql"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/connect/internal/keystore"
)

// This file opens the connections to the server, and runs small queries on them. Every session gets the same character
// set, time zone and SQL mode, whatever the server's defaults are. Otherwise a snapshot could, for example, read a
// TIMESTAMP in local time while the binary log has it in UTC.

// socket is the network connection beneath the go-mysql client. It gives each read and write its own timeout, so that a
// long result may take any time while a silent server is detected. It also keeps the password from being sent in clear
// text. It remembers both kinds of failure for conn.explain.
type socket struct {
	net.Conn
	timeout  time.Duration // 0 if there is none
	property string        // the property that sets the timeout, for error messages
	silent   bool          // a read has timed out
	secret   string        // the content of a packet that must not be sent; empty if there is none
	exposed  bool          // Write has blocked a packet with the secret
}

func (s *socket) deadline() time.Time {
	if s.timeout == 0 {
		return time.Time{}
	}
	return time.Now().Add(s.timeout)
}

func (s *socket) Read(b []byte) (int, error) {
	_ = s.SetReadDeadline(s.deadline()) // fails only if Read fails too
	n, err := s.Conn.Read(b)
	s.silent = s.silent || errors.Is(err, os.ErrDeadlineExceeded)
	return n, err
}

func (s *socket) Write(b []byte) (int, error) {
	const header = 4
	if s.secret != "" && len(b) > header && string(b[header:]) == s.secret {
		s.exposed = true
		return 0, os.ErrPermission
	}
	_ = s.SetWriteDeadline(s.deadline()) // fails only if Write fails too
	return s.Conn.Write(b)
}

// conn is a session. It is closed when the context with which it was opened ends.
type conn struct {
	client  *client.Conn
	socket  socket
	release func() bool // cancels the closing of the socket at the end of the context
}

// dial opens a session, and sets the session variables on which the conversion of values relies.
func dial(ctx context.Context, env connect.Env) (*conn, error) {
	cfg := env.Config
	host := strings.Trim(cfg.String("database.hostname"), "[]")
	address := net.JoinHostPort(host, cfg.String("database.port"))
	remedy := "database.ssl.truststore, or accept an unverified server with database.ssl.mode=required or preferred"
	if isMariaDB(cfg) {
		remedy = "database.ssl.truststore, or accept an unverified server with database.ssl.mode=trust or disable"
	}
	attempt := func(verify bool, control keystore.Control) (*conn, error) {
		options := tlsOptions(cfg)
		if verify {
			options.Mode = keystore.VerifyFull
		}
		secure, err := options.Config(env.Host, host)
		if err != nil {
			return nil, err
		}
		c, err := handshake(ctx, cfg, address, secure, control)
		// Only the mode preferred may fall back to an unencrypted connection.
		mayFallBack := !verify && sslMode(cfg) == "preferred"
		if mayFallBack && lacksTLS(err) {
			return handshake(ctx, cfg, address, nil, control)
		}
		return c, err
	}
	c, err := keystore.Connect(env.Host, statesTLS(cfg), remedy, attempt)
	if isTLSMismatch(err) {
		err = fmt.Errorf(
			"%w; the server must support TLS 1.2 with ECDHE or RSA key exchange, so upgrade it, or turn TLS off with database.ssl.mode",
			err)
	}
	if err != nil {
		return nil, fmt.Errorf("cannot connect to %s at %s: %w", product(cfg), address, err)
	}
	writeTimeout := cmp.Or(cfg.Int("binlog.net.write.timeout"), 3600)
	// Besides fixing the formats, lift the limits that would cut a snapshot short: on the rows of a result, on the time
	// of a query, and on idle time. A session that holds a lock or a snapshot's transaction is idle while another
	// session works. Only servers of the given version or later execute the parts in /*! */, and only MariaDB the part
	// in /*M! */.
	if err := c.exec(fmt.Sprintf(
		"SET NAMES utf8mb4, time_zone = '+00:00', sql_mode = '', sql_quote_show_create = 1, "+
			"sql_select_limit = 18446744073709551615, autocommit = 1, "+
			"wait_timeout = 2147483, net_write_timeout = %d /*!50708 , max_execution_time = 0 */ /*!80030 , "+
			"show_gipk_in_create_table_and_information_schema = ON */ "+
			"/*!80003 , information_schema_stats_expiry = 0 */ "+ // or else a table's row count is up to a day old
			"/*M!100300 , max_statement_time = 0, idle_transaction_timeout = 0, idle_readonly_transaction_timeout = 0 */",
		writeTimeout,
	)); err != nil {
		c.close()
		return nil, err
	}
	return c, nil
}

// handshake connects and authenticates. secure is nil for a connection without TLS.
func handshake(
	ctx context.Context, cfg connect.Config, address string, secure *tls.Config, control keystore.Control,
) (*conn, error) {
	c := &conn{socket: socket{timeout: cfg.Millis("connect.timeout.ms"), property: "connect.timeout.ms"}}
	raw, err := (&net.Dialer{Timeout: c.socket.timeout, Control: control}).DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	c.socket.Conn = raw
	c.release = context.AfterFunc(ctx, func() { _ = raw.Close() })
	// If the server requests mysql_clear_password, the library sends the password even without TLS. Make the socket
	// block that packet.
	if password := cfg.String("database.password"); secure == nil && password != "" {
		c.socket.secret = password + "\x00"
	}
	c.client, err = client.ConnectWithDialer(
		ctx,
		"tcp",
		address,
		cfg.String("database.user"),
		cfg.String("database.password"),
		"",
		func(context.Context, string, string) (net.Conn, error) { return &c.socket, nil },
		func(c *client.Conn) error {
			c.SetTLSConfig(secure)
			return c.SetCollation("utf8mb4_general_ci")
		},
	)
	if err != nil {
		defer c.close()
		return nil, c.explain(err)
	}
	c.socket.timeout = cfg.Millis("database.query.timeout.ms")
	c.socket.property = "database.query.timeout.ms"
	return c, nil
}

// open opens a session for queries, and runs database.initial.statements.
func open(ctx context.Context, env connect.Env) (*conn, error) {
	c, err := dial(ctx, env)
	if err != nil {
		return nil, err
	}
	// A double semicolon stands for a literal semicolon, so it is masked while the statements are split.
	for statement := range strings.SplitSeq(
		strings.ReplaceAll(env.Config.String("database.initial.statements"), ";;", "\x00"), ";",
	) {
		if strings.TrimSpace(statement) == "" {
			continue
		}
		// Restore these variables after each statement: another character set or time zone would change the values of a
		// snapshot.
		const formats = "SET NAMES utf8mb4, time_zone = '+00:00'"
		if err := c.exec(strings.ReplaceAll(statement, "\x00", ";"), formats); err != nil {
			c.close()
			return nil, fmt.Errorf("database.initial.statements: %w", err)
		}
	}
	return c, nil
}

// tlsOptions translates the database.ssl.* properties into the TLS options that all database connectors share.
func tlsOptions(cfg connect.Config) keystore.Database {
	file := func(name string) keystore.Setting {
		return keystore.Setting{Name: name, Value: strings.TrimPrefix(cfg.String(name), "file:")}
	}
	d := keystore.Database{
		Mode:           keystore.Encrypt,
		Roots:          file("database.ssl.truststore"),
		RootsPassword:  keystore.Property(cfg, "database.ssl.truststore.password"),
		Keys:           file("database.ssl.keystore"),
		KeysPassword:   keystore.Property(cfg, "database.ssl.keystore.password"),
		AlwaysPresent:  true,
		RSAKeyExchange: true, // MySQL 5.7 usually lacks ECDHE, and Go lacks DHE
	}
	switch mode := sslMode(cfg); {
	case mode == "disabled":
		d.Mode = keystore.Plaintext
	case mode == "verify_identity":
		d.Mode = keystore.VerifyFull
	case mode == "verify_ca" || d.Roots.Value != "": // as in Debezium, a truststore is used in every mode
		d.Mode = keystore.VerifyCA
	}
	return d
}

// statesTLS reports whether the user has chosen the TLS mode, in the property or with an option of the JDBC driver.
func statesTLS(cfg connect.Config) bool {
	return slices.ContainsFunc(driverOptions(cfg), func(o driverOption) bool {
		modes := []string{"ssl.mode", "sslmode", "usessl", "verifyservercertificate"}
		return slices.Contains(modes, o.name) || o.neededSSLMode(cfg) != ""
	})
}

func earlierDefaults(def connect.ConfigDef) []connect.EarlierDefault {
	mode, _ := def.Lookup("database.ssl.mode")
	return append(cdc.EarlierDefaults(), keystore.EarlierTLS(mode.Name, mode.Default, func(cfg connect.Config) bool {
		return !statesTLS(cfg) && keystore.MayBePublic(cfg.String("database.hostname"))
	}))
}

func tlsWarnings(cfg connect.Config) []connect.Problem {
	remedy := "database.ssl.mode=verify_identity"
	if isMariaDB(cfg) {
		remedy = "database.ssl.mode=verify-full"
	}
	return tlsOptions(cfg).Warnings("database.ssl.truststore", remedy)
}

// close ends the session, which releases its locks and its transaction. c may be nil.
func (c *conn) close() {
	if c == nil {
		return
	}
	// Without Quit, the server counts an aborted client. Nothing else depends on it, so it gets little time and its
	// error is ignored.
	c.socket.timeout = time.Second
	if c.client != nil {
		_ = c.client.Quit()
	}
	c.release()
	_ = c.socket.Close()
}

// explain replaces an error of the library with its real cause, if the socket has blocked the password or timed out.
func (c *conn) explain(err error) error {
	if err != nil && c.socket.exposed {
		return errors.New("the server asks for the password in clear text, which needs TLS; " +
			"enable TLS on the server, and set database.ssl.mode=verify_identity (for MariaDB: verify-full)")
	}
	if err != nil && c.socket.silent {
		return fmt.Errorf("timeout: the server sent nothing for %v (%s)", c.socket.timeout, c.socket.property)
	}
	return err
}

func (c *conn) exec(statements ...string) error {
	for _, statement := range statements {
		if _, err := c.query(statement); err != nil {
			return err
		}
	}
	return nil
}

// query returns the rows of a small result as text. NULL is empty.
func (c *conn) query(statement string) (rows [][]string, err error) {
	result, err := c.client.Execute(statement)
	if err != nil {
		return nil, fmt.Errorf("%.100s: %w", statement, c.explain(err))
	}
	defer result.Close()
	if result.Resultset == nil {
		return nil, nil
	}
	for _, values := range result.Values {
		row := make([]string, len(values))
		for i := range values {
			row[i] = textOf(&values[i])
		}
		rows = append(rows, row)
	}
	return rows, nil
}

// value returns the first column of a result's first row.
func (c *conn) value(statement string) (string, error) {
	rows, err := c.query(statement)
	if err != nil || len(rows) == 0 {
		return "", err
	}
	return rows[0][0], nil
}

// queryMap returns a map from the first column of a result to the second.
func (c *conn) queryMap(statement string) (map[string]string, error) {
	rows, err := c.query(statement)
	values := map[string]string{}
	for _, row := range rows {
		values[row[0]] = row[1]
	}
	return values, err
}

func textOf(v *mysql.FieldValue) string {
	switch v.Type {
	case mysql.FieldValueTypeUnsigned:
		return strconv.FormatUint(v.AsUint64(), 10)
	case mysql.FieldValueTypeSigned:
		return strconv.FormatInt(v.AsInt64(), 10)
	case mysql.FieldValueTypeFloat:
		return strconv.FormatFloat(v.AsFloat64(), 'g', -1, 64)
	case mysql.FieldValueTypeString:
		return string(v.AsString())
	default:
		return ""
	}
}

// hasCode reports whether err is a server's error with one of these codes.
func hasCode(err error, codes ...uint16) bool {
	e, ok := errors.AsType[*mysql.MyError](err)
	return ok && slices.Contains(codes, e.Code)
}

// isDenied reports whether a statement failed for lack of a privilege.
func isDenied(err error) bool {
	return hasCode(err, mysql.ER_ACCESS_DENIED_ERROR, mysql.ER_DBACCESS_DENIED_ERROR, mysql.ER_TABLEACCESS_DENIED_ERROR,
		mysql.ER_COLUMNACCESS_DENIED_ERROR, mysql.ER_SPECIFIC_ACCESS_DENIED_ERROR)
}

// lacksTLS reports whether the server offers no TLS, for which go-mysql exports no error.
func lacksTLS(err error) bool {
	return err != nil && strings.Contains(err.Error(), "does not support TLS")
}

// isTLSMismatch reports whether the server and crypto/tls have no version or no cipher suite in common.
func isTLSMismatch(err error) bool {
	return err != nil && strings.Contains(err.Error(), "tls: ") &&
		(strings.Contains(err.Error(), "protocol version") || strings.Contains(err.Error(), "handshake failure"))
}
