package sqlcmd_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/cli"
	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/services"
	"ottla.dev/ottla/internal/cli/sqlcmd"
	"ottla.dev/ottla/internal/sys/loopback"
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/ottlatest"
)

// TestMain makes the test binary act as `ottla`, and as its core build.
func TestMain(m *testing.M) {
	program := func(h command.Host) func() {
		h.Args = os.Args[1:]
		h.In = os.Stdin
		h.Out = os.Stdout
		h.Err = os.Stderr
		return func() { os.Exit(cli.Run(h)) }
	}
	full := command.Host{SQL: sqlcmd.New, Services: services.New(func() connect.Plugins { return connect.Plugins{} })}
	testscript.Main(m, map[string]func(){"ottla": program(full), "ottla-core": program(command.Host{})})
}

var free loopback.Addrs

// unusedAddr returns an address at which nothing listens.
func unusedAddr(t *testing.T) string {
	addr, err := free.Free()
	check(t, err)
	return addr
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// environment returns the variables that point commands at a cluster and away from the user's files.
func environment(t *testing.T, broker, registry string) []string {
	home := t.TempDir()
	return []string{
		"OTTLA_BOOTSTRAP_SERVER=" + broker,
		"OTTLA_REGISTRY_URL=" + registry,
		"HOME=" + home,
		"XDG_CONFIG_HOME=" + home,
		"XDG_CACHE_HOME=" + home,
	}
}

// startRegistry serves two schemas, under the subjects and IDs 1 (Avro) and 2 (Protobuf). It fails for 3.
func startRegistry(t *testing.T) string {
	schemas := map[string]map[string]any{
		"1": {"id": 1, "schema": `{"type": "record", "name": "A", "fields": [{"name": "n", "type": ["null", "int", "long"]}, {"name": "x", "type": "double"},
			{"name": "at", "type": {"type": "long", "logicalType": "timestamp-micros"}},
			{"name": "price", "type": {"type": "bytes", "logicalType": "decimal", "precision": 6, "scale": 2}}]}`},
		"2": {
			"id":         2,
			"schemaType": "PROTOBUF",
			"schema": `syntax = "proto3"; import "google/protobuf/timestamp.proto"; import "google/protobuf/wrappers.proto";
			message P { int64 n = 1; double x = 2; google.protobuf.Timestamp at = 3; google.protobuf.Int64Value price = 4; map<string, P> more = 5;
			enum E { NO = 0; YES = 1; } repeated E e = 6; }`,
		},
	}
	mux := http.NewServeMux()
	serve := func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, "/schemas/") && !strings.HasSuffix(r.FormValue("subject"), "-value") {
			t.Errorf("%s has no subject, which selects the context of the ID", r.URL)
		}
		if r.PathValue("id") == "3" {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		if schemas[r.PathValue("id")] == nil {
			http.NotFound(w, r)
			return
		}
		json.NewEncoder(w).Encode(schemas[r.PathValue("id")])
	}
	mux.HandleFunc("/schemas/ids/{id}", serve)
	mux.HandleFunc("/subjects/{id}/versions/latest", serve)
	mux.HandleFunc("/schemas/types", func(w http.ResponseWriter, _ *http.Request) { w.Write([]byte("[]")) })
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	return server.URL
}

func TestTranscripts(t *testing.T) {
	t.Parallel()
	vars := append(environment(t, ottlatest.NewCluster(t).Bootstrap()[0], startRegistry(t)), "UNUSED="+unusedAddr(t))
	vars = append(vars, suite.CommandEnv()...)
	testscript.Run(t, testscript.Params{
		Dir: "testdata",
		Cmds: map[string]func(*testscript.TestScript, bool, []string){
			"until":    until,
			"scrape":   scrape,
			"register": register,
		},
		Setup: func(env *testscript.Env) error {
			env.Vars = append(
				append(env.Vars, vars...),
				"BROKER="+unusedAddr(t),
				"CONTROLLER="+unusedAddr(t),
				"METRICS="+unusedAddr(t),
			)
			return nil
		},
	})
}

// until implements `until PATTERN COMMAND…`, which repeats a command until its stdout matches.
func until(ts *testscript.TestScript, _ bool, args []string) {
	pattern := regexp.MustCompile("(?m)" + args[0])
	ts.Check(wait.Poll(context.Background(), wait.Limit, func() error {
		if err := ts.Exec(args[1], args[2:]...); err != nil {
			return err
		}
		if !pattern.MatchString(ts.ReadFile("stdout")) {
			return fmt.Errorf("the output does not match %s", args[0])
		}
		return nil
	}))
}

// scrape implements `scrape ADDRESS`, which prints the metrics there.
func scrape(ts *testscript.TestScript, _ bool, args []string) {
	resp, err := http.Get("http://" + args[0] + "/metrics") //nolint:noctx // the script has no context
	ts.Check(err)
	defer resp.Body.Close()
	_, err = io.Copy(ts.Stdout(), resp.Body)
	ts.Check(err)
}

// In a console block of a page, $ starts a command, > continues it, and the rest is its output.
func TestPagesAreTrue(t *testing.T) {
	t.Parallel()
	vars := environment(t, ottlatest.NewCluster(t).Bootstrap()[0], "http://"+unusedAddr(t))
	runner := exec.CommandContext(t.Context(), "ottla", "sql", "serve")
	runner.Env = append(os.Environ(), vars...)
	check(t, runner.Start())
	t.Cleanup(func() { _ = runner.Wait() }) // the context has killed it
	expect := func(want string, command ...string) {
		text := command[len(command)-1]
		waits := strings.Contains(text, "FROM spent") || strings.Contains(text, "SHOW QUERIES") // for the runner
		try := func() error {
			cmd := exec.CommandContext(t.Context(), command[0], command[1:]...)
			cmd.Env = runner.Env
			if got, err := cmd.CombinedOutput(); err != nil || string(got) != want {
				return fmt.Errorf("%s\n%v, printed\n%swant\n%s", text, err, got, want)
			}
			return nil
		}
		if waits {
			wait.For(t, "the runner", try)
		} else if err := try(); err != nil {
			t.Error(err)
		}
	}
	var pages string
	// The first page creates the topic that all use, and the last adds a record to it.
	for _, name := range []string{"sql.md", "sql-queries.md", "sql-tables.md", "sql-functions.md", "sql-views.md"} {
		more, err := os.ReadFile("../../../docs/users/" + name)
		check(t, err)
		pages += string(more)
	}
	commands := regexp.MustCompile("(?m)^\\$ (.*\n(?:> .*\n)*)((?:[^$`].*\n)*)").FindAllStringSubmatch(pages, -1)
	for _, m := range commands {
		expect(m[2], "sh", "-c", strings.ReplaceAll(m[1], "\n> ", "\n"))
	}
	if len(commands) == 0 || len(commands) != strings.Count(pages, "\n$ ") {
		t.Errorf("found only %d commands", len(commands))
	}
}
