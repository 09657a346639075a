package sqlsuite

import (
	"crypto/sha256"
	"encoding/gob"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"ottla.dev/ottla/internal/test/testbed"
)

// recordingVersion is part of the name of a cached recording. Raise it when the same files would give another one.
const recordingVersion = 1

// Suite is a set of files for psql. They may use \set, COPY FROM STDIN, and COPY from a file, whose path may be
// relative to Dir. Other commands of psql are ignored.
type Suite struct {
	Name string
	// Dir has the files. It is also the value of the variable abs_srcdir. The cache does not notice changes to
	// files of data, so give other data another Dir.
	Dir string
	// Setup and Files are patterns, relative to Dir. They run in this order, in a new database and each file in a
	// new session. Only the queries of Files are compared.
	Setup, Files []string
	// TimeZone is that of each new session, by default UTC.
	TimeZone string
}

// Recording is what PostgreSQL has answered to a suite.
type Recording struct {
	Name    string
	Queries []Query
	Tables  []Table
	// Others counts the statements that are not compared.
	Others int
}

// Query is a query with its circumstances and PostgreSQL's answer.
type Query struct {
	File     string
	Line     int
	Text     string
	Now      time.Time
	Settings map[string]string // by names in lower case
	Tables   []int             // indexes of Recording.Tables
	Answer   Answer
	Took     time.Duration
	// Runs are the lengths of the runs of rows within which the order is free.
	Runs         []int
	Undetermined bool
}

// ID identifies the query by its text, so it stays the same when the file changes.
func (q Query) ID() string { return fmt.Sprintf("%.4x", sha256.Sum256([]byte(q.Text))) }

// Answer is a result as text, or an error.
type Answer struct {
	Types []uint32 // OIDs
	Rows  [][]string
	Error string
}

// Null is the cell of a NULL. No text in PostgreSQL can be equal to it.
const Null = "\x00"

// Table is the content of a table or view at one time.
type Table struct {
	Name           string
	Columns, Types []string
	Rows           [][]string
}

// Record returns PostgreSQL's answers to a suite. It starts a server only if the cache lacks them.
func Record(tb testing.TB, s Suite) *Recording {
	tb.Helper()
	testbed.Require(tb)
	setup := s.paths(tb, s.Setup)
	files := s.paths(tb, s.Files)
	fingerprint := sha256.New()
	fmt.Fprint(fingerprint, recordingVersion, s)
	for _, path := range append(setup, files...) {
		fmt.Fprint(fingerprint, readFile(tb, path))
	}

	name := fmt.Sprintf("%s-%.8x", s.Name, fingerprint.Sum(nil))
	path := testbed.Cached(tb, filepath.Join("sql-answers", name), func(path string) {
		r := &recorder{tb: tb, suite: s, Recording: Recording{Name: s.Name}, known: map[[sha256.Size]byte]int{}}
		r.server = testbed.StartPostgres(tb, "timezone=UTC", "jit=off", "wal_level=replica", "autovacuum=off")
		defer r.server.Stop()
		r.server.Exec("postgres", "CREATE DATABASE regression TEMPLATE template0 LC_COLLATE 'C' LC_CTYPE 'C.UTF-8'")
		for _, file := range setup {
			r.runFile(file, false)
		}
		for _, file := range files {
			r.runFile(file, true)
		}
		out, err := os.Create(path)
		check(tb, err)
		check(tb, gob.NewEncoder(out).Encode(r.Recording))
		check(tb, out.Close())
	})
	var r Recording
	check(tb, gob.NewDecoder(strings.NewReader(readFile(tb, path))).Decode(&r))
	return &r
}

func (s Suite) paths(tb testing.TB, patterns []string) (paths []string) {
	tb.Helper()
	for _, pattern := range patterns {
		found, err := filepath.Glob(filepath.Join(s.Dir, pattern))
		if len(found) == 0 {
			tb.Fatalf("no file matches %s in %s: %v", pattern, s.Dir, err)
		}
		paths = append(paths, found...)
	}
	return paths
}

// recorder runs the files of a suite.
type recorder struct {
	Recording
	tb        testing.TB
	suite     Suite
	server    *testbed.Postgres
	conn      *pgconn.PgConn
	variables map[string]string
	known     map[[sha256.Size]byte]int // indexes of Tables, by their content
	current   map[string]int            // the same by name, until a statement may have changed the tables
}

func (r *recorder) runFile(path string, compared bool) {
	config, err := pgconn.ParseConfig(r.server.URL("regression"))
	check(r.tb, err)
	if r.suite.TimeZone != "" {
		config.RuntimeParams["timezone"] = r.suite.TimeZone
	}
	r.conn, err = pgconn.ConnectConfig(r.tb.Context(), config)
	check(r.tb, err)
	defer func() { check(r.tb, r.conn.Close(r.tb.Context())) }()
	r.variables = map[string]string{"abs_srcdir": r.suite.Dir}
	r.current = map[string]int{}

	s := &script{text: readFile(r.tb, path)}
	for st, ok := s.next(); ok; st, ok = s.next() {
		if len(st.tokens) == 0 {
			r.setVariable(strings.Fields(st.text))
			continue
		}
		if compared && st.isQuery() && r.recordQuery(filepath.Base(path), st) {
			continue
		}
		if compared {
			r.Others++
		}
		clear(r.current)
		if st.tokens[0].text == "copy" {
			r.copyFrom(st, s)
		} else {
			r.ask(st.text) // the files also test errors
		}
		s.backslashes = r.conn.ParameterStatus("standard_conforming_strings") == "off"
	}
}

func (r *recorder) setVariable(command []string) {
	if command[0] != `\set` || len(command) < 2 {
		return
	}
	var text strings.Builder
	for _, part := range command[2:] {
		if name, ok := strings.CutPrefix(part, ":"); ok {
			part = r.variables[name]
		}
		text.WriteString(strings.Trim(part, "'"))
	}
	r.variables[command[1]] = text.String()
}

// copyFrom sends the data itself, because the server's user may be unable to read the file.
func (r *recorder) copyFrom(st statement, s *script) {
	for i, t := range st.tokens[:len(st.tokens)-1] {
		if t.text != "from" || t.depth > 0 {
			continue
		}
		last := st.tokens[i+1]
		path := strings.Trim(last.text, "'")
		if last.text == ":" {
			last = st.tokens[i+2]
			path = r.variables[strings.Trim(last.text, "'")]
		}
		var data io.Reader
		switch {
		case last.text == "stdin":
			data = strings.NewReader(s.copyData())
		case filepath.IsAbs(path):
			data = strings.NewReader(readFile(r.tb, path))
		default:
			data = strings.NewReader(readFile(r.tb, filepath.Join(r.suite.Dir, path)))
		}
		text := st.text[:t.at] + "FROM STDIN" + st.text[last.at+len(last.text):]
		if _, err := r.conn.CopyFrom(r.tb.Context(), data, text); err != nil {
			r.tb.Logf("line %d: %s: %v", st.line, st.text, err)
		}
		return
	}
}

func readFile(tb testing.TB, path string) string {
	tb.Helper()
	data, err := os.ReadFile(path)
	check(tb, err)
	return string(data)
}

func check(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}
