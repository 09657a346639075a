package services_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/ottlatest"
)

func TestBothRuntimes(t *testing.T) {
	testbed.Require(t)
	bootstrap := ottlatest.NewCluster(t, ottlatest.Property("group.min.session.timeout.ms", "100")).Bootstrap()[0]
	props := testbed.WorkerProperties(bootstrap, "java")
	props["plugin.path"] = testbed.HomeMadePlugins(t)
	proxy := testbed.Intercept(t, testbed.StartJavaConnect(t, props, testbed.ConnectFile).URL)

	t.Run("commands", func(t *testing.T) {
		p := params("testdata/runtimes")
		setup := p.Setup
		p.Setup = func(env *testscript.Env) error {
			err := setup(env)
			env.Setenv("OTTLA_BOOTSTRAP_SERVER", bootstrap)
			env.Setenv("JAVA", proxy.URL)
			return err
		}
		p.Cmds["outage"] = func(_ *testscript.TestScript, _ bool, args []string) {
			proxy.Set(map[string]testbed.Interception{"on": testbed.Disconnect}[args[0]])
		}
		testscript.Run(t, p)
	})
	t.Run("kill during a move", func(t *testing.T) { killDuringMove(t, bootstrap, proxy) })
}

// killDuringMove kills the worker when the Java cluster has carried out a request of the move, before and
// after its commit, and then repeats the command.
func killDuringMove(t *testing.T, bootstrap string, proxy *testbed.Interceptor) {
	proxy.Set(nil)
	dir := t.TempDir()
	props := testbed.WorkerProperties(bootstrap, "killed")
	props["session.timeout.ms"] = "3000"
	props["ottla.connect.allowed.paths"] = dir
	props["ottla.connect.java.url"] = proxy.URL
	props["ottla.connect.java.timeout.ms"] = "60000"
	w := testbed.StartWorker(t, "ottla", props)

	file := filepath.Join(dir, "lines")
	var lines []string
	copyLine := func(line string) {
		t.Helper()
		lines = append(lines, line)
		f, _ := os.OpenFile(file, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
		fmt.Fprintln(f, line)
		f.Close()
		var got []string
		for _, record := range testbed.Consume(t, bootstrap, "lines", len(lines)) {
			got = append(got, string(record.Value))
		}
		if !slices.Equal(got, lines) {
			t.Fatalf("the topic has %q, want %q", got, lines)
		}
	}
	const converter = "org.apache.kafka.connect.storage.StringConverter"
	os.WriteFile(file, nil, 0o600)
	w.Put("lines", map[string]string{
		"connector.class": "FileStreamSource", "file": file, "topic": "lines",
		"key.converter": converter, "value.converter": converter,
	})
	copyLine("first")

	for _, step := range []struct{ to, method string }{{"java", "PATCH"}, {"ottla", "DELETE"}} {
		move := func() (string, error) {
			cmd := exec.Command("ottla", "connect", "move", "lines", "--to", step.to, "--url", w.URL)
			out, err := cmd.CombinedOutput()
			return string(out), err
		}
		process := w.Process
		proxy.Set(func(rw http.ResponseWriter, r *http.Request, pass http.Handler) {
			if r.Method != step.method {
				pass.ServeHTTP(rw, r)
				return
			}
			pass.ServeHTTP(httptest.NewRecorder(), r)
			process.Kill()
		})
		if out, err := move(); err == nil {
			t.Fatalf("the move was not interrupted: %s", out)
		}

		proxy.Set(nil)
		w.Start()
		status := testbed.Run(t, exec.Command("ottla", "connect", "status", "lines", "--url", w.URL))
		if strings.Contains(status, "RUNNING") || !strings.Contains(status, "is incomplete") {
			t.Fatalf("after the restart: %s", status)
		}
		if out, err := move(); err != nil {
			t.Fatal(out)
		}
		copyLine(step.to)
	}
}
