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

// This file gives a new connection its settings, also through a pooler such as PgBouncer. A setting that does not
// apply changes values without an error: with extra_float_digits=0, the server rounds floats.

const (
	poolerRemedy = "connect directly to PostgreSQL instead of its connection pooler, " +
		"or use PgBouncer 1.23 or later with pool_mode=session"
	// proxiedKey marks a connection in its custom data.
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

// startSession checks that a connection, which was opened with config, has a session of its own, and configures that.
func startSession(ctx context.Context, conn *pgconn.PgConn, config *pgconn.Config, cfg connect.Config) error {
	process, err := backendProcess(ctx, conn)
	if err != nil {
		return err
	}
	// A proxy makes up the process ID that a client gets at its start, because it must route the cancel requests.
	conn.CustomData()[proxiedKey] = process != strconv.FormatUint(uint64(conn.PID()), 10)
	switch {
	case !isProxied(conn):
	case config.RuntimeParams["replication"] == "":
		err = checkOwnSession(ctx, conn, config, process)
	default:
		if _, err = queryText(ctx, conn, "IDENTIFY_SYSTEM"); sqlState(err) == syntaxError {
			err = errors.New("a connection pooler does not pass replication connections on; " + poolerRemedy)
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
		otherProcess, _ = backendProcess(probing, other) // a client that gets no session has not got that of conn
	}
	laterProcess, err := backendProcess(ctx, conn)
	if err == nil && (otherProcess == process || laterProcess != process) {
		return errors.New("a connection pooler shares sessions between transactions, " +
			"but change capture needs its own; " + poolerRemedy)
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
	if path := cfg.String("database.currentSchema"); path != "" { // its literal needs standard_conforming_strings
		show = append(show, setConfig("search_path", path))
	}
	values, err := queryText(ctx, conn, "SELECT "+strings.Join(show, ", "))
	if err != nil {
		return err
	}
	for i, s := range sessionSettings() {
		if i >= len(values) || !strings.HasPrefix(values[i], s.value) {
			return fmt.Errorf("the session does not keep the setting %s=%s; %s", s.name, s.value, poolerRemedy)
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

// checkReplicationPasses reports a proxy that passes queries but not replication, before a task changes the database.
// Other failures, such as having no free WAL sender, may end before the task starts.
func checkReplicationPasses(ctx context.Context, env connect.Env) []connect.Problem {
	conn, err := openReplication(ctx, env, queryTimeout)
	if err != nil {
		return []connect.Problem{{
			Property: "database.hostname",
			Message:  err.Error(),
			Warning:  !strings.HasSuffix(err.Error(), poolerRemedy),
		}}
	}
	closeConn(ctx, conn)
	return nil
}
