package testbed

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"ottla.dev/ottla/internal/test/suite"
)

const mainPackage = "./cmd/ottla"

// Ottla returns the path of the whole program of this tree. Its file is named ottla.
func Ottla(tb testing.TB) string {
	tb.Helper()
	return program(tb, "OTTLA_TEST_PROGRAM", "")
}

// CoreOttla is Ottla for the core build, which has no Connect, schema registry, SQL or streams. A test of
// the broker uses it, so that its result stays valid when one of those changes.
func CoreOttla(tb testing.TB) string {
	tb.Helper()
	return program(tb, "OTTLA_TEST_CORE_PROGRAM", "core")
}

// built holds, by build tag, the paths of the programs that this process has brought up to date.
var built sync.Map

// program returns the program that a variable names. ./test sets it to a path that changes with the
// program's code. Without the variable, program builds it into the cache.
func program(tb testing.TB, variable, tag string) string {
	tb.Helper()
	if exe := os.Getenv(variable); exe != "" {
		return exe
	}
	if exe, ok := built.Load(tag); ok {
		return exe.(string)
	}
	root := moduleRoot(tb)
	// Each checkout has one copy, which the go command links again only if it is out of date.
	key := sha256.Sum256([]byte(root + "\n" + tag + "\n" + os.Getenv("GOFLAGS")))
	dir := filepath.Join(cacheDir(tb), "checkouts", fmt.Sprintf("%x", key[:8]))
	defer lock(tb, dir).Close()
	exe := filepath.Join(dir, "ottla")
	readsSource(tb, root, tag)
	Build(tb, root, mainPackage, exe, "-tags="+tag)
	built.Store(tag, exe)
	return exe
}

// readsSource makes the program's source known to Go's test cache. The entry for a directory covers the
// size and modification time of each file in it.
func readsSource(tb testing.TB, root, tag string) {
	tb.Helper()
	list := exec.Command("go", "list", "-deps", "-tags="+tag, "-json=Dir,EmbedFiles", mainPackage)
	list.Dir = root
	list.Stderr = tb.Output()
	listed, err := list.Output()
	check(tb, err)
	for packages := json.NewDecoder(bytes.NewReader(listed)); packages.More(); {
		var p struct {
			Dir        string
			EmbedFiles []string
		}
		check(tb, packages.Decode(&p))
		if !strings.HasPrefix(p.Dir, root) {
			continue // go.mod has the versions of the other modules
		}
		dirs := []string{p.Dir}
		for _, name := range p.EmbedFiles {
			dirs = append(dirs, filepath.Dir(filepath.Join(p.Dir, name)))
		}
		for _, dir := range slices.Compact(dirs) {
			_, err := os.ReadDir(dir)
			check(tb, err)
		}
	}
	Reads(tb, filepath.Join(root, "go.mod"))
}

// Build builds a main package of the module in dir. It inherits GOFLAGS and sets no flag of the compiler,
// so that it finds the packages in the build cache that the tests were compiled with.
func Build(tb testing.TB, dir, pkg, exe string, flags ...string) {
	tb.Helper()
	args := slices.Concat([]string{"build", "-buildvcs=false", "-ldflags=-s -w", "-o", exe}, flags, []string{pkg})
	build := exec.Command("go", args...)
	build.Dir = dir
	Run(tb, build)
}

// OttlaAt returns the path of the program of a release, such as "0.2.0", or of a commit. It is built once
// for all tests and checkouts.
func OttlaAt(tb testing.TB, commit string) string {
	tb.Helper()
	hash := resolve(tb, commit)
	dir := Cached(tb, "ottla-"+hash[:12], func(dir string) {
		Build(tb, SourceAt(tb, hash), mainPackage, filepath.Join(dir, "ottla"))
	})
	return filepath.Join(dir, "ottla")
}

// SourceAt returns a temporary directory with the files of a release or a commit, or only with those below paths.
func SourceAt(tb testing.TB, commit string, paths ...string) string {
	tb.Helper()
	archive := filepath.Join(tb.TempDir(), "source.tar")
	Run(tb, git(tb, append([]string{"archive", "--output", archive, resolve(tb, commit)}, paths...)...))
	dir := tb.TempDir()
	Run(tb, exec.Command(Program(tb, "tar"), "-xf", archive, "-C", dir))
	return dir
}

// resolve returns the full hash of a release or a commit. It skips the test in a checkout that lacks the history.
func resolve(tb testing.TB, commit string) string {
	tb.Helper()
	release, isRelease := findRelease(commit)
	if isRelease {
		commit = release.Commit
	}
	hash, err := git(tb, "rev-parse", "--verify", "--quiet", commit+"^{commit}").Output()
	if err == nil {
		return strings.TrimSpace(string(hash))
	}
	// The test runs again when the remedy has removed this file.
	_, shallowErr := os.Stat(filepath.Join(moduleRoot(tb), ".git", "shallow"))
	if shallowErr == nil || isRelease {
		suite.Missing(tb, "commit "+commit, "git fetch --unshallow")
	}
	tb.Fatalf("%s is not a commit of this repository: %v", commit, err)
	return ""
}

func git(tb testing.TB, args ...string) *exec.Cmd {
	tb.Helper()
	cmd := exec.Command(Program(tb, "git"), args...)
	cmd.Dir = moduleRoot(tb)
	return cmd
}

// moduleRoot returns the directory of the go.mod that the test's package belongs to.
func moduleRoot(tb testing.TB) string {
	tb.Helper()
	dir, err := os.Getwd()
	check(tb, err)
	for ; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
			return dir
		}
	}
	tb.Fatal("the working directory is in no Go module")
	return ""
}

// Reads tells Go's test cache that a child process reads these files, and all files below these
// directories. It returns a short hash of their names and contents, for the name of a Cached directory.
func Reads(tb testing.TB, paths ...string) string {
	tb.Helper()
	hash := sha256.New()
	for _, path := range paths {
		check(tb, filepath.WalkDir(path, func(name string, entry fs.DirEntry, err error) error {
			if err == nil && entry.Name() == ".git" && entry.IsDir() {
				return filepath.SkipDir
			}
			if err != nil || !entry.Type().IsRegular() {
				return err
			}
			content, err := os.ReadFile(name)
			fmt.Fprintf(hash, "%s %d\n%s", entry.Name(), len(content), content)
			return err
		}))
	}
	return fmt.Sprintf("%x", hash.Sum(nil)[:8])
}
