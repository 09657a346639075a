//go:build linux

package main

import (
	"debug/buildinfo"
	"debug/elf"
	"debug/macho"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"ottla.dev/ottla/internal/test/process"
	"ottla.dev/ottla/internal/test/suite"
)

// TestInstall installs the host's archive and .deb into temporary directories and uses them.
func TestInstall(t *testing.T) {
	releaseTest(t)
	mustRun(t, filepath.Dir(releaseFile(t, checksumFile)), nil, "sha256sum", "--check", "--strict", checksumFile)
	t.Run("archive", testArchive)
	t.Run("deb contents", testDebContents)
	t.Run("deb service", testDebService)
}

func testArchive(t *testing.T) {
	dir := unpack(t, releaseFile(t, "*.tar.gz"))
	checkArchive(t, dir, hostPlatform())
	head := mustRun(t, ".", nil, "git", "rev-parse", "HEAD")
	version := "v" + strings.Split(filepath.Base(dir), "_")[1]
	contains(t, "ottla version", mustRun(t, dir, nil, "./ottla", "version"), "ottla "+version+" (Apache Kafka ",
		")\ncommit="+head)
	runQuickStart(t, dir)
}

// checkArchive checks the files of an unpacked archive without running the binary.
func checkArchive(t *testing.T, dir string, p platform) {
	t.Helper()
	checkBinary(t, filepath.Join(dir, "ottla"), p)
	checkNotices(t, readFile(t, dir, noticesFile), filepath.Join(dir, "ottla"))
	for name, want := range map[string]string{
		"LICENSE": "Apache License", "CHANGELOG.md": "# Changelog", "docs/users/tutorial.md": "ottla serve",
		"man/man1/ottla-topic-create.1": ".TH OTTLA",
		"completions/ottla.bash":        "complete ",
		"completions/_ottla":            "#compdef ottla",
		"completions/ottla.fish":        "complete -c ottla",
	} {
		contains(t, name, readFile(t, dir, name), want)
	}
}

// checkBinary checks that a binary was built for platform p and, on Linux, that it is statically
// linked.
func checkBinary(t *testing.T, name string, p platform) {
	t.Helper()
	if p.os == "darwin" {
		f, err := macho.Open(name)
		check(t, err)
		defer f.Close()
		if want := map[string]macho.Cpu{"amd64": macho.CpuAmd64, "arm64": macho.CpuArm64}[p.arch]; f.Cpu != want {
			t.Errorf("%s is for %v, want %v", name, f.Cpu, want)
		}
		return
	}
	f, err := elf.Open(name)
	check(t, err)
	defer f.Close()
	if want := map[string]elf.Machine{"amd64": elf.EM_X86_64, "arm64": elf.EM_AARCH64}[p.arch]; f.Machine != want {
		t.Errorf("%s is for %v, want %v", name, f.Machine, want)
	}
	for _, segment := range f.Progs {
		if segment.Type == elf.PT_INTERP || segment.Type == elf.PT_DYNAMIC {
			t.Errorf("%s is dynamically linked", name)
		}
	}
}

// checkNotices compares the third-party licence notices with the modules that the linker recorded
// in the binary.
func checkNotices(t *testing.T, notices, binary string) {
	t.Helper()
	info, err := buildinfo.ReadFile(binary)
	check(t, err)
	sections := map[string]bool{}
	for _, m := range regexp.MustCompile(`(?m)^={100}\n(.+)\n={100}\n\n--- .+ ---\n\n\s*\S`).
		FindAllStringSubmatch(notices, -1) {
		sections[m[1]] = true
	}
	linked := []string{"Go " + info.GoVersion}
	for _, m := range info.Deps {
		linked = append(linked, m.Path+" "+m.Version)
	}
	for _, name := range linked {
		if !sections[name] {
			t.Errorf("%s is linked but has no licence text in the notices", name)
		}
	}
	if len(sections) != len(linked) {
		t.Errorf("the notices have %d sections for %d linked components", len(sections), len(linked))
	}
	// The notices must include Go's own licence, a NOTICE file, and a licence from a subdirectory
	// of a module.
	contains(t, noticesFile, notices, "The Go Authors", "--- NOTICE ---", "--- zstd/internal/xxhash/LICENSE.txt ---")
}

// testDebContents unpacks the Debian package and runs its binary with the packaged configuration.
// It does not need root privileges.
func testDebContents(t *testing.T) {
	need(t, "dpkg-deb")
	root := t.TempDir()
	mustRun(t, root, nil, "dpkg-deb", "--extract", releaseFile(t, "*.deb"), root)
	checkNotices(t, readFile(t, root, "usr/share/doc/ottla/copyright"), filepath.Join(root, "usr/bin/ottla"))
	contains(t, "the man page", mustRun(t, root, nil, "gzip", "-dc", "usr/share/man/man1/ottla-serve.1.gz"),
		".TH OTTLA")
	for _, name := range []string{
		"bash-completion/completions/ottla", "zsh/vendor-completions/_ottla", "fish/vendor_completions.d/ottla.fish",
	} {
		contains(t, name, readFile(t, root, "usr/share", name), "__complete")
	}
	runQuickStart(t, filepath.Join(root, "usr/bin"), filepath.Join(root, "etc/ottla/server.properties"))
	t.Run("unit", func(t *testing.T) {
		need(t, "systemd-analyze")
		// The unpacked package lacks systemd's own units, so add a stub for sysinit.target, which
		// every service depends on.
		check(t, files{
			"sysinit.target": []byte("[Unit]\nDescription=stub\n"),
		}.write(filepath.Join(root, "usr/lib/systemd/system")))
		// systemd-analyze only warns about an unknown directive, so treat any output as a failure.
		out := mustRun(t, root, nil, "sh", "-c", `systemd-analyze verify --man=no --root="$PWD" ottla.service 2>&1`)
		if out != "" {
			t.Error(out)
		}
	})
}

// newDpkgRoot returns an empty root directory for dpkg to install into, and the options that
// confine dpkg to it.
func newDpkgRoot(t *testing.T) (root string, options []string) {
	t.Helper()
	need(t, "dpkg", "useradd")
	if os.Geteuid() != 0 {
		suite.Missing(t, "the right to install a package", suite.AsRoot)
	}
	root = t.TempDir()
	check(t, files{
		"etc/passwd": []byte("root:x:0:0::/:/bin/sh\n"), "etc/group": []byte("root:x:0:\n"), "etc/login.defs": nil,
		"var/lib/dpkg/status": []byte(
			"Package: passwd\nStatus: install ok installed\nMaintainer: none\nArchitecture: all\nVersion: 1\nDescription: stub\n"),
		"var/lib/dpkg/info/passwd.list": nil,
	}.write(root))
	check(t, os.Mkdir(filepath.Join(root, "var/lib/dpkg/updates"), 0o755))
	return root, []string{"--root=" + root, "--log=" + filepath.Join(root, "dpkg.log"), "--force-script-chrootless"}
}

// testDebService takes the package through installation, use, reinstallation and purge.
func testDebService(t *testing.T) {
	network := newNetns(t)
	root, options := newDpkgRoot(t)
	dpkg := func(args ...string) { mustRun(t, root, nil, "dpkg", append(options, args...)...) }
	dpkg("--install", releaseFile(t, "*.deb"))

	unit := map[string]string{}
	for line := range strings.Lines(readFile(t, root, "usr/lib/systemd/system/ottla.service")) {
		key, value, _ := strings.Cut(strings.TrimSpace(line), "=")
		unit[key] = value
	}
	service := &sandbox{net: network, root: root, dir: unit["WorkingDirectory"], user: syscall.Credential{
		Uid: lookupID(t, root, "etc/passwd", unit["User"]), Gid: lookupID(t, root, "etc/group", unit["Group"]),
	}}
	start := func() *process.Process {
		node := service.start(t, strings.Fields(unit["ExecStart"])...)
		node.Await(t, "readiness", func() error { return httpGet(network, "http://127.0.0.1:8080/readyz") })
		return node
	}
	timeout, err := time.ParseDuration(unit["TimeoutStopSec"] + "s")
	check(t, err)

	node := start()
	user := &sandbox{net: network, root: root, dir: "/", user: syscall.Credential{Uid: 1000, Gid: 1000}}
	user.mustExec(t, "", "/usr/bin/ottla", "topic", "create", "orders")
	user.mustExec(t, "one\ntwo\n", "/usr/bin/ottla", "produce", "orders")
	_, err = user.exec("", "/usr/bin/ottla", "serve", "/etc/ottla/server.properties")
	if err == nil || !strings.Contains(err.Error(), "server.properties: permission denied") {
		t.Errorf("another user can read the configuration: %v", err)
	}
	stopCleanly(t, node, timeout)

	// A package upgrade must preserve both an edited configuration file and the stored records.
	edited := readFile(t, root, "etc/ottla/server.properties") + "num.partitions=2\n"
	check(t, files{"etc/ottla/server.properties": []byte(edited)}.write(root))
	dpkg("--install", releaseFile(t, "*.deb"))
	if readFile(t, root, "etc/ottla/server.properties") != edited {
		t.Error("reinstalling replaced the edited configuration")
	}
	node = start()
	if got := user.mustExec(t, "", "/usr/bin/ottla", "consume", "orders", "--end"); got != "one\ntwo\n" {
		t.Errorf("consumed %q", got)
	}
	stopCleanly(t, node, timeout)

	dpkg("--purge", "ottla")
	for _, name := range []string{"usr/bin/ottla", "etc/ottla", "usr/lib/systemd/system/ottla.service"} {
		if _, err := os.Stat(filepath.Join(root, name)); err == nil {
			t.Errorf("%s is left after a purge", name)
		}
	}
	one(t, root, "var/lib/"+unit["StateDirectory"]+"/orders-0/*.log")
	one(t, root, "var/lib/ottla-files")
	one(t, root, "var/lib/ottla-warehouse")
	one(t, root, "var/lib/ottla-node")
}

// lookupID returns the numeric ID of a name in a passwd or group file. The ID must not be root's.
func lookupID(t *testing.T, root, file, name string) uint32 {
	t.Helper()
	for line := range strings.Lines(readFile(t, root, file)) {
		if fields := strings.Split(line, ":"); fields[0] == name {
			if id, _ := strconv.Atoi(fields[2]); id > 0 {
				return uint32(id)
			}
		}
	}
	t.Fatalf("%s has no unprivileged entry %q", file, name)
	return 0
}

// TestAllPlatforms cross-compiles, which takes minutes per platform with a cold build cache.
func TestAllPlatforms(t *testing.T) {
	slowReleaseTest(t)
	need(t, "dpkg-deb")
	dist := t.TempDir()
	check(t, release(".", dist, supportedPlatforms(), io.Discard))
	if out := mustRun(t, dist, nil, "sha256sum", "--check", "--strict", checksumFile); strings.Count(out, ": OK") != 6 {
		t.Errorf("want checksums of four archives and two packages:\n%s", out)
	}
	for _, p := range supportedPlatforms() {
		checkArchive(t, unpack(t, one(t, dist, "ottla_*_"+p.os+"_"+p.arch+".tar.gz")), p)
		if p.os != "linux" {
			continue
		}
		deb := one(t, dist, "ottla_*_"+p.arch+".deb")
		root := t.TempDir()
		contains(t, deb, mustRun(t, root, nil, "dpkg-deb", "--field", deb), "Architecture: "+p.arch)
		mustRun(t, root, nil, "dpkg-deb", "--extract", deb, root)
		checkBinary(t, filepath.Join(root, "usr/bin/ottla"), p)
	}
}
