package testbed

import (
	"crypto/sha256"
	"fmt"
	"net"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
	"testing"

	"github.com/jackc/pgx/v5"

	"ottla.dev/ottla/internal/test/process"
)

// The credentials of the superuser of every database server.
const (
	PostgresUser = "postgres"
	MySQLUser    = "root"
	Password     = "testbed"
)

// Postgres is a PostgreSQL server with wal_level=logical and the database "postgres".
type Postgres struct {
	Host, Port string
	// Version is the major version.
	Version int

	tb       testing.TB
	bin, dir string
	settings []string
	process  *process.Process
}

// StartPostgres starts Debian's PostgreSQL, or else conda-forge's. Each of the settings has the
// form name=value.
func StartPostgres(tb testing.TB, settings ...string) *Postgres {
	tb.Helper()
	Require(tb)
	if installed, _ := filepath.Glob("/usr/lib/postgresql/*/bin/initdb"); len(installed) > 0 {
		return startPostgres(tb, filepath.Dir(installed[len(installed)-1]), settings)
	}
	return startPostgres(tb, condaPostgres(tb, "postgresql"), settings)
}

// StartPostgresVersion is like StartPostgres for a major version such as "18".
func StartPostgresVersion(tb testing.TB, version string, settings ...string) *Postgres {
	tb.Helper()
	Require(tb)
	bin := filepath.Join("/usr/lib/postgresql", version, "bin")
	if _, err := os.Stat(filepath.Join(bin, "initdb")); err != nil {
		bin = condaPostgres(tb, "postgresql="+version)
	}
	return startPostgres(tb, bin, settings)
}

// StartNewestPostgres is like StartPostgres for the newest release that conda-forge has. To test a release that
// conda-forge lacks, set OTTLA_TEST_POSTGRES to the directory of its programs.
func StartNewestPostgres(tb testing.TB, settings ...string) *Postgres {
	tb.Helper()
	Require(tb)
	bin := os.Getenv("OTTLA_TEST_POSTGRES")
	if bin == "" {
		bin = condaPostgres(tb, "postgresql")
	}
	return startPostgres(tb, bin, settings)
}

// condaPostgres returns the directory of the programs of a conda-forge package. For root it is in
// the system's cache, because the server then runs as a user who cannot enter root's home.
func condaPostgres(tb testing.TB, pkg string) string {
	tb.Helper()
	cache := "/var/cache/ottla-test"
	if os.Geteuid() != 0 {
		cache = cacheDir(tb)
	}
	prefix := condaIn(tb, cache, pkg)
	// Even a patch release can change what the system catalogs contain.
	updateConda(tb, prefix, pkg)
	return filepath.Join(prefix, "bin")
}

func startPostgres(tb testing.TB, bin string, settings []string) *Postgres {
	tb.Helper()
	p := &Postgres{tb: tb, bin: bin, settings: settings}
	p.Host, p.Port, _ = net.SplitHostPort(FreeAddr(tb))
	// Not tb.TempDir: the server may run as another user, who cannot enter that.
	var err error
	p.dir, err = os.MkdirTemp("", "postgres")
	check(tb, err)
	tb.Cleanup(func() { _ = os.RemoveAll(p.dir) })
	if c := p.command("postgres").SysProcAttr.Credential; c != nil {
		check(tb, os.Chown(p.dir, int(c.Uid), int(c.Gid)))
	}
	// -p keeps the owner and the modes, which the server checks.
	Run(tb, exec.Command("cp", "-Rp", p.emptyData(), filepath.Join(p.dir, "data")))
	version, err := os.ReadFile(filepath.Join(p.dir, "data", "PG_VERSION"))
	check(tb, err)
	_, err = fmt.Sscan(string(version), &p.Version)
	check(tb, err)
	p.Start()
	return p
}

// Program returns the path of a program of the server's installation, such as pg_dump, which rejects a newer server.
func (p *Postgres) Program(name string) string { return filepath.Join(p.bin, name) }

// RequireVersion skips a test of a feature that the server's major version lacks.
func (p *Postgres) RequireVersion(tb testing.TB, version int) {
	tb.Helper()
	if p.Version < version {
		tb.Skipf("needs PostgreSQL %d; see testbed.StartNewestPostgres", version)
	}
}

// emptyData returns a data directory that initdb has created. That takes seconds, so all servers of one
// installation start from a copy of it. They therefore have the same system identifier.
func (p *Postgres) emptyData() string {
	p.tb.Helper()
	server, err := os.Stat(filepath.Join(p.bin, "postgres"))
	check(p.tb, err)
	installation := sha256.Sum256(fmt.Append(nil, p.bin, server.Size(), server.ModTime().Unix(), os.Geteuid()))
	return Cached(p.tb, fmt.Sprintf("postgres-data-%x", installation[:8]), func(cached string) {
		check(p.tb, os.WriteFile(filepath.Join(p.dir, "password"), []byte(Password), 0o644))
		Run(p.tb, p.command("initdb", "-D", "empty", "-U", PostgresUser, "--pwfile=password", "-A", "scram-sha-256",
			"-E", "UTF8", "--no-locale", "--no-sync"))
		// The server's user may be unable to enter the cache.
		Run(p.tb, exec.Command("cp", "-Rp", filepath.Join(p.dir, "empty"), cached))
	})
}

// command returns a command that runs as the user nobody if the test runs as root, because
// PostgreSQL does not run as root.
func (p *Postgres) command(name string, args ...string) *exec.Cmd {
	cmd := exec.Command(p.Program(name), args...)
	cmd.Dir = p.dir
	cmd.SysProcAttr = &syscall.SysProcAttr{}
	if os.Geteuid() == 0 {
		nobody, err := user.Lookup("nobody")
		check(p.tb, err)
		uid, _ := strconv.Atoi(nobody.Uid)
		gid, _ := strconv.Atoi(nobody.Gid)
		cmd.SysProcAttr.Credential = &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}
	}
	return cmd
}

// Start starts the server again after Stop.
func (p *Postgres) Start() {
	p.tb.Helper()
	p.start()
}

func (p *Postgres) start(extra ...string) {
	p.tb.Helper()
	defaults := []string{"wal_level=logical", "fsync=off", "max_replication_slots=50", "max_wal_senders=50"}
	args := []string{"-D", "data", "-h", p.Host, "-p", p.Port, "-k", ""}
	for _, s := range slices.Concat(defaults, p.settings, extra) {
		args = append(args, "-c", s)
	}
	p.process = Start(p.tb, p.command("postgres", args...))
	p.tb.Cleanup(p.Stop)
	p.process.Await(p.tb, "PostgreSQL accepts connections", func() error { return p.exec("postgres", "SELECT 1") })
}

// Stop stops the server as a crash would: the next start recovers from the WAL.
func (p *Postgres) Stop() { p.process.End(syscall.SIGQUIT) }

// CopyToStandby restarts the server and keeps a copy of it with its replication slots. The copy is
// like an asynchronous standby that receives no WAL from now on.
func (p *Postgres) CopyToStandby() {
	p.tb.Helper()
	p.Stop()
	Run(p.tb, exec.Command("cp", "-Rp", filepath.Join(p.dir, "data"), filepath.Join(p.dir, "standby")))
	p.Start()
}

// FailOver replaces the server with the copy that CopyToStandby made, promoted to a new timeline.
// The address stays the same.
func (p *Postgres) FailOver() {
	p.tb.Helper()
	p.Stop()
	data := filepath.Join(p.dir, "data")
	check(p.tb, os.RemoveAll(data))
	check(p.tb, os.Rename(filepath.Join(p.dir, "standby"), data))
	check(p.tb, os.WriteFile(filepath.Join(data, "recovery.signal"), nil, 0o644))
	// With an empty archive, recovery ends after the copy's own WAL. No client connects before that.
	p.start("restore_command=false", "hot_standby=off")
}

// RestartAsStandby restarts the server as a standby without a primary, until pg_promote is called.
func (p *Postgres) RestartAsStandby() {
	p.tb.Helper()
	p.Stop()
	check(p.tb, os.WriteFile(filepath.Join(p.dir, "data", "standby.signal"), nil, 0o644))
	p.Start()
}

// URL returns the connection URL of the superuser for a database.
func (p *Postgres) URL(database string) string {
	return fmt.Sprintf("postgres://%s:%s@%s/%s?sslmode=disable",
		PostgresUser, Password, net.JoinHostPort(p.Host, p.Port), database)
}

// Exec runs statements in a database, each argument in a transaction of its own.
func (p *Postgres) Exec(database string, statements ...string) {
	p.tb.Helper()
	check(p.tb, p.exec(database, statements...))
}

func (p *Postgres) exec(database string, statements ...string) error {
	ctx := p.tb.Context()
	conn, err := pgx.Connect(ctx, p.URL(database))
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(ctx) }()
	for _, s := range statements {
		if _, err := conn.Exec(ctx, s); err != nil {
			return fmt.Errorf("%.200s: %w", s, err)
		}
	}
	return nil
}
