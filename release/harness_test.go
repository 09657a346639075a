//go:build linux

package main

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"ottla.dev/ottla/internal/test/process"
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/testbed"
)

// pollTimeout bounds the requests of a client. It is long because the machine may be heavily loaded.
const pollTimeout = 3 * time.Minute

var scratch string // temporary directory for files shared between tests

func TestMain(m *testing.M) {
	var err error
	if scratch, err = os.MkdirTemp("", "ottla-release-test"); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	defer os.RemoveAll(scratch)
	syscall.Umask(0o022) // nodes run as other users and must be able to read the files that tests write
	m.Run()
}

func releaseTest(t *testing.T) {
	t.Helper()
	if os.Getenv("OTTLA_RELEASE") != "1" {
		t.Skip("builds a release: runs in ./test release (OTTLA_RELEASE=1)")
	}
	suite.System(t)
	testbed.Reads(t, "..") // the child processes build, pack and render the whole tree
}

func slowReleaseTest(t *testing.T) {
	t.Helper()
	releaseTest(t)
	suite.Slow(t)
}

// hostRelease builds a release of the working tree for this machine's platform, once per test run,
// and returns the output directory.
var hostRelease = sync.OnceValues(func() (string, error) {
	dist := filepath.Join(scratch, "dist")
	return dist, release(".", dist, []platform{hostPlatform()}, io.Discard)
})

// releaseFile returns the single file that matches pattern in the release built for this machine.
func releaseFile(t *testing.T, pattern string) string {
	t.Helper()
	dist, err := hostRelease()
	check(t, err)
	return one(t, dist, pattern)
}

func one(t *testing.T, dir, pattern string) string {
	t.Helper()
	names, err := filepath.Glob(filepath.Join(dir, pattern))
	if err != nil || len(names) != 1 {
		t.Fatalf("%s matches %v in %s (%v), want one file", pattern, names, dir, err)
	}
	return names[0]
}

// unpack extracts an archive with the system's tar and returns the path of its top-level directory.
func unpack(t *testing.T, archive string) string {
	t.Helper()
	dir := t.TempDir()
	mustRun(t, dir, nil, "tar", "-xzf", archive)
	return one(t, dir, "*")
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func mustRun(t *testing.T, dir string, env []string, name string, args ...string) string {
	t.Helper()
	out, err := run(dir, env, name, args...)
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return out
}

func readFile(t *testing.T, elem ...string) string {
	t.Helper()
	b, err := os.ReadFile(filepath.Join(elem...))
	check(t, err)
	return string(b)
}

func contains(t *testing.T, what, text string, wants ...string) {
	t.Helper()
	for _, want := range wants {
		if !strings.Contains(text, want) {
			t.Errorf("%s does not contain %q:\n%.2000s", what, want, text)
		}
	}
}

// need skips the test unless all the programs are installed.
func need(t *testing.T, programs ...string) {
	t.Helper()
	for _, name := range programs {
		testbed.Program(t, name)
	}
}

// tool returns the path of a program. If the program is not in PATH, tool installs its conda-forge
// package with micromamba into the cache directory of ./test.
func tool(t *testing.T, name, pkg string) string {
	t.Helper()
	if path, err := exec.LookPath(name); err == nil {
		return path
	}
	return filepath.Join(testbed.Conda(t, pkg), "bin", name)
}

// stopCleanly sends SIGTERM, as systemd and container engines do, and requires the process to exit with
// code 0 within the grace period.
func stopCleanly(t *testing.T, p *process.Process, grace time.Duration) {
	t.Helper()
	if !p.Running() {
		t.Fatalf("the node has already exited: %v", p.Wait())
	}
	check(t, p.Stop(grace))
	check(t, p.Wait())
}

// codeBlocks returns the fenced code blocks under one heading of a Markdown page that have the
// given language tag ("" for untagged blocks).
func codeBlocks(t *testing.T, page, heading, language string) (blocks []string) {
	t.Helper()
	_, text, ok := strings.Cut(readFile(t, "..", page), "\n## "+heading+"\n")
	if !ok {
		t.Fatalf("%s has no section %q", page, heading)
	}
	text, _, _ = strings.Cut(text, "\n## ")
	for i, block := range strings.Split(text, "```") {
		if code, ok := strings.CutPrefix(block, language+"\n"); ok && i%2 == 1 {
			blocks = append(blocks, code)
		}
	}
	return blocks
}

// runQuickStart runs the README's quick start commands in an empty directory, in shells with the
// given PATH: start a node, create a topic, produce and consume. Only the ports differ from the
// README.
func runQuickStart(t *testing.T, path string, serveArgs ...string) {
	t.Helper()
	var addrs [3]string
	for i := range addrs {
		addrs[i] = testbed.FreeAddr(t)
	}
	dir := t.TempDir()
	env := []string{"PATH=" + path, "HOME=" + dir, "XDG_CONFIG_HOME=" + dir, "OTTLA_BOOTSTRAP_SERVER=" + addrs[0]}
	serveArgs = append(serveArgs, "--set", "log.dirs=data", "--set", "ottla.http.listener="+addrs[2],
		"--set", fmt.Sprintf("listeners=PLAINTEXT://%s,CONTROLLER://%s", addrs[0], addrs[1]))
	serveArgs = append(serveArgs, "--set", "ottla.services.enable=false") // they have fixed ports
	cmd := exec.Command("/bin/sh", "-c", "exec ottla serve "+strings.Join(serveArgs, " "))
	cmd.Dir = dir
	cmd.Env = env
	node := testbed.Start(t, cmd)
	node.Await(t, "readiness", func() error { return httpGet(nil, "http://"+addrs[2]+"/readyz") })
	checkReadmeCommands(t, func(script string) string { return mustRun(t, dir, env, "/bin/sh", "-ec", script) })
	stopCleanly(t, node, time.Minute)
}

// checkReadmeCommands passes the README's commands that write and read a record to shell, which returns their output.
func checkReadmeCommands(t *testing.T, shell func(script string) string) {
	t.Helper()
	out := shell(strings.Join(codeBlocks(t, "README.md", "Write and read", ""), ""))
	if !strings.HasSuffix(strings.TrimSpace(out), "\nHello, Kafka") {
		t.Errorf("the record was not consumed:\n%s", out)
	}
}
