package lake_test

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/test/testbed"
)

// A terminal runs commands in one directory, against one node.
type terminal struct {
	dir string
	env []string
}

func newTerminal(t *testing.T, exe, broker, connect string) terminal {
	t.Helper()
	return terminal{dir: t.TempDir(), env: append(
		testbed.IcebergEnv(t),
		"PATH="+filepath.Dir(exe)+":"+os.Getenv("PATH"),
		"OTTLA_BOOTSTRAP_SERVER="+broker,
		"OTTLA_CONNECT_URL=http://"+connect,
		"OTTLA_REGISTRY_URL=http://"+testbed.FreeAddr(t), // not the default port, which another program may have
	)}
}

func (term terminal) command(name string, args ...string) *exec.Cmd {
	cmd := exec.Command(name, args...)
	cmd.Dir = term.dir
	cmd.Env = term.env
	return cmd
}

func (term terminal) run(t *testing.T, script string) string {
	t.Helper()
	return testbed.Run(t, term.command("sh", "-ec", script))
}

func (term terminal) python(t *testing.T, script string) string {
	t.Helper()
	return testbed.Run(t, term.command(testbed.IcebergPython(t), "-c", script))
}

// serve starts a node, and waits for its worker.
func (term terminal) serve(t *testing.T, script string) {
	t.Helper()
	term.serveUntil(t, script, "Connect worker started")
}

// serveUntil starts a node, and waits until it has printed a text.
func (term terminal) serveUntil(t *testing.T, script, text string) {
	t.Helper()
	node := testbed.Start(t, term.command("sh", "-ec", strings.Replace(script, "ottla serve", "exec ottla serve", 1)))
	node.Await(t, "the node prints "+text, func() error {
		if !strings.Contains(node.Output(), text) {
			return errors.New(node.Output())
		}
		return nil
	})
}

// The manual's commands run as written. Only the ports are replaced.
func TestManual(t *testing.T) {
	testbed.Require(t)
	page, err := os.ReadFile("../../docs/users/iceberg.md")
	if err != nil {
		t.Fatal(err)
	}
	at := testbed.FreeAddresses(t)
	text := strings.ReplaceAll(string(page), "127.0.0.1:8181", at.Iceberg)
	var blocks []string
	for _, match := range regexp.MustCompile("(?s)```([a-z]+)\n(.*?)```").FindAllStringSubmatch(text, -1) {
		if match[1] != "text" { // compat/pipeline compares the outputs
			blocks = append(blocks, match[2])
		}
	}
	const (
		serve = iota
		createOrders
		duckDBQuery
		pythonQuery
		createStock
		blockCount
	)
	if len(blocks) != blockCount {
		t.Fatalf("the page has %d code blocks, want %d", len(blocks), blockCount)
	}

	term := newTerminal(t, testbed.Ottla(t), at.Broker, at.Connect)
	term.serveUntil(t, strings.TrimSpace(blocks[serve])+" "+strings.Join(at.Flags(t), " "), "ready after")
	printed := term.run(t, blocks[createOrders])

	query := testbed.IcebergRequest{Op: "sql", SQL: blocks[duckDBQuery]}
	expectRead(t, testbed.StartDuckDB(t), query, []string{`{"total":15.75}`})
	if got := term.python(t, blocks[pythonQuery]); !strings.Contains(got, "[{'item': 'tea'}]") {
		t.Errorf("the Python example printed:\n%s", got)
	}
	expectSnippets(t, term, printed, `{"id":1,"item":"tea","price":12.5}`, `{"id":2,"item":"rice","price":3.25}`)

	printed = term.run(t, blocks[createStock])
	expectSnippets(t, term, printed, `{"item":"tea","count":7}`)
}

// expectSnippets runs the examples for DuckDB and pyiceberg that `ottla topic table` has printed.
// One of the rows must have the item "tea".
func expectSnippets(t *testing.T, term terminal, printed string, rows ...string) {
	t.Helper()
	request := testbed.IcebergRequest{Op: "sql", SQL: snippet(t, printed, "DuckDB")}
	expectRead(t, testbed.StartDuckDB(t), request, rows)
	if got := term.python(t, snippet(t, printed, "pyiceberg")); !strings.Contains(got, `"tea"`) {
		t.Errorf("the snippet for pyiceberg printed:\n%s", got)
	}
}

// snippet returns the indented lines below the line that names an engine.
func snippet(t *testing.T, printed, engine string) string {
	t.Helper()
	match := regexp.MustCompile(`(?m)^` + engine + `:\n((?:  .*\n)+)`).FindStringSubmatch(printed)
	if match == nil {
		t.Fatalf("no snippet for %s in:\n%s", engine, printed)
	}
	lines := slices.Collect(strings.Lines(match[1]))
	for i, line := range lines {
		lines[i] = strings.TrimLeft(line, " ")
	}
	return strings.Join(lines, "")
}
