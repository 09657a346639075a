package database

import (
	"cmp"
	"context"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"math"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgconn/ctxwatch"
	"github.com/jackc/pgx/v5/pgtype"

	"ottla.dev/ottla/connect"
)

// maxMessageBytes is the most that PostgreSQL sends for one row.
const maxMessageBytes = 1 << 30

func (t *Target) postgresParams() error {
	return errors.Join(
		t.postgresTLS(),
		t.parseTimeouts(time.Second),
		t.checkValues("channelBinding", "disable prefer require"),
		t.checkValues("targetServerType",
			"any primary master secondary slave preferPrimary preferSecondary preferSlave"),
		t.checkParams(postgresRules()),
	)
}

// ReadOnly reports whether the URL forbids writes.
func (t *Target) ReadOnly() bool {
	return t.Dialect == Postgres && t.isTrue("readOnly") && t.param("readOnlyMode") != "ignore"
}

type postgresSession struct {
	conn *pgconn.PgConn
	link *link
}

func (t *Target) openPostgres(ctx context.Context, env connect.Env) (session, error) {
	serverType := strings.ToLower(t.param("targetServerType"))
	if serverType == "preferprimary" { // the library has no such preference
		if s, err := t.openPostgresServer(ctx, env, "primary"); err == nil {
			return s, nil
		}
	}
	return t.openPostgresServer(ctx, env, serverType)
}

func (t *Target) openPostgresServer(ctx context.Context, env connect.Env, serverType string) (session, error) {
	// The library takes defaults from the environment and the home directory, so all are replaced.
	c, err := pgconn.ParseConfig(
		"host=localhost port=5432 user=x password=x dbname=x passfile='' sslmode=disable sslrootcert='' sslcert='' " +
			"sslkey='' sslcertmode=allow " +
			"sslnegotiation=postgres connect_timeout=30 target_session_attrs=any channel_binding=prefer require_auth='' " +
			"min_protocol_version=3.0 max_protocol_version=3.0")
	if err != nil {
		return nil, err
	}
	l := &link{timeout: t.timeout, control: t.control}
	c.User = t.params["user"]
	c.Password = t.params["password"]
	c.Database = t.Database
	c.DialFunc = l.dial
	c.ConnectTimeout = t.connectTimeout
	c.ChannelBinding = cmp.Or(strings.ToLower(t.param("channelBinding")), "prefer")
	c.RequireAuth = strings.ReplaceAll(t.param("requireAuth"), " ", "")
	c.RuntimeParams = map[string]string{
		"application_name": cmp.Or(t.params["applicationname"], "Ottla "+env.Connector),
		"client_encoding":  "UTF8",
		"DateStyle":        "ISO",
		"TimeZone":         "UTC",
	}
	for param, setting := range map[string]string{"currentschema": "search_path", "options": "options"} {
		if value := t.params[param]; value != "" {
			c.RuntimeParams[setting] = value
		}
	}
	c.ValidateConnect = map[string]pgconn.ValidateConnectFunc{
		"primary":         pgconn.ValidateConnectTargetSessionAttrsReadWrite,
		"master":          pgconn.ValidateConnectTargetSessionAttrsReadWrite,
		"secondary":       pgconn.ValidateConnectTargetSessionAttrsStandby,
		"slave":           pgconn.ValidateConnectTargetSessionAttrsStandby,
		"prefersecondary": pgconn.ValidateConnectTargetSessionAttrsPreferStandby,
		"preferslave":     pgconn.ValidateConnectTargetSessionAttrsPreferStandby,
	}[serverType]
	var attempts []*pgconn.FallbackConfig
	for _, address := range t.hosts {
		host, portText, _ := net.SplitHostPort(address) // parseAddress has checked both
		port, _ := strconv.ParseUint(portText, 10, 16)
		plain := &pgconn.FallbackConfig{Host: host, Port: uint16(port)}
		secure := &pgconn.FallbackConfig{Host: host, Port: uint16(port)}
		if secure.TLSConfig, err = t.secure.Config(env.Host, host); err != nil {
			return nil, err
		}
		switch t.tlsMode {
		case tlsPrefer:
			attempts = append(attempts, secure, plain)
		case tlsAllow:
			attempts = append(attempts, plain, secure)
		default:
			attempts = append(attempts, secure)
		}
	}
	c.Host = attempts[0].Host
	c.Port = attempts[0].Port
	c.TLSConfig = attempts[0].TLSConfig
	c.Fallbacks = attempts[1:]
	c.BuildContextWatcherHandler = func(*pgconn.PgConn) ctxwatch.Handler { return l }
	conn, err := pgconn.ConnectConfig(ctx, c)
	if err != nil {
		return nil, err
	}
	l.mu.Lock()
	l.open = true
	l.mu.Unlock()
	conn.Frontend().SetMaxBodyLen(maxMessageBytes)
	return &postgresSession{conn, l}, nil
}

// HandleCancel replaces the library's way to interrupt a call, a deadline, which timedConn would
// overwrite.
func (l *link) HandleCancel(context.Context) { l.abort() }

// HandleUnwatchAfterCancel does nothing, because the connection is closed.
func (l *link) HandleUnwatchAfterCancel() {}

func (s *postgresSession) socket() *link { return s.link }

func (s *postgresSession) Close() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_ = s.conn.Close(ctx)
	s.link.abort()
}

func (s *postgresSession) Exec(ctx context.Context, sql string) error {
	return s.conn.Exec(ctx, sql).Close()
}

func (s *postgresSession) Query(ctx context.Context, sql string, args []any, row func([]any) error) error {
	params := make([][]byte, len(args))
	for i, arg := range args {
		params[i] = AppendPostgres([]byte{}, arg)
	}
	result := s.conn.ExecParams(ctx, sql, params, nil, nil, nil)
	var values []any
	for result.NextRow() {
		values = values[:0]
		for _, text := range result.Values() {
			if text == nil {
				values = append(values, nil)
			} else {
				values = append(values, string(text))
			}
		}
		if err := row(values); err != nil {
			s.link.abort() // or else Close reads the remaining rows
			_, _ = result.Close()
			return err
		}
	}
	_, err := result.Close()
	return err
}

// Write sends all batches in one round trip. Each column of a batch is one array parameter, so the
// statement's text does not depend on the number of rows.
func (s *postgresSession) Write(ctx context.Context, batches []Batch) ([]int64, error) {
	var pipeline pgconn.Batch
	var buffer []byte
	for _, b := range batches {
		params := make([][]byte, len(b.Columns))
		buffer = buffer[:0]
		for i := range params {
			start := len(buffer)
			buffer = appendTextArray(buffer, b.Rows, i)
			params[i] = buffer[start:]
		}
		if check := b.identityCheck(); check != "" {
			pipeline.ExecParams(check, params, nil, []int16{pgtype.BinaryFormatCode}, nil)
		}
		pipeline.ExecParams(b.postgresSQL(), params, nil, []int16{pgtype.BinaryFormatCode}, nil)
	}
	results, err := s.conn.ExecBatch(ctx, &pipeline).ReadAll()
	if err != nil {
		return nil, err
	}
	matched := make([]int64, 0, len(results))
	for _, r := range results {
		if isCheck := r.CommandTag.Select(); isCheck && len(r.Rows) > 0 {
			return nil, ErrIdentity
		} else if isCheck {
			continue
		}
		if slices.ContainsFunc(r.Rows, func(row [][]byte) bool { return string(row[0]) == "t" }) {
			return nil, ErrKeyCollision // see postgresCollisions
		}
		matched = append(matched, r.CommandTag.RowsAffected())
	}
	return matched, nil
}

// appendTextArray appends one column of the rows as a text[] in the binary format.
func appendTextArray(dst []byte, rows [][]any, column int) []byte {
	// The header: dimensions, whether nulls may occur, the element type, the length, the lower bound.
	for _, n := range [...]uint32{1, 1, pgtype.TextOID, uint32(len(rows)), 1} {
		dst = binary.BigEndian.AppendUint32(dst, n)
	}
	for _, row := range rows {
		dst = binary.BigEndian.AppendUint32(dst, math.MaxUint32) // the length of null
		start := len(dst)
		if row[column] != nil {
			dst = AppendPostgres(dst, row[column])
			binary.BigEndian.PutUint32(dst[start-4:], uint32(len(dst)-start))
		}
	}
	return dst
}

// AppendPostgres appends a bound value that is not nil in PostgreSQL's text format.
func AppendPostgres(dst []byte, v any) []byte {
	switch v := v.(type) {
	case string:
		return append(dst, v...)
	case int64:
		return strconv.AppendInt(dst, v, 10)
	case bool:
		return strconv.AppendBool(dst, v)
	case []byte:
		return hex.AppendEncode(append(dst, `\x`...), v)
	case float64:
		if math.IsInf(v, 0) {
			return append(strconv.AppendFloat(dst, v, 'g', -1, 64), "inity"...)
		}
		return strconv.AppendFloat(dst, v, 'g', -1, 64)
	}
	return dst
}

func (s *postgresSession) Fields(ctx context.Context, from string) ([]Field, error) {
	description, err := s.conn.Prepare(ctx, "", "SELECT * FROM "+from, nil)
	if err != nil {
		return nil, err
	}
	var origins [][]any
	for _, f := range description.Fields {
		origins = append(origins, []any{int64(f.DataTypeOID), int64(f.TableOID), int64(f.TableAttributeNumber)})
	}
	list := func(column int) string {
		var numbers []string
		for _, o := range origins {
			numbers = append(numbers, Text(o[column]))
		}
		return "{" + strings.Join(numbers, ",") + "}"
	}
	rows, err := texts(ctx, s, `SELECT t.typname, t.typcategory, a.attnotnull
		FROM unnest($1::oid[], $2::oid[], $3::int[]) WITH ORDINALITY f(typ, rel, num, position) LEFT JOIN pg_catalog.pg_type t ON t.oid = f.typ
		LEFT JOIN pg_catalog.pg_attribute a ON a.attrelid = f.rel AND a.attnum = f.num ORDER BY f.position`, list(0), list(1), list(2))
	if err != nil {
		return nil, err
	}
	fields := make([]Field, len(rows))
	for i, row := range rows {
		d := description.Fields[i]
		f := Field{Name: d.Name, Type: row[0], Nullable: row[2] != "t", Precision: int(d.TypeModifier)}
		switch {
		case row[1] == "S" || row[1] == "E": // the categories of strings and enumerations
			f.Type = "text"
		case f.Type == "numeric" && d.TypeModifier >= 4: // the scale is a signed number of 11 bits
			f.Precision = int(d.TypeModifier-4) >> 16
			f.Scale = (int(d.TypeModifier-4)&0x7ff ^ 1024) - 1024
		}
		f.Precision = max(f.Precision, 0)
		fields[i] = f
	}
	return fields, nil
}
