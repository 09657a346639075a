package compat_test

import (
	"bufio"
	"context"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/internal/test/process"
)

// TestKgo runs franz-go's own client tests, from the module cache, against the broker. They send
// hundreds of thousands of records through chains of groups in every protocol, including
// transactional ones, while members join and leave. OTTLA_COMPAT_KGO sets the number of records.
func TestKgo(t *testing.T) {
	setUp(t)
	records := os.Getenv("OTTLA_COMPAT_KGO")
	if records == "" {
		t.Skip("OTTLA_COMPAT_KGO=500000 or ./test kgo runs it, for minutes")
	}
	b := newBroker(t)
	dir := filepath.Join(strings.TrimSpace(output(t, "go", "list", "-m", "-f", "{{.Dir}}", "github.com/twmb/franz-go")),
		"pkg", "kgo")
	ctx, cancel := context.WithTimeout(context.Background(), 40*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, "go", "test", "-json", "-count=1", "-timeout=30m", ".")
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "KGO_SEEDS="+b.Addr, "KGO_TEST_RF=1", "KGO_TEST_RECORDS="+records,
		"KGO_LOG_LEVEL=none", "GOFLAGS=-mod=readonly", "GOWORK=off")
	process.DieWithParent(cmd)
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	ended := map[string][]string{} // top-level tests, by result
	said := map[string]string{}
	lines := bufio.NewScanner(out)
	lines.Buffer(nil, 1<<24)
	for lines.Scan() {
		var e struct{ Action, Test, Output string }
		if json.Unmarshal(lines.Bytes(), &e) != nil {
			said[""] += lines.Text() + "\n" // output of the go command before the tests start
			continue
		}
		name, part, _ := strings.Cut(e.Test, "/")
		switch {
		case e.Action == "output":
			said[name] += e.Output
		case name != "" && part == "" && e.Action != "run":
			ended[e.Action] = append(ended[e.Action], name)
		}
	}
	waited := cmd.Wait()
	slices.Sort(ended["skip"])
	t.Logf("%s records, %d tests pass, %d fail, %d are skipped: %s",
		records, len(ended["pass"]), len(ended["fail"]), len(ended["skip"]), strings.Join(ended["skip"], " "))
	for _, name := range ended["fail"] {
		t.Errorf("%s fails:\n%s", name, said[name][max(0, len(said[name])-8000):])
	}
	if waited != nil && !t.Failed() || len(ended["pass"]) < 100 {
		t.Errorf("%v: %s", waited, said[""])
	}
	b.stop(t)
}
