package testbed

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// Cached returns a directory in the cache of ./test. If it is not complete yet, fill creates it
// while other processes wait.
func Cached(tb testing.TB, name string, fill func(dir string)) string {
	tb.Helper()
	cache, err := os.UserCacheDir()
	check(tb, err)
	return cachedIn(tb, cache, name, fill)
}

func cachedIn(tb testing.TB, cache, name string, fill func(dir string)) string {
	tb.Helper()
	dir := filepath.Join(cache, "ottla-test", name)
	check(tb, os.MkdirAll(filepath.Dir(dir), 0o755))
	lock, err := os.Create(dir + ".lock")
	check(tb, err)
	defer lock.Close()
	check(tb, syscall.Flock(int(lock.Fd()), syscall.LOCK_EX))
	if _, err := os.Stat(dir + ".complete"); err != nil {
		tb.Logf("installing %s", name)
		check(tb, os.RemoveAll(dir))
		fill(dir)
		check(tb, os.WriteFile(dir+".complete", nil, 0o644))
	}
	return dir
}

// Program returns the path of a program in PATH, or skips the test.
func Program(tb testing.TB, name string) string {
	tb.Helper()
	path, err := exec.LookPath(name)
	if err != nil {
		tb.Skipf("%s is not installed", name)
	}
	return path
}

// Conda returns the prefix of a conda-forge package such as "mysql-server=9", which it installs
// with micromamba.
func Conda(tb testing.TB, pkg string) string {
	tb.Helper()
	cache, err := os.UserCacheDir()
	check(tb, err)
	return condaIn(tb, cache, pkg)
}

func condaIn(tb testing.TB, cache, pkg string) string {
	tb.Helper()
	return cachedIn(tb, cache, filepath.Join("conda", strings.ReplaceAll(pkg, "=", "-")), func(dir string) {
		Run(
			tb,
			exec.Command(
				Program(tb, "micromamba"), "create", "--yes", "--quiet", "--prefix", dir,
				"--override-channels", "--channel", "conda-forge", pkg,
			),
		)
	})
}

// Jars returns a directory with a Maven artifact, given as group:artifact:version, and its runtime
// dependencies. Those of the groups in without are left out.
func Jars(tb testing.TB, artifact string, without ...string) string {
	tb.Helper()
	coordinates := strings.Split(artifact, ":")
	return JarSet(tb, coordinates[1]+"-"+coordinates[2], []string{artifact}, without...)
}

// JarSet is Jars for several artifacts, whose dependencies Maven resolves together. An artifact may
// end in :classifier. The name must change when the artifacts do.
func JarSet(tb testing.TB, name string, artifacts []string, without ...string) string {
	tb.Helper()
	return Cached(tb, filepath.Join("jars", name), func(dir string) {
		elements := []string{"groupId", "artifactId", "version", "classifier"}
		var dependencies strings.Builder
		for _, artifact := range artifacts {
			dependencies.WriteString("<dependency>")
			for i, coordinate := range strings.Split(artifact, ":") {
				fmt.Fprintf(&dependencies, "<%[1]s>%[2]s</%[1]s>", elements[i], coordinate)
			}
			dependencies.WriteString("</dependency>")
		}
		pom := filepath.Join(tb.TempDir(), "pom.xml")
		check(tb, os.WriteFile(pom, fmt.Appendf(nil, `<project><modelVersion>4.0.0</modelVersion>
<groupId>dev.ottla</groupId><artifactId>testbed</artifactId><version>1</version>
<dependencies>%s</dependencies>
</project>`, dependencies.String()), 0o644))
		Run(tb, exec.Command(Program(tb, "mvn"), "-q", "-B", "-f", pom, "dependency:copy-dependencies",
			"-DincludeScope=runtime", "-DexcludeGroupIds="+strings.Join(without, ","), "-DoutputDirectory="+dir))
	})
}
