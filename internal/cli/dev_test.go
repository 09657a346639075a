package cli_test

import (
	"bufio"
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/wait"
)

var devNode = regexp.MustCompile(`^node (\d)  process (\d+)  clients (\S+)`)

// A dev cluster starts three nodes, keeps serving clients while one is killed and restarted, and
// stops all nodes when the command exits.
func TestDevCluster(t *testing.T) {
	suite.Slow(t)
	t.Run("open", func(t *testing.T) {
		t.Parallel()
		tryDevCluster(t, "")
	})
	t.Run("secure", func(t *testing.T) {
		t.Parallel()
		tryDevCluster(t, " --command-config cluster/tls/admin.properties", "--secure")
	})
}

// tryDevCluster starts a dev cluster and exercises it. login holds the flags that client commands
// need to authenticate.
func tryDevCluster(t *testing.T, login string, args ...string) {
	r := newReader(t)
	cmd := exec.Command(
		filepath.Join(r.dir, "ottla"),
		append([]string{"dev", "cluster", "--port", "0", "--dir", "cluster"}, args...)...,
	)
	cmd.Dir = r.dir
	cmd.Stderr = &r.log
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { // does nothing after a clean exit
		if cmd.ProcessState == nil {
			_ = cmd.Process.Signal(syscall.SIGTERM)
			_ = cmd.Wait()
		}
	})
	lines := bufio.NewScanner(out)
	pids := map[string]int{}
	await := func(what string) {
		t.Helper()
		for lines.Scan() {
			if m := devNode.FindStringSubmatch(lines.Text()); m != nil {
				pids[m[1]], _ = strconv.Atoi(m[2])
				if m[1] == "1" {
					r.addrs[0] = m[3]
				}
			}
			if strings.HasPrefix(lines.Text(), what) {
				return
			}
		}
		t.Fatalf("the cluster ended before it said %q: %v\n%s", what, cmd.Wait(), r.log.String())
	}
	await("Stop with Ctrl-C.")
	if len(pids) != 3 {
		t.Fatalf("processes %v, want three", pids)
	}
	r.run(t, "./ottla topic create hello"+login)
	if login == "" { // run the read-only examples of cluster.md
		for _, line := range examples(typed(t, "cluster.md")) {
			if strings.HasPrefix(line, "ottla cluster ") && !strings.Contains(line, "--execute") {
				r.run(t, strings.ReplaceAll(line, "node-1:9092", r.addrs[0]))
			}
		}
	}
	r.run(t, "echo one | ./ottla produce hello"+login)
	if login != "" {
		r.mustFail(t, "./ottla topic list --timeout 3s")
	}
	if err := syscall.Kill(pids["2"], syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	await("node 2 exited (signal: killed)")
	r.run(t, "echo two | ./ottla produce hello"+login)
	if got := r.run(t, "./ottla consume hello --end"+login); got != "one\ntwo\n" {
		t.Errorf("without node 2 the topic has %q", got)
	}
	await("node 2  process")
	if login != "" {
		killDevCluster(t, cmd, pids)
		return
	}
	if err := cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	await("stopped")
	if err := cmd.Wait(); err != nil {
		t.Errorf("the command ended with %v\n%s", err, r.log.String())
	}
}

// killDevCluster kills the dev command and checks that its nodes exit too.
func killDevCluster(t *testing.T, cmd *exec.Cmd, pids map[string]int) {
	if runtime.GOOS != "linux" {
		t.Log("nodes survive the command here")
		return
	}
	_ = cmd.Process.Kill()
	_ = cmd.Wait() // the error only reports the kill
	for node, pid := range pids {
		wait.Until(t, "the exit of node "+node, func() bool {
			// A zombie process with only one thread left has exited, but has not been reaped yet.
			stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
			threads, _ := os.ReadDir(fmt.Sprintf("/proc/%d/task", pid))
			zombie := bytes.Contains(stat, []byte(") Z ")) && len(threads) <= 1
			return err != nil || zombie
		})
	}
}
