package postgres

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/testbed"
)

// behindPgBouncer returns a database whose connector goes through a new PgBouncer with a setting.
func behindPgBouncer(t *testing.T, pg *testbed.Postgres, setting string) *database {
	address := testbed.FreeAddr(t)
	host, port, _ := net.SplitHostPort(address)
	text := fmt.Sprintf("[databases]\npostgres = host=%s port=%s user=%s password=%s\n"+
		"[pgbouncer]\nlisten_addr = %s\nlisten_port = %s\nunix_socket_dir =\nauth_type = any\n%s\n",
		pg.Host, pg.Port, testbed.PostgresUser, testbed.Password, host, port, setting)
	if os.Geteuid() == 0 { // it does not run as root
		text += "user = daemon\n"
	}
	file := filepath.Join(t.TempDir(), "pgbouncer.ini")
	must(0, os.WriteFile(file, []byte(text), 0o600))
	testbed.Start(t, exec.Command(testbed.Program(t, "pgbouncer"), file)).Await(t, "PgBouncer listens", func() error {
		conn, err := net.Dial("tcp", address)
		if err == nil {
			conn.Close()
		}
		return err
	})
	config := configFor(pg, "postgres", "p", "p", map[string]string{"database.hostname": host, "database.port": port})
	return &database{T: t, pg: pg, name: "postgres", config: config}
}

func TestPgBouncer(t *testing.T) {
	suite.Slow(t)
	pg := testbed.StartPostgres(t, "extra_float_digits=0", "IntervalStyle=iso_8601")
	pg.Exec("postgres", "CREATE TABLE t (id int PRIMARY KEY, f float8, span interval)",
		"INSERT INTO t VALUES (1, 0.30000000000000004, '1 second')")
	var major, minor int
	version := testbed.Run(t, exec.Command(testbed.Program(t, "pgbouncer"), "--version"))
	must(fmt.Sscanf(version, "PgBouncer %d.%d", &major, &minor))
	passesReplication := major > 1 || minor >= 23
	for _, setting := range []string{"", "ignore_startup_parameters = extra_float_digits, replication"} {
		d := behindPgBouncer(t, pg, setting)
		if !passesReplication {
			d.problem(false, "connect directly")
			d.config["snapshot.mode"] = "initial_only"
		}
		source := d.start(nil)
		d.expect(source, "t r [1, 0.30000000000000004, 1000000] last")
		if passesReplication {
			d.exec("UPDATE t SET id = 1")
			d.expect(source, "t u [1, 0.30000000000000004, 1000000]")
			d.stop(source)
		}
	}

	d := behindPgBouncer(t, pg, "pool_mode = transaction")
	d.problem(false, "shares sessions")
	address := net.JoinHostPort(d.config["database.hostname"], d.config["database.port"])
	application := must(pgx.Connect(t.Context(), "postgres://postgres@"+address+"/postgres"))
	defer closeConn(t.Context(), application)
	if style := must(queryText(t.Context(), application.PgConn(), "SHOW IntervalStyle")); style[0] != "iso_8601" {
		t.Errorf("the application has got the connector's IntervalStyle %s", style)
	}
}

func TestSmokeRemediesOfHostedServices(t *testing.T) {
	t.Parallel()
	pg := testbed.StartPostgres(t, "wal_level=replica")
	d := &database{T: t, pg: pg, name: "postgres", config: configFor(pg, "postgres", "p", "p", wholeDatabase("app"))}
	d.exec(asApp + "RESET ROLE; ALTER ROLE app NOREPLICATION")
	for role, remedies := range map[string][2]string{
		"rds_replication":   {"rds.logical_replication=1", `GRANT rds_replication TO "app";`},
		"cloudsqlsuperuser": {"cloudsql.logical_decoding=on", `ALTER ROLE "app" REPLICATION;`},
		"azure_pg_admin":    {"wal_level=logical in the server parameters", `ALTER ROLE "app" REPLICATION;`},
		"neon_superuser":    {"settings of the Neon project", "created with Neon's console"},
	} {
		d.exec("CREATE ROLE " + role)
		got := fmt.Sprint(d.problems())
		if !strings.Contains(got, remedies[0]) || !strings.Contains(got, remedies[1]) ||
			strings.Contains(got, "SYSTEM") {
			t.Errorf("with the role %s, the problems are %s", role, got)
		}
		d.exec("DROP ROLE " + role)
	}
	// Aurora rejects the functions for the WAL's position until logical replication is on.
	d.exec("CREATE ROLE rds_replication")
	for _, name := range []string{"pg_current_wal_flush_lsn", "pg_current_wal_insert_lsn"} {
		d.exec("ALTER FUNCTION "+name+" RENAME TO former_"+name, "CREATE FUNCTION pg_catalog."+name+
			"() RETURNS pg_lsn LANGUAGE plpgsql AS $$ BEGIN RAISE 'wal_level must be logical'; END $$")
	}
	if got := fmt.Sprint(d.problems()); !strings.Contains(got, "rds.logical_replication=1") {
		t.Errorf("on Aurora, the problems are %s", got)
	}
}

func TestRemediesForALoginFitTheService(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ host, state, want, unwanted string }{
		{"db.example.com", "28P01", "LOGIN REPLICATION", "GRANT"},
		{"shop.abc.eu-west-1.RDS.amazonaws.com", "28P01", "GRANT rds_replication", "LOGIN REPLICATION"},
		{"db.example.com", "28000", "pg_reload_conf", "GRANT"},
		{"shop.postgres.database.azure.com", "28000", "network rules", "pg_reload_conf"},
	} {
		config := map[string]string{
			"database.hostname": c.host, "database.user": "app", "database.dbname": "shop", "topic.prefix": "shop",
		}
		s, _ := newSettings(connecttest.Env(t, properties(), config).Config)
		got := connectionProblem(s, &pgconn.PgError{Code: c.state}).Message
		if !strings.Contains(got, c.want) || strings.Contains(got, c.unwanted) {
			t.Errorf("%s at %s: %s", c.state, c.host, got)
		}
	}
}

// PostgreSQL 19 turns logical decoding on when a primary gets its first logical slot.
func TestWALLevelReplica(t *testing.T) {
	pg := testbed.StartNewestPostgres(t, "wal_level=replica")
	pg.RequireVersion(t, 19)
	d := &database{T: t, pg: pg, name: "postgres", config: configFor(pg, "postgres", "p", "postgres", nil)}
	d.exec("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1); CREATE PUBLICATION postgres FOR TABLE t")
	pg.RestartAsStandby()
	d.problem(false, "wal_level is replica, but must be logical; on the primary, ")
	d.exec("SELECT pg_promote()")
	if problems := d.problems(); problems != nil {
		t.Fatalf("got the problems %+v", problems)
	}
	offsets := d.oneByOne(nil, "t r [1] last")
	d.exec("INSERT INTO t VALUES (2)")
	d.oneByOne(offsets, "t c [2]")
}
