package node_test

import (
	"fmt"
	"maps"
	"path/filepath"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/sys/vfs"
)

// tree returns the contents of all files below a directory, by path.
func tree(t *testing.T, disk vfs.FS, dir string) map[string]string {
	t.Helper()
	entries, err := disk.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	out := map[string]string{dir: ""}
	for _, e := range entries {
		path := filepath.Join(dir, e.Name())
		if e.IsDir() {
			maps.Copy(out, tree(t, disk, path))
			continue
		}
		data, err := vfs.ReadFile(disk, path, 1<<30)
		if err != nil {
			t.Fatal(err)
		}
		out[path] = string(data)
	}
	return out
}

// mustNotStart checks that the node fails to start with an error that contains want, and that the
// disk stays unchanged.
func mustNotStart(t *testing.T, disk vfs.FS, props map[string]string, want string) {
	t.Helper()
	before := tree(t, disk, "/")
	err := newFixture(t, disk, props).node.Open()
	if err == nil {
		t.Fatal("the node started")
	}
	if !strings.Contains(err.Error(), want) {
		t.Errorf("%v; want %q in it", err, want)
	}
	if !maps.Equal(before, tree(t, disk, "/")) {
		t.Error("the failed start changed the disk")
	}
}

// withOrders returns the disk of a stopped node that has the topic "orders".
func withOrders(t *testing.T, props map[string]string) (*vfs.Mem, *topicLedger) {
	mem := vfs.NewMem()
	f := startSeeded(t, mem, 1, props)
	c := f.dial()
	orders := &topicLedger{name: "orders", id: c.create("orders", 4)}
	c.produce("orders", -1, build(plain(), "one"))
	f.stop()
	return mem, orders
}

func mustHaveOrders(t *testing.T, disk vfs.FS, seed uint64, props map[string]string, orders *topicLedger) {
	t.Helper()
	f := startSeeded(t, disk, seed, props)
	defer f.stop()
	if got, _ := readAll(f.dial(), orders); fmt.Sprint(got) != "[one]" {
		t.Errorf("records %q", got)
	}
}

func TestTheMetadataLogIsFoundInAnyOfTheLogDirs(t *testing.T) {
	mem, orders := withOrders(t, map[string]string{"log.dirs": "/a,/b"})
	for i, dirs := range []string{"/b,/a", "/new,/a,/b", "/b/,/new,/a/"} {
		mustHaveOrders(t, mem, uint64(10+i), map[string]string{"log.dirs": dirs}, orders)
	}
	mustHaveOrders(t, mem, 20, map[string]string{"log.dirs": "/b,/a", "metadata.log.dir": "/a/"}, orders)
}

func TestANodeDoesNotStartWithoutItsMetadataLog(t *testing.T) {
	mem, _ := withOrders(t, map[string]string{"log.dirs": "/a,/b"})
	mustNotStart(t, mem, map[string]string{"log.dirs": "/a,/b", "metadata.log.dir": "/b"}, "set metadata.log.dir=/a")
	mustNotStart(t, mem, map[string]string{"log.dirs": "/a,/b", "metadata.log.dir": "/new"}, "set metadata.log.dir=/a")
	mustNotStart(t, mem, map[string]string{"log.dirs": "/b"}, "It was last in /a")
	for _, name := range []string{"/a/__cluster_metadata-0", "/a/.ottla_metadata", "/b/.ottla_metadata"} {
		if err := mem.RemoveAll(name); err != nil {
			t.Fatal(err)
		}
		mustNotStart(t, mem, map[string]string{"log.dirs": "/a,/b"}, "metadata log not found")
	}
	mem, _ = withOrders(t, map[string]string{"log.dirs": "/a", "metadata.log.dir": "/meta"})
	mustNotStart(t, mem, map[string]string{"log.dirs": "/a"}, "It was last in /meta")
}

func TestANodeDoesNotStartOnAnOlderOrCorruptMetadataLog(t *testing.T) {
	const dir = "/a/__cluster_metadata-0"
	props := map[string]string{"log.dirs": "/a"}
	mem, _ := withOrders(t, props)
	backup := tree(t, mem, dir)
	f := startSeeded(t, mem, 2, props)
	f.dial().create("newer", 1)
	f.stop()
	for what, content := range map[string]func(name, old string) string{
		"an older copy": func(_, old string) string { return old },
		"empty files":   func(string, string) string { return "" },
	} {
		t.Run(what, func(t *testing.T) {
			disk := mem.CrashClone(nil)
			for name, old := range backup {
				if name == dir || name == dir+"/raft" {
					continue
				}
				if err := vfs.WriteFileSync(disk, name, []byte(content(name, old)), 0o644); err != nil {
					t.Fatal(err)
				}
			}
			mustNotStart(t, disk, props, "storage recover --accept-loss")
		})
	}
}
