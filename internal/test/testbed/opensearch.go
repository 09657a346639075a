package testbed

import (
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"
)

// StartOpenSearch starts a single node of conda-forge's OpenSearch, without security and with a
// small heap, and returns a client of it. Each of the settings is a line of opensearch.yml.
func StartOpenSearch(tb testing.TB, settings ...string) REST {
	tb.Helper()
	Require(tb)
	prefix := Conda(tb, "opensearch=3")
	// OpenSearch does not run as root, and another user can enter neither the cache nor tb.TempDir.
	dir, err := os.MkdirTemp("", "opensearch")
	check(tb, err)
	tb.Cleanup(func() { _ = os.RemoveAll(dir) })
	const home = "libexec/opensearch/"
	for _, part := range []string{
		"lib", home + "bin", home + "lib", home + "agent", home + "modules/transport-netty4",
	} {
		check(tb, linkTree(filepath.Join(prefix, part), filepath.Join(dir, part)))
	}
	addr := FreeAddr(tb)
	writable := configureOpenSearch(tb, filepath.Join(dir, home), addr, settings)
	cmd := exec.Command(filepath.Join(dir, home, "bin", "opensearch"))
	cmd.Dir = dir
	cmd.Env = []string{
		"PATH=/usr/bin:/bin",
		"OPENSEARCH_JAVA_HOME=" + filepath.Join(dir, "lib", "jvm"),
		"OPENSEARCH_TMPDIR=" + filepath.Join(dir, home, "tmp"),
	}
	if os.Geteuid() == 0 {
		nobody, err := user.Lookup("nobody")
		check(tb, err)
		uid, _ := strconv.Atoi(nobody.Uid)
		gid, _ := strconv.Atoi(nobody.Gid)
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}}
		for _, path := range append(writable, dir) {
			check(tb, os.Chown(path, uid, gid))
		}
	}
	client := REST{TB: tb, URL: "http://" + addr}
	Start(tb, cmd).Await(tb, "OpenSearch accepts requests", func() error {
		return client.Try("GET", "/_cluster/health?wait_for_status=yellow&timeout=1s", nil, nil)
	})
	return client
}

// configureOpenSearch writes the configuration, and returns the directories that the server writes to.
func configureOpenSearch(tb testing.TB, home, addr string, settings []string) (writable []string) {
	tb.Helper()
	for _, name := range []string{"config", "data", "logs", "plugins", "extensions", "tmp"} {
		writable = append(writable, filepath.Join(home, name))
		check(tb, os.Mkdir(filepath.Join(home, name), 0o755))
	}
	host, port, _ := net.SplitHostPort(addr)
	_, transport, _ := net.SplitHostPort(FreeAddr(tb))
	config := fmt.Sprintf("network.host: %s\nhttp.port: %s\ntransport.port: %s\ndiscovery.type: single-node\n"+
		"cluster.routing.allocation.disk.threshold_enabled: false\nindices.breaker.total.use_real_memory: false\n",
		host,
		port,
		transport)
	for _, line := range settings {
		config += line + "\n"
	}
	for name, text := range map[string]string{
		"opensearch.yml": config,
		"jvm.options": "-Xms384m\n-Xmx384m\n-XX:+UseSerialGC\n-XX:TieredStopAtLevel=1\n-Djava.io.tmpdir=${OPENSEARCH_TMPDIR}\n" +
			"-javaagent:agent/opensearch-agent.jar\n",
		"log4j2.properties": "appender.console.type=Console\nappender.console.name=console\nrootLogger.level=warn\n" +
			"rootLogger.appenderRef.console.ref=console\n",
	} {
		check(tb, os.WriteFile(filepath.Join(home, "config", name), []byte(text), 0o644))
	}
	return writable
}

// linkTree copies a directory, with hard links where the file system allows them.
func linkTree(from, to string) error {
	return filepath.WalkDir(from, func(path string, entry fs.DirEntry, err error) error {
		target := to + path[len(from):]
		switch {
		case err != nil:
			return err
		case entry.IsDir():
			return os.MkdirAll(target, 0o755)
		case entry.Type() == fs.ModeSymlink:
			link, err := os.Readlink(path)
			if err != nil {
				return err
			}
			return os.Symlink(link, target)
		case os.Link(path, target) == nil:
			return nil
		}
		data, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		return os.WriteFile(target, data, 0o755)
	})
}
