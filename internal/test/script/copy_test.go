package script_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// Go reuses a result only while the files that the test has read keep their paths and their modification times.
func TestAFreshCloneShowsTheTestsTheSameFiles(t *testing.T) {
	r := newScriptRepo(t)
	r.tool("gotestsum", `{ pwd; cat *.txt; git log -1 --format=%s "$COMMIT"; } >"$HOME/seen"; : >left.txt`)
	commit := strings.TrimSpace(r.mustRun("git rev-parse HEAD"))
	copied := filepath.Join(r.cache, "ottla-test", "copy")
	expect := func(command, dir, files string) {
		t.Helper()
		got := r.mustRun("export COMMIT=" + commit + "; { " + command + `; } >/dev/null && cat "$HOME/seen"`)
		if want := dir + "\n" + files + "test\n"; got != want {
			t.Fatalf("%s: the tests have seen %q, want %q", command, got, want)
		}
	}
	modified := func() int64 {
		info, err := os.Stat(filepath.Join(copied, "go.mod"))
		if err != nil {
			t.Fatal(err)
		}
		return info.ModTime().UnixNano()
	}

	expect("echo new >a.txt; ./test tests", copied, "new\n")
	first := modified()
	expect("echo old >a.txt; ./test tests", copied, "old\n")
	if status := r.mustRun("git status --porcelain"); status != "?? a.txt\n" {
		t.Errorf("the checkout has the status %q", status)
	}
	expect(`git clone -q . "$HOME/clone"; cd "$HOME/clone"; echo b >b.txt; ./test tests`, copied, "b\n")
	expect(`rm -rf "$HOME/clone"; ./test tests`, copied, "old\n")
	if modified() != first {
		t.Error("an unchanged file has a new modification time")
	}

	expect(`flock "$HOME/ottla-test/copy.lock" ./test tests`, r.dir, "old\n")
	expect("./test ./internal/a -update", r.dir, "old\n")
	expect("./test full tests", r.dir, "old\n")
}
