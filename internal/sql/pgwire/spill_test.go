package pgwire_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/sql/pgwire"
)

func TestQueriesSpillWithinTheLimitOfTheDisk(t *testing.T) {
	const (
		rows     = 1000
		rowBytes = 200
		disk     = 4 * rows * rowBytes // a merge needs room for its inputs and its output
	)
	dir := filepath.Join(t.TempDir(), "spill")
	f := newFixture(t, pgwire.Config{QueryMemory: rows * rowBytes / 10, SpillDir: dir, SpillBytes: disk})
	var values []string
	for id := range rows {
		values = append(values, fmt.Sprintf(`{"id":%d,"pad":%q}`, id, strings.Repeat("x", rowBytes)))
	}
	f.topic("t", values...)
	f.produce("t", `{"id":0,"pad":""}`)
	conn := connect(t, urlOf(f.server))
	must(conn.Exec(t.Context(), "CREATE TABLE t (id int PRIMARY KEY, pad text)"))

	tenCopies := "SELECT id, pad FROM t" + strings.Repeat(" UNION ALL SELECT id, pad FROM t", 9)
	_, err := conn.Exec(t.Context(), tenCopies+" ORDER BY id")
	if sqlstate.Of(err) != "53400" {
		t.Errorf("beyond the limit of the disk: got %v", err)
	}

	// Together these write more than the limit, so each query must have returned its space, even the failed one.
	for range 5 {
		var count, bytes int
		err := conn.QueryRow(t.Context(), "SELECT count(*), sum(length(pad)) FROM t").Scan(&count, &bytes)
		if err != nil || count != rows || bytes != (rows-1)*rowBytes {
			t.Fatalf("got %d rows with %d bytes, and the error %v", count, bytes, err)
		}
	}
	if files := must(os.ReadDir(dir)); len(files) > 0 {
		t.Errorf("the directory has the files %v", files)
	}
}

func TestSpillingNamesADirectoryThatFails(t *testing.T) {
	file := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	f := newFixture(t, pgwire.Config{QueryMemory: 1, SpillDir: file})
	f.topic("t", `{"n":1}`, `{"n":2}`)
	_, err := connect(t, urlOf(f.server)).Exec(t.Context(), "SELECT n FROM t ORDER BY n")
	if sqlstate.Of(err) != sqlstate.OutOfMemory || !strings.Contains(err.Error(), file) {
		t.Errorf("got %v", err)
	}
}
