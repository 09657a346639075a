// These tests check the logic of ./test and .ci/run. Stubs take the place of Go and of the other programs
// that those scripts call.
package script_test

import (
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/test/suite"
)

const root = "../../.."

// basicTools are the only programs of the host that the script finds in these tests, so that the
// result does not depend on what else is installed.
const basicTools = "awk bash cat cksum cp cut date diff dirname echo env find flock getconf git grep head ls mkdir " +
	"mktemp mv rm sed sleep sort tail tee timeout touch uniq xargs"

// stubbedPrograms succeed and do nothing, unless a test replaces them.
const stubbedPrograms = "chromium gcc ip kcat krb5kdc mariadb-install-db mariadb-dump micromamba npm " +
	"pg_ctlcluster pgbouncer podman runc netavark aardvark-dns catatonit iptables dnsmasq haproxy"

// stubbedGo builds an empty program, whose build ID ends with $CODE.
const stubbedGo = `case "$1 $2" in
	"build "*) while [ "$1" != -o ]; do shift; done; : >"$2" ;;
	"list ./"*) cat "$HOME/packages" ;;
	"list -e") if [ "$3" = -find ]; then cat "$HOME/packages"; else cat "$HOME/imports"; fi ;;
	"tool buildid") echo "inputs/${CODE:-code}" ;;
	esac`

// A scriptRepo is a Git repository with a copy of the ./test script, in which the programs that the
// script calls are replaced by stubs. It is used to test the script's own logic.
type scriptRepo struct {
	t          *testing.T
	dir, cache string
	bin        string
}

func newScriptRepo(t *testing.T) *scriptRepo {
	t.Helper()
	suite.System(t) // bash and Git
	r := &scriptRepo{t: t, dir: t.TempDir(), cache: t.TempDir(), bin: t.TempDir()}
	r.linkBasicTools()
	parts, _ := fs.Glob(os.DirFS(root), "tools/test/*.sh")
	for _, name := range append(parts, "test", ".ci/run", ".python-version", "tools/go.mod", "bench/latency/go.mod") {
		text, err := os.ReadFile(filepath.Join(root, name))
		if err != nil {
			t.Fatal(err)
		}
		// The script adds that directory to PATH, which would bring the host's programs back.
		r.write(filepath.Join(r.dir, name), strings.ReplaceAll(string(text), ":/usr/sbin", ""))
	}
	for _, name := range strings.Fields(
		"../go.mod ../ottla.go go.sum package.json package-lock.json requirements.txt",
	) {
		r.write(filepath.Join(r.dir, "tools", name), "")
	}
	for _, name := range strings.Fields(stubbedPrograms) {
		r.standIn(r.bin, name, "")
	}
	r.standIn(r.bin, "python3", `[ "$2" != venv ] || { mkdir -p "$4/bin" && cp "$0" "$4/bin/python"; }`)
	r.standIn(r.bin, "javac", "echo javac 25.0.3")
	r.standIn(r.bin, "mvn", "echo Apache Maven 3.10.3")
	r.standIn(r.bin, "node", `[ "$1" != --version ] || echo v26.15.1`)
	r.standIn(r.bin, "go", stubbedGo)
	r.hasPackages(".")
	r.write(filepath.Join(r.cache, "imports"), "package ottla.dev/ottla fmt\n")
	r.standIn(r.bin, "id", "echo 0")
	r.standIn(r.bin, "apt-get", "exit 1") // stub out apt-get, so that the test never installs anything
	for _, name := range strings.Fields("gofumpt golangci-lint gotestsum govulncheck") {
		r.tool(name, "")
	}
	r.mustRun("git init -q && git add -A && git -c user.name=test -c user.email=test@example.com commit -q -m test")
	return r
}

func (r *scriptRepo) linkBasicTools() {
	r.t.Helper()
	for _, name := range strings.Fields(basicTools) {
		path, err := exec.LookPath(name)
		if err != nil {
			r.t.Skipf("%s is not installed", name)
		}
		if err := os.Symlink(path, filepath.Join(r.bin, name)); err != nil {
			r.t.Fatal(err)
		}
	}
}

func (r *scriptRepo) write(path, text string) {
	r.t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		r.t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o755); err != nil {
		r.t.Fatal(err)
	}
}

func (r *scriptRepo) standIn(dir, name, script string) {
	// A link to a basic tool must go first, or the stub would overwrite the host's program.
	os.Remove(filepath.Join(dir, name))
	r.write(filepath.Join(dir, name), "#!/bin/sh\n"+script+"\n")
}

func (r *scriptRepo) tool(name, script string) {
	r.standIn(filepath.Join(r.cache, "ottla-test", "bin"), name, script)
}

func (r *scriptRepo) run(command string) (output string, ok bool) {
	cmd := exec.Command("bash", "-c", command)
	cmd.Dir = r.dir
	cmd.Env = []string{"PATH=" + r.bin, "XDG_CACHE_HOME=" + r.cache, "HOME=" + r.cache, "GIT_CONFIG_NOSYSTEM=1"}
	out, err := cmd.CombinedOutput()
	if strings.Contains(string(out), "command not found") {
		r.t.Fatalf("the script needs a program that is neither a stub nor in basicTools:\n%s", out)
	}
	return string(out), err == nil
}

func (r *scriptRepo) mustRun(command string) string {
	r.t.Helper()
	out, ok := r.run(command)
	if !ok {
		r.t.Fatalf("%s failed:\n%s", command, out)
	}
	return out
}

func (r *scriptRepo) passed() string {
	text, _ := os.ReadFile(filepath.Join(r.cache, "ottla-test", "passed"))
	return string(text)
}

// skips makes every run of tests report one skipped test.
func (r *scriptRepo) skips(test, reason string) {
	r.tool("gotestsum", `printf '=== Skipped\n=== SKIP: internal/a `+test+` (0.00s)\n    a_test.go:1: a log line\n`+
		`    a_test.go:2: `+reason+`\n\nDONE 2 tests\n'`)
}

// expectIncomplete checks that ./test succeeds, but names a remedy and records no pass, and that CI fails.
func (r *scriptRepo) expectIncomplete(remedy string) (output string) {
	r.t.Helper()
	out := r.mustRun("./test")
	_, end, _ := strings.Cut(out, "\nSummary:")
	isIncomplete := strings.Contains(end, "\nincomplete: ") && !strings.Contains(out, "all good")
	if !isIncomplete || !strings.Contains(end, remedy) || r.passed() != "" {
		r.t.Errorf("want an incomplete run that names %q; recorded %q\n%s", remedy, r.passed(), out)
	}
	if out, ok := r.run(".ci/run"); ok {
		r.t.Errorf("CI passes with an incomplete run:\n%s", out)
	}
	return out
}

func TestScriptRecordsOnlyACompletePassOnACleanTree(t *testing.T) {
	r := newScriptRepo(t)
	for _, command := range []string{
		"./test quick", "./test lint", "./test ./internal/a", "OTTLA_SEED=7 ./test", "GOFLAGS=-run=Nothing ./test",
		"touch new && ./test && rm new",
	} {
		r.mustRun(command)
		if r.passed() != "" {
			t.Fatalf("%s recorded a pass", command)
		}
	}
	r.mustRun("./test")
	if r.passed() != r.mustRun("git rev-parse HEAD") {
		t.Fatalf("after a complete pass, the file has %q", r.passed())
	}
	r.tool("gotestsum", "exit 1")
	if out, ok := r.run("./test"); ok || r.passed() != "" || !strings.HasSuffix(out, "failed: numbers tests\n") {
		t.Errorf("with failing tests: success %v, recorded %q\n%s", ok, r.passed(), out)
	}
}

func TestCIFailsIfAnyCheckFails(t *testing.T) {
	newScriptRepo(t).mustRun(".ci/run")
	for _, c := range []struct{ what, tool, script string }{
		{"a test", "gotestsum", `case $* in *-race*) ;; *) exit 1 ;; esac`},
		{"the race detector", "gotestsum", `case $* in *-race*) exit 1 ;; esac`},
		{"the linter", "golangci-lint", "exit 1"},
		{"the formatter", "gofumpt", "echo a.go"},
	} {
		r := newScriptRepo(t)
		r.tool(c.tool, c.script)
		if out, ok := r.run(".ci/run"); ok {
			t.Errorf("CI passes although %s fails:\n%s", c.what, out)
		}
	}
}

func TestScriptCountsSkippedTestsByReason(t *testing.T) {
	r := newScriptRepo(t)
	r.skips("TestA", "slow")
	if out := r.mustRun("./test"); !strings.Contains(out, " 1 slow\n") || !strings.HasSuffix(out, "all good\n") {
		t.Error(out)
	}
}

func TestScriptIsIncompleteIfATestLacksAProgram(t *testing.T) {
	r := newScriptRepo(t)
	r.skips("TestA", "missing helm: install helm")
	r.expectIncomplete("missing helm: install helm")
}

func TestScriptIsIncompleteIfARuntimeIsTooOld(t *testing.T) {
	r := newScriptRepo(t)
	r.standIn(r.bin, "mvn", "echo Apache Maven 3.9.16")
	r.expectIncomplete("missing Maven 3.10")
}

func TestScriptIsIncompleteIfASmokeTestDoesNotRun(t *testing.T) {
	r := newScriptRepo(t)
	r.skips("TestSmokeA", "slow")
	r.expectIncomplete("internal/a TestSmokeA: slow")
	if out := r.mustRun("./test quick"); !strings.HasSuffix(out, "all good\n") {
		t.Errorf("./test quick runs no smoke tests:\n%s", out)
	}
}

func TestScriptIsIncompleteIfItCannotInstall(t *testing.T) {
	const remedy = "sudo apt-get install --no-install-recommends kcat\n"
	r := newScriptRepo(t)
	r.mustRun("rm " + filepath.Join(r.bin, "kcat"))
	r.standIn(r.bin, "apt-get", "echo apt-get ran; exit 1")
	out := r.expectIncomplete(remedy)
	if announced := strings.Index(out, "will be installed"); announced < 0 ||
		announced > strings.Index(out, "apt-get ran") {
		t.Errorf("the installation is not announced first:\n%s", out)
	}
	if out := r.mustRun("./test quick"); strings.Contains(out, "apt-get") {
		t.Errorf("./test quick installs packages:\n%s", out)
	}

	r.standIn(r.bin, "id", "echo 1000")
	if out := r.expectIncomplete(remedy); strings.Contains(out, "apt-get ran") {
		t.Errorf("apt-get ran without root:\n%s", out)
	}

	r = newScriptRepo(t)
	r.mustRun("rm " + filepath.Join(r.bin, "micromamba"))
	r.expectIncomplete("missing micromamba")
}

func TestScriptUpgradesPostgresIfItCan(t *testing.T) {
	r := newScriptRepo(t)
	r.standIn(r.bin, "apt-get", `echo "$*" >>"$HOME/apt"; exit 1`) // the machine is offline
	if out := r.mustRun("./test"); !strings.HasSuffix(out, "all good\n") {
		t.Errorf("a failed upgrade affects the run:\n%s", out)
	}
	r.mustRun("rm " + filepath.Join(r.bin, "kcat") + " && ./test")
	calls := r.mustRun(`cat "$HOME/apt"`)
	if strings.Count(calls, " update\n") != 2 || strings.Count(calls, "--only-upgrade") != 2 {
		t.Errorf("want one update and one upgrade in each of two runs, got:\n%s", calls)
	}
}

// Go reuses a result only while the variables that the test has read keep their values.
func TestScriptChangesTheKeysOfCachedResults(t *testing.T) {
	r := newScriptRepo(t)
	r.tool("gotestsum", `echo "$OTTLA_TEST_PROGRAM $OTTLA_TEST_CORE_PROGRAM $OTTLA_TEST_SYSTEMS $*" >"$HOME/key"`)
	key := func(command string) string { return r.mustRun(command + ` >/dev/null && cat "$HOME/key"`) }
	first := key("./test")
	if again := key("./test"); again != first || strings.Contains(first, "-count") {
		t.Errorf("no result would be reused:\n%s%s", first, again)
	}
	if key("CODE=changed ./test") == first {
		t.Error("results would be reused after a change of the program")
	}
	r.standIn(r.bin, "kcat", "# a new version")
	if key("./test") == first {
		t.Error("results would be reused after an upgrade of a client")
	}
	if full := key("./test full tests"); !strings.Contains(full, "-count=1") {
		t.Errorf("./test full reuses results: %s", full)
	}
}

func TestScriptFailsIfTheJavaScriptHasFindings(t *testing.T) {
	r := newScriptRepo(t)
	for _, tool := range []string{"tsc", "eslint.js"} {
		r.standIn(r.bin, "node", `case $1 in --version) echo v26.15.1 ;; */`+tool+`) exit 1 ;; esac`)
		if out, ok := r.run("./test lint"); ok {
			t.Errorf("lint passed although %s failed:\n%s", tool, out)
		}
	}
}

func TestScriptFailsIfThePythonHasFindings(t *testing.T) {
	for _, tool := range []string{"ruff", "mypy"} {
		r := newScriptRepo(t)
		r.mustRun("./test lint")
		interpreter := strings.TrimSpace(r.mustRun("echo $HOME/ottla-test/python-tools-*/bin"))
		r.standIn(interpreter, "python", `[ "$2" != `+tool+` ]`)
		if out, ok := r.run("./test lint"); ok {
			t.Errorf("lint passed although %s failed:\n%s", tool, out)
		}
	}
}

func TestScriptFailsOnVulnerabilities(t *testing.T) {
	r := newScriptRepo(t)
	for script, want := range map[string]string{
		"exit 0":                     "-- vuln ok",
		"echo Vulnerability; exit 3": "-- vuln FAILED",
		`echo 'Get "https://proxy": 500'; exit 1`:                  "-- vuln FAILED",
		`echo 'Get "https://vuln.go.dev/index": no route'; exit 1`: "-- vuln skipped",
	} {
		r.tool("govulncheck", script)
		if out, ok := r.run("./test vuln"); !strings.Contains(out, want) || ok == strings.Contains(want, "FAILED") {
			t.Errorf("govulncheck does %q: success %v, want %q in:\n%s", script, ok, want, out)
		}
	}
}
