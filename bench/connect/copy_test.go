package connect_test

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"ottla.dev/ottla/internal/test/testbed"
)

const copiedTables = 10

// BenchmarkCopy copies a PostgreSQL database with pg_dump and with Ottla, and then verifies Ottla's copy. Each size has
// a new server and a new node.
func BenchmarkCopy(b *testing.B) {
	testbed.Require(b)
	exe := testbed.Ottla(b)
	for _, rows := range []int{500_000, 5_000_000} {
		b.Run(fmt.Sprint("rows=", rows), func(b *testing.B) { measureCopy(b, exe, rows) })
	}
}

func measureCopy(b *testing.B, exe string, rows int) {
	pg := testbed.StartPostgres(b, "fsync=on") // as the node has
	pg.Exec("postgres", "CREATE DATABASE shop", "CREATE DATABASE dumped", "CREATE DATABASE copied")
	for table := range copiedTables {
		pg.Exec("shop", fmt.Sprintf("CREATE TABLE t%d (%s)", table, columns), fmt.Sprintf(
			`INSERT INTO t%d SELECT i, i, i / 7.0, md5(i::text), i || '@example.com', i %% 2 = 0, `+
				`now() - i * interval '1.001 s', current_date - i %% 1000, gen_random_uuid(), `+
				`jsonb_build_object('a', i) FROM generate_series(1, %d) i`, table, rows/copiedTables))
	}
	pg.Exec("shop", "VACUUM ANALYZE")

	addresses := testbed.FreeAddresses(b)
	ottla := func(args ...string) *exec.Cmd {
		cmd := exec.Command(exe, args...)
		cmd.Dir = b.TempDir()
		cmd.Env = append(os.Environ(), addresses.Env()...)
		return cmd
	}
	serve := ottla(append([]string{"serve", "--set", "log.dirs=" + b.TempDir()}, addresses.Flags(b)...)...)
	testbed.Start(b, serve).Await(b, "the worker responds", func() error { return ottla("connect", "list").Run() })

	timed := func(cmd *exec.Cmd) (seconds float64, output string) {
		pg.Exec("postgres", "CHECKPOINT") // so that a step does not write the pages of the step before it
		start := time.Now()
		output = testbed.Run(b, cmd)
		return time.Since(start).Seconds(), output
	}
	dumping, _ := timed(exec.Command("sh", "-c", `"$0" "$1" | "$2" -Xq -v ON_ERROR_STOP=1 "$3"`,
		testbed.Program(b, "pg_dump"), pg.URL("shop"), testbed.Program(b, "psql"), pg.URL("dumped")))
	want := contents(b, pg, "shop")
	expectCopy := func(database string) {
		if got := contents(b, pg, database); got != want {
			b.Fatalf("the counts and checksums of %s are %s, want %s", database, got, want)
		}
	}
	expectCopy("dumped")
	pg.Exec("postgres", "DROP DATABASE dumped") // or else autovacuum would read it during the next step

	copying, _ := timed(ottla("connect", "capture", pg.URL("shop"), "--to", pg.URL("copied")))
	copyMemory := peakMemory(b, serve.Process.Pid)
	expectCopy("copied")
	verifying, report := timed(ottla("connect", "verify", "shop"))
	if strings.Count(report, fmt.Sprintf("\tequal\t%d\t", rows/copiedTables)) != 2*copiedTables {
		b.Fatalf("the verification has not counted all rows of the source and the target:\n%s", report)
	}

	b.ReportMetric(0, "ns/op")
	b.ReportMetric(dumping, "dump-s")
	b.ReportMetric(copying, "copy-s")
	b.ReportMetric(verifying, "verify-s")
	b.ReportMetric(copying/dumping, "copy/dump")
	b.ReportMetric(verifying/copying, "verify/copy")
	b.ReportMetric(float64(copyMemory)/1e6, "copy-peak-MB")
	b.ReportMetric(float64(peakMemory(b, serve.Process.Pid))/1e6, "peak-MB")
}

// contents returns the number of rows and a checksum of each table, as the server computes them.
func contents(b *testing.B, pg *testbed.Postgres, database string) string {
	conn, err := pgx.Connect(b.Context(), pg.URL(database))
	if err != nil {
		b.Fatal(err)
	}
	defer conn.Close(b.Context())
	sums := make([]string, copiedTables)
	for table := range sums {
		query := fmt.Sprintf("SELECT concat(count(*), ':', sum(hashtextextended(t::text, 0))) FROM t%d t", table)
		if err := conn.QueryRow(b.Context(), query).Scan(&sums[table]); err != nil {
			b.Fatal(err)
		}
	}
	return strings.Join(sums, " ")
}
