package testbed

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"

	"ottla.dev/ottla/internal/test/suite"
)

// PostgresRegressionTests returns the directory src/test/regress of Debian's source package of the PostgreSQL
// that StartPostgres starts. It needs no root, and leaves the system's lists of packages alone.
func PostgresRegressionTests(tb testing.TB) string {
	tb.Helper()
	Require(tb)
	installed, _ := filepath.Glob("/usr/lib/postgresql/*")
	release, _ := os.ReadFile("/etc/os-release") // without it, there is no codename
	codename := regexp.MustCompile(`(?m)^VERSION_CODENAME=(\w+)$`).FindSubmatch(release)
	if len(installed) == 0 || codename == nil {
		suite.Missing(tb, "Debian's PostgreSQL", remedy("postgresql"))
	}
	pkg := "postgresql-" + filepath.Base(installed[len(installed)-1])
	return Cached(tb, pkg+"-regress", func(dir string) {
		work := tb.TempDir()
		check(tb, os.MkdirAll(filepath.Join(work, "lists", "partial"), 0o755))
		list := fmt.Appendf(nil, "deb-src [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] "+
			"http://deb.debian.org/debian %s main\n", codename[1])
		check(tb, os.WriteFile(filepath.Join(work, "sources.list"), list, 0o644))
		apt := func(args ...string) {
			options := []string{
				"-o", "Dir::Etc::SourceList=" + filepath.Join(work, "sources.list"), "-o", "Dir::Etc::SourceParts=-",
				"-o", "Dir::State::Lists=" + filepath.Join(work, "lists"), "-o", "Dir::Cache=" + work,
			}
			cmd := exec.Command(Program(tb, "apt-get"), append(options, args...)...)
			cmd.Dir = work
			Run(tb, cmd)
		}
		apt("update")
		apt("source", "--download-only", pkg)

		archives, _ := filepath.Glob(filepath.Join(work, "*.orig.tar.bz2"))
		if len(archives) != 1 {
			tb.Fatalf("the source package %s has the archives %q, want one", pkg, archives)
		}
		Program(tb, "bzip2")
		check(tb, os.MkdirAll(dir, 0o755))
		Run(tb, exec.Command("tar", "-xjf", archives[0], "-C", dir, "--strip-components=4", "--wildcards",
			"*/src/test/regress/sql", "*/src/test/regress/data"))
	})
}
