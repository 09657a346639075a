package released_test

import (
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"ottla.dev/ottla/internal/test/testbed"
)

// secondRelease is the first released commit with the journal, change capture, streams and SQL.
const secondRelease = "eac672c"

// thirdRelease is the first released commit with tiered storage, backups and undelete.
const thirdRelease = "4cf7c33"

var regenerate = flag.Bool("regenerate", false, "rewrite test data with the program of a released commit")

// onlyToRegenerate skips a test that rewrites test data, unless -regenerate is set.
func onlyToRegenerate(t *testing.T) {
	t.Helper()
	if !*regenerate {
		t.Skip("rewrites testdata: runs only with -regenerate")
	}
}

// buildCommit builds the Ottla binary from a commit in the repository's history.
func buildCommit(t *testing.T, commit string) string {
	t.Helper()
	return buildProgram(t, checkOut(t, commit), "./cmd/ottla")
}

// checkOut returns a directory with the source of a commit in the repository's history.
func checkOut(t *testing.T, commit string) string {
	t.Helper()
	if _, err := output(root, "git", "rev-parse", "--verify", commit+"^{commit}"); err != nil {
		t.Skipf("needs commit %s in the git history; in a shallow clone, run git fetch --unshallow", commit)
	}
	dir := t.TempDir()
	_, err := output(root, "git", "archive", "--output", filepath.Join(dir, "source.tar"), commit)
	check(t, err)
	_, err = output(dir, "tar", "-xf", "source.tar")
	check(t, err)
	return dir
}

// buildProgram builds a main package of the module in dir, and returns the path of the binary.
func buildProgram(t *testing.T, dir, pkg string) string {
	t.Helper()
	exe := filepath.Join(t.TempDir(), filepath.Base(pkg))
	build := exec.Command("go", "build", "-buildvcs=false", "-trimpath", "-ldflags=-s -w", "-o", exe, pkg)
	build.Dir = dir
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	testbed.Run(t, build)
	return exe
}
