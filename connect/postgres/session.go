package postgres

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"ottla.dev/ottla/connect"
)

// The decoders parse the server's text output, which depends on session settings. A wrong setting causes no error: with
// extra_float_digits=0, the server just rounds floats. This file applies the settings to each new connection and reads
// them back. It also detects a pooler, such as PgBouncer in transaction mode, that would run later queries in a
// different session.

// errPooler marks a failure that a connection pooler has caused. Its text is the remedy.
var errPooler = errors.New("connect directly to PostgreSQL instead of its connection pooler, " +
	"or use PgBouncer 1.23 or later with pool_mode=session")

const (
	// proxiedKey is the key in a connection's CustomData that records whether it goes through a proxy.
	proxiedKey = "proxied"
	// poolProbeTimeout is how long checkOwnSession waits for a second session, which a full pool does not have.
	poolProbeTimeout = 5 * time.Second
)

// sessionSetting is a parameter of the server, with the start of the value that the server shows for it.
type sessionSetting struct{ name, value string }

// sessionSettings returns the formats that the decoders rely on, in the snapshot and in the stream, and the limits
// that a long snapshot would exceed.
func sessionSettings() []sessionSetting {
	return []sessionSetting{
		{"statement_timeout", "0"},
		{"idle_in_transaction_session_timeout", "0"},
		{"DateStyle", "ISO"},
		{"TimeZone", "UTC"},
		{"IntervalStyle", "postgres"},
		{"extra_float_digits", "3"},
		{"bytea_output", "hex"},
		{"standard_conforming_strings", "on"},
		{"jit", "off"}, // compiling a query of the catalog takes longer than running it
	}
}

// startSession checks that a new connection has a server session to itself, and configures the session. config holds
// the parameters with which the connection was opened.
func startSession(ctx context.Context, conn *pgconn.PgConn, config *pgconn.Config, cfg connect.Config) error {
	process, err := backendProcess(ctx, conn)
	if err != nil {
		return err
	}
	// A pooler announces a made-up process ID at startup, because it must route cancel requests itself.
	conn.CustomData()[proxiedKey] = process != strconv.FormatUint(uint64(conn.PID()), 10)
	switch {
	case !isProxied(conn):
	case config.RuntimeParams["replication"] == "":
		err = checkOwnSession(ctx, conn, config, process)
	default:
		// If the pooler has opened an ordinary session, the server parses this replication command as SQL.
		if _, err = queryText(ctx, conn, "IDENTIFY_SYSTEM"); sqlState(err) == syntaxError {
			err = fmt.Errorf("a connection pooler does not pass replication connections on; %w", errPooler)
		}
	}
	if err != nil {
		return err
	}
	return configureSession(ctx, conn, cfg)
}

func isProxied(conn *pgconn.PgConn) bool {
	proxied, _ := conn.CustomData()[proxiedKey].(bool)
	return proxied
}

// checkOwnSession fails if a pooler shares sessions between transactions. The connector's settings would then reach
// the application's queries, and miss its own. Such a pooler gives the idle session of conn to a second client, or
// moves conn to another session.
func checkOwnSession(ctx context.Context, conn *pgconn.PgConn, config *pgconn.Config, process string) error {
	probing, cancel := context.WithTimeout(ctx, poolProbeTimeout)
	defer cancel()
	otherProcess := ""
	if other, err := pgconn.ConnectConfig(probing, config.Copy()); err == nil {
		defer closeConn(ctx, other)
		// Ignore the error: a second client that gets no session is evidently not sharing the session of conn.
		otherProcess, _ = backendProcess(probing, other)
	}
	laterProcess, err := backendProcess(ctx, conn)
	if err == nil && (otherProcess == process || laterProcess != process) {
		return fmt.Errorf("a connection pooler shares sessions between transactions, "+
			"but change capture needs its own; %w", errPooler)
	}
	return err
}

func backendProcess(ctx context.Context, conn *pgconn.PgConn) (string, error) {
	values, err := queryText(ctx, conn, "SELECT pg_backend_pid()")
	return strings.Join(values, ""), err
}

// configureSession applies the settings, and reads them back in another transaction.
func configureSession(ctx context.Context, conn *pgconn.PgConn, cfg connect.Config) error {
	var set, show []string
	for _, s := range sessionSettings() {
		set = append(set, setConfig(s.name, s.value))
		show = append(show, "current_setting("+literal(s.name)+")")
	}
	if _, err := queryText(ctx, conn, "SELECT "+strings.Join(set, ", ")); err != nil {
		return err
	}
	// Set search_path only in the second statement, because quoting it relies on standard_conforming_strings.
	if path := cfg.String("database.currentSchema"); path != "" {
		show = append(show, setConfig("search_path", path))
	}
	values, err := queryText(ctx, conn, "SELECT "+strings.Join(show, ", "))
	if err != nil {
		return err
	}
	for i, s := range sessionSettings() {
		if i >= len(values) || !strings.HasPrefix(values[i], s.value) {
			return fmt.Errorf("the session does not keep the setting %s=%s; %w", s.name, s.value, errPooler)
		}
	}
	return nil
}

func setConfig(name, value string) string {
	return "set_config(" + literal(name) + ", " + literal(value) + ", false)"
}

// queryText returns the values in the result of a statement. It uses the simple protocol, as a replication
// connection must.
func queryText(ctx context.Context, conn *pgconn.PgConn, statement string) (values []string, _ error) {
	results, err := conn.Exec(ctx, statement).ReadAll()
	if err != nil {
		return nil, fmt.Errorf("cannot set up the session: %w", err)
	}
	for _, result := range results {
		for _, value := range slices.Concat(result.Rows...) {
			values = append(values, string(value))
		}
	}
	return values, nil
}

// checkReplicationPasses reports a proxy that forwards queries but not replication, before a task changes the database.
// Other failures, such as having no free WAL sender, are only warnings, because they may be temporary.
func checkReplicationPasses(ctx context.Context, env connect.Env) []connect.Problem {
	conn, err := openReplication(ctx, env, queryTimeout)
	if err != nil {
		return []connect.Problem{{
			Property: "database.hostname",
			Message:  err.Error(),
			Warning:  !errors.Is(err, errPooler),
		}}
	}
	closeConn(ctx, conn)
	return nil
}
