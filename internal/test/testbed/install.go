package testbed

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"ottla.dev/ottla/internal/test/suite"
)

// Cached returns a directory in the cache of ./test. If it is not complete yet, fill creates it
// while other processes wait.
func Cached(tb testing.TB, name string, fill func(dir string)) string {
	tb.Helper()
	return cachedIn(tb, cacheDir(tb), name, fill)
}

func cacheDir(tb testing.TB) string {
	tb.Helper()
	cache, err := os.UserCacheDir()
	check(tb, err)
	return filepath.Join(cache, "ottla-test")
}

func cachedIn(tb testing.TB, cache, name string, fill func(dir string)) string {
	tb.Helper()
	dir := filepath.Join(cache, name)
	defer lock(tb, dir).Close()
	if _, err := os.Stat(dir + ".complete"); err != nil {
		tb.Logf("installing %s", name)
		check(tb, os.RemoveAll(dir))
		fill(dir)
		check(tb, os.WriteFile(dir+".complete", nil, 0o644))
	}
	return dir
}

// lock excludes other goroutines and processes from a directory of the cache, until the file is closed.
func lock(tb testing.TB, dir string) *os.File {
	tb.Helper()
	check(tb, os.MkdirAll(filepath.Dir(dir), 0o755))
	file, err := os.Create(dir + ".lock")
	check(tb, err)
	check(tb, syscall.Flock(int(file.Fd()), syscall.LOCK_EX))
	return file
}

// Program returns the path of an installed program. It skips the test unless the run may use real systems,
// and reports a program that is missing.
func Program(tb testing.TB, name string) string {
	tb.Helper()
	suite.System(tb)
	path, ok := find(name)
	if !ok {
		suite.Missing(tb, name, remedy(name))
	}
	return path
}

// Installed reports whether Program would find all of these programs.
func Installed(names ...string) bool {
	for _, name := range names {
		if _, ok := find(name); !ok {
			return false
		}
	}
	return true
}

// find also searches where Debian has servers, which is not in the PATH of users.
func find(name string) (path string, ok bool) {
	path, err := exec.LookPath(name)
	if err != nil {
		path, err = exec.LookPath(filepath.Join("/usr/sbin", name))
	}
	return path, err == nil
}

// remedy returns the command that installs a program.
func remedy(name string) string {
	packages := name
	switch name {
	case "micromamba":
		return "install it as https://mamba.readthedocs.io describes"
	case "java", "javac":
		return "install Java 25 from https://adoptium.net"
	case "mvn":
		return "install Maven 3.10 from https://maven.apache.org"
	case "node", "npm":
		return "install Node.js 26 from https://nodejs.org"
	case "python3":
		packages = "python3 python3-venv"
	case "psql":
		packages = "postgresql-client"
	case "mariadbd", "mariadb-install-db", "mariadb":
		packages = "mariadb-server-core mariadb-client-core"
	case "mariadb-dump":
		packages = "mariadb-client"
	case "krb5kdc", "kdb5_util", "kadmin.local", "kinit":
		packages = "krb5-kdc krb5-admin-server krb5-user libsasl2-modules-gssapi-mit"
	case "podman":
		packages = "podman netavark aardvark-dns"
	case "dnsmasq":
		packages = "dnsmasq-base"
	case "ip":
		packages = "iproute2"
	case "chromium":
		packages = "chromium fonts-dejavu-core"
	case "dpkg-deb":
		packages = "dpkg"
	case "useradd":
		packages = "passwd"
	case "systemd-analyze":
		packages = "systemd"
	}
	return "sudo apt-get install --no-install-recommends " + packages
}

// Conda returns the prefix of a conda-forge package such as "mysql-server=9", which it installs
// with micromamba.
func Conda(tb testing.TB, pkg string) string {
	tb.Helper()
	return condaIn(tb, cacheDir(tb), pkg)
}

func condaIn(tb testing.TB, cache, pkg string) string {
	tb.Helper()
	suite.System(tb)
	return cachedIn(tb, cache, filepath.Join("conda", strings.ReplaceAll(pkg, "=", "-")), func(dir string) {
		Run(tb, micromamba(tb, "create", dir, pkg))
	})
}

// updateConda updates a package that condaIn has installed, at most once a week. If the update fails, as on an offline
// machine, the installed release stays in use.
func updateConda(tb testing.TB, prefix, pkg string) {
	tb.Helper()
	const interval = 7 * 24 * time.Hour
	defer lock(tb, prefix).Close()
	marker, err := os.Stat(prefix + ".complete")
	check(tb, err)
	if time.Since(marker.ModTime()) < interval {
		return
	}
	if output, err := micromamba(tb, "update", prefix, pkg).CombinedOutput(); err != nil {
		tb.Logf("cannot update %s: %v\n%s", pkg, err, output)
	}
	check(tb, os.Chtimes(prefix+".complete", time.Time{}, time.Now()))
}

func micromamba(tb testing.TB, command, prefix, pkg string) *exec.Cmd {
	tb.Helper()
	return exec.Command(Program(tb, "micromamba"), command, "--yes", "--quiet", "--prefix", prefix,
		"--override-channels", "--channel", "conda-forge", pkg)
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
	suite.System(tb)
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
