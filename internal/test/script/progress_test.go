package script_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// replaceSleep replaces sleep by a script, in which $sleep is the real program.
func (r *scriptRepo) replaceSleep(script string) {
	r.t.Helper()
	program, err := os.Readlink(filepath.Join(r.bin, "sleep"))
	if err != nil {
		r.t.Fatal(err)
	}
	r.standIn(r.bin, "sleep", "sleep="+program+"\n"+script)
}

// untilPrinted is the part of a stub that stays silent until ./test has printed the text, or for at most a minute.
func untilPrinted(text string) string {
	return `timeout 60 bash -c 'until grep -qF "` + text + `" "$HOME/output"; do sleep 1; done'`
}

func TestASilentStepPrintsWhatIsLeft(t *testing.T) {
	const compiling = "compiling b, 1 of 3 packages left; then tests"
	const running = "2 of 3 packages left, 1 tests done, running ./b"
	r := newScriptRepo(t)
	r.hasPackages("a", "b", "c")
	r.replaceSleep("exec $sleep 0.05")
	r.standIn(r.bin, "go", `case "$1 $2" in
		"list -test") printf 'a\nb\nb.test\nc\n' ;;
		"list -v") printf 'a\nb\n' >&2; `+untilPrinted(compiling)+` ;;
		esac
		`+stubbedGo)
	r.tool("gotestsum", `cat >"$6" <<END
{"Action":"run","Package":"ottla.dev/ottla/a","Test":"TestA"}
{"Action":"run","Package":"ottla.dev/ottla/b","Test":"TestB"}
{"Action":"pass","Package":"ottla.dev/ottla/a","Test":"TestA","Elapsed":0}
{"Action":"pass","Package":"ottla.dev/ottla/a","Elapsed":0}
END
`+untilPrinted(running))
	out, _ := r.run(`./test quick >"$HOME/output"; cat "$HOME/output"`)
	if !strings.Contains(out, compiling) || !strings.Contains(out, running) {
		t.Errorf("want %q and %q in:\n%s", compiling, running, out)
	}
}

func TestTheBuildStepPrintsTheCompilersErrors(t *testing.T) {
	r := newScriptRepo(t)
	r.standIn(r.bin, "go", `case "$1 $2" in
		"list -test") echo a ;;
		"list -v") printf 'a\n# a\na/a.go:1:1: undefined: b\n' >&2; exit 1 ;;
		esac
		`+stubbedGo)
	if out, ok := r.run("./test build"); ok || !strings.Contains(out, "\n# a\na/a.go:1:1: undefined: b\n") {
		t.Errorf("success %v:\n%s", ok, out)
	}
}
