package ottla_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// basicTools are the only programs of the host that the script finds in these tests, so that the
// result does not depend on what else is installed.
const basicTools = "awk bash cat cksum cp cut date diff dirname env find getconf git grep head mkdir rm " +
	"sed sort tail tee timeout touch xargs"

// stubbedPrograms succeed and do nothing, unless a test replaces them.
const stubbedPrograms = "chromium gcc go ip java javac kcat krb5kdc mariadb-install-db micromamba mvn node npm " +
	"pg_ctlcluster renice"

// A scriptRepo is a Git repository with a copy of the ./test script, in which the programs that the
// script calls are replaced by stubs. It is used to test the script's own logic.
type scriptRepo struct {
	t          *testing.T
	dir, cache string
	bin        string
}

func newScriptRepo(t *testing.T) *scriptRepo {
	t.Helper()
	r := &scriptRepo{t: t, dir: t.TempDir(), cache: t.TempDir(), bin: t.TempDir()}
	r.linkBasicTools()
	r.write(filepath.Join(r.dir, "test"), read(t, "test"))
	r.write(filepath.Join(r.dir, "tools", "go.mod"), read(t, "tools/go.mod"))
	for _, name := range strings.Fields("go.sum package.json package-lock.json requirements.txt") {
		r.write(filepath.Join(r.dir, "tools", name), "")
	}
	for _, name := range strings.Fields(stubbedPrograms) {
		r.standIn(r.bin, name, "")
	}
	r.standIn(r.bin, "python3", `[ "$2" != venv ] || { mkdir -p "$4/bin" && cp "$0" "$4/bin/python"; }`)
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

func TestScriptRecordsOnlyACompletePassOnACleanTree(t *testing.T) {
	r := newScriptRepo(t)
	for _, command := range []string{
		"./test quick", "./test lint", "OTTLA_SEED=7 ./test", "GOFLAGS=-run=Nothing ./test",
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
	if out, ok := r.run("./test"); ok || r.passed() != "" || !strings.Contains(out, "failed: layers numbers unit ") {
		t.Errorf("with failing tests: success %v, recorded %q\n%s", ok, r.passed(), out)
	}
}

func TestScriptListsSkippedTestsWithTheirReasons(t *testing.T) {
	r := newScriptRepo(t)
	r.tool(
		"gotestsum",
		`printf '=== Skipped\n=== SKIP: internal/a TestA (0.00s)\n    a_test.go:1: a log line\n`+
			`    a_test.go:2: needs root\n\nDONE 2 tests\n'`,
	)
	out := r.mustRun("./test unit")
	if !strings.Contains(out, "Skipped, by reason\n  needs root\n      internal/a TestA\n") {
		t.Error(out)
	}
}

func TestScriptWithoutRootSkipsWhatItCannotInstall(t *testing.T) {
	r := newScriptRepo(t)
	r.standIn(r.bin, "id", "echo 1000")
	r.standIn(r.bin, "python3", "exit 1")
	r.tool("gotestsum", `echo "missing: $OTTLA_COMPAT_MISSING"`)
	out := r.mustRun("./test")
	if !strings.Contains(out, "install them from here: python3 python3-venv") ||
		!strings.Contains(out, "missing: python3") || r.passed() != "" {
		t.Errorf("recorded %q\n%s", r.passed(), out)
	}
	r.standIn(r.bin, "id", "echo 0")
	if out, ok := r.run("./test packages"); ok {
		t.Errorf("as root, a failed installation passed:\n%s", out)
	}
}

func TestScriptFailsIfTheJavaScriptHasFindings(t *testing.T) {
	r := newScriptRepo(t)
	for _, tool := range []string{"tsc", "eslint.js"} {
		r.standIn(r.bin, "node", `case $1 in */`+tool+`) exit 1 ;; esac`)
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

func TestScriptFailsIfAScenarioDoesNotRun(t *testing.T) {
	r := newScriptRepo(t)
	for _, event := range []string{`{"Action":"skip"}`, `{"Output":"testing: warning: no tests to run"}`} {
		r.tool("gotestsum", `while [ "$1" != --jsonfile ]; do shift; done; echo '`+event+`' >"$2"`)
		out, ok := r.run("./test postgres mysql browser")
		if ok || !strings.Contains(out, "failed: postgres mysql browser\n") {
			t.Errorf("go test reports %s: success %v\n%s", event, ok, out)
		}
	}
}

func TestScriptDoesNotListAScenarioAsSkipped(t *testing.T) {
	r := newScriptRepo(t)
	r.tool("gotestsum", `case $* in *-short=false*) exit ;; esac
		echo === Skipped
		printf '=== SKIP: connect/mysql %s (0.00s)\n' TestSnapshotAndBinlog TestOperation
		echo DONE 2`)
	if out := r.mustRun("./test unit"); !strings.Contains(out, "TestSnapshotAndBinlog") {
		t.Errorf("without its step, the scenario is not listed:\n%s", out)
	}
	out := r.mustRun("./test unit mysql")
	if strings.Contains(out, "TestSnapshotAndBinlog") || !strings.Contains(out, "connect/mysql TestOperation") {
		t.Errorf("only TestOperation should be listed:\n%s", out)
	}
}

func TestScriptInstallsTheServersOrRecordsNoPass(t *testing.T) {
	r := newScriptRepo(t)
	r.mustRun("rm " + filepath.Join(r.bin, "micromamba"))
	out := r.mustRun("./test")
	if !strings.Contains(out, "-- mysql skipped") || r.passed() != "" {
		t.Errorf("without micromamba: recorded %q\n%s", r.passed(), out)
	}
	r.mustRun("cd " + r.bin + " && rm pg_ctlcluster chromium")
	out, _ = r.run("./test postgres browser")
	for _, want := range []string{"installing postgresql", "installing chromium", "failed: postgres browser\n"} {
		if !strings.Contains(out, want) {
			t.Errorf("as root with a failing apt-get, the output lacks %q:\n%s", want, out)
		}
	}
}

func TestScriptRunsEachPackageOnceInFull(t *testing.T) {
	r := newScriptRepo(t)
	r.standIn(r.bin, "go", `case "$1 $2" in
		"list -f") echo plain; echo database ottla.dev/ottla/internal/test/testbed ;;
		"list ./...") echo plain; echo database ;;
		esac`)
	r.tool("gotestsum", `echo "$*"`)
	for _, command := range []string{"./test full unit", "./test full unit connectors"} {
		out := r.mustRun(command)
		if strings.Count(out, " plain") != 1 || strings.Count(out, " database\n") != 1 {
			t.Errorf("%s does not test each package once:\n%s", command, out)
		}
	}
}
