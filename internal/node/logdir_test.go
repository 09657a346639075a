package node_test

import (
	"errors"
	"io/fs"
	"maps"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/leak"
	"ottla.dev/ottla/internal/test/wait"
)

// twoLogDirs configures two log directories and a separate metadata directory. Such a node keeps
// running when one log directory fails (KIP-858).

var twoLogDirs = map[string]string{
	"log.dirs": "/a,/b", "metadata.log.dir": "/meta", "broker.heartbeat.interval.ms": "200",
}

// produceTo sends a record to one partition and returns the error code.
func (c client) produceTo(topic string, partition int32, value string) int16 {
	c.t.Helper()
	req := produceRequest(topic, [16]byte{}, -1, build(plain(), value))
	req.Topics[0].Partitions[0].Partition = partition
	req.TimeoutMillis = 5000
	return do[*kmsg.ProduceResponse](c, req, 12).Topics[0].Partitions[0].ErrorCode
}

// leaders returns the leader of each of a topic's partitions, from a Metadata response.
func (c client) leaders(topic string) []int32 {
	c.t.Helper()
	req := kmsg.NewPtrMetadataRequest()
	rt := kmsg.NewMetadataRequestTopic()
	rt.Topic = &topic
	req.Topics = append(req.Topics, rt)
	resp := do[*kmsg.MetadataResponse](c, req, 12)
	out := make([]int32, len(resp.Topics[0].Partitions))
	for _, p := range resp.Topics[0].Partitions {
		out[p.Partition] = p.Leader
	}
	return out
}

// offline counts the partitions without a leader.
func offline(leaders []int32) (n int) {
	for _, l := range leaders {
		if l < 0 {
			n++
		}
	}
	return n
}

func TestReplicasAreSpreadOverLogDirsAndReported(t *testing.T) {
	leak.Check(t)
	f := start(t, nil, twoLogDirs)
	c := f.dial()
	id := c.create("t", 10)
	for _, dir := range []string{"/a", "/b"} {
		if n := partitionsIn(t, f.fs, dir); n != 5 {
			t.Errorf("%s has %d partitions, want 5", dir, n)
		}
	}
	wait.Until(t, "the metadata has every replica's folder", func() bool {
		topic, ok := f.node.Image().TopicByID(id)
		if !ok {
			return false
		}
		logDirs := map[model.UUID]int{}
		for _, p := range topic.Partitions() {
			logDirs[p.Dirs[0]]++
		}
		return len(logDirs) == 2 && logDirs[model.UUID{}] == 0
	})
	c.c.Close()
}

// awaitDirAssignments waits until the metadata has the log directory of each of the topic's
// replicas. The broker reports them in the background (AssignReplicasToDirs).
func (f *fixture) awaitDirAssignments(name string) {
	f.t.Helper()
	wait.Until(f.t, "the metadata has the log directory of every replica", func() bool {
		topic, ok := f.node.Image().Topic(name)
		if !ok {
			return false
		}
		for _, p := range topic.Partitions() {
			if [15]byte(p.Dirs[0][:15]) == [15]byte{} { // a reserved ID, such as UNASSIGNED
				return false
			}
		}
		return true
	})
}

func partitionsIn(t *testing.T, disk vfs.FS, dir string) (n int) {
	t.Helper()
	entries, err := disk.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		if e.IsDir() && !strings.Contains(e.Name(), ".") {
			n++
		}
	}
	return n
}

func TestACordonedLogDirGetsNoNewReplicas(t *testing.T) {
	leak.Check(t)
	props := maps.Clone(twoLogDirs)
	props["cordoned.log.dirs"] = "/a"
	f := start(t, nil, props)
	c := f.dial()
	c.create("t", 4)
	if a, b := partitionsIn(t, f.fs, "/a"), partitionsIn(t, f.fs, "/b"); a != 0 || b != 4 {
		t.Errorf("%d in the cordoned folder, %d in the other", a, b)
	}
	wait.Until(t, "the metadata knows of the cordon", func() bool {
		b, ok := f.node.Image().Broker(1)
		return ok && len(b.Cordoned) == 1 && len(b.Dirs) == 2
	})
	c.c.Close()
}

// A log directory fails at run time, in each kind of operation. Its partitions lose their leader
// while the others are served, and all are back after a restart on a working disk.
func TestPartitionsOfAFailedLogDirGoOffline(t *testing.T) {
	for name, rule := range map[string]vfs.Rule{
		"append":     {Kind: vfs.OpWrite, Path: "/a/t-*/*.log", Err: syscall.EIO},
		"sync":       {Kind: vfs.OpSync, Path: "/a/t-*/*.log", Err: syscall.EIO},
		"roll":       {Kind: vfs.OpCreate, Path: "/a/t-*/*.log", Err: syscall.EIO},
		"read-only":  {Kind: vfs.OpWrite, Path: "/a/t-*/*.log", Err: syscall.EROFS},
		"folder":     {Kind: vfs.OpSyncDir, Path: "/a/t-*", Err: syscall.EIO},
		"checkpoint": {Kind: vfs.OpCreate, Path: "/a/recovery-point-offset-checkpoint.tmp", Err: syscall.EIO},
		"epochs":     {Kind: vfs.OpCreate, Path: "/a/t-*/leader-epoch-checkpoint.tmp", Err: syscall.EIO},
	} {
		t.Run(name, func(t *testing.T) {
			leak.Check(t)
			mem := vfs.NewMem()
			disk := vfs.Inject(mem)
			props := maps.Clone(twoLogDirs)
			props["log.initial.task.delay.ms"] = "0"
			props["log.flush.offset.checkpoint.interval.ms"] = "10"
			f := startSeeded(t, disk, 1, props)
			c := f.dial()
			c.create("t", 6, "segment.bytes", "1048576")
			for p := range int32(6) {
				if name != "folder" && name != "epochs" { // the directory and the leader epoch checkpoint are synced only before a log's first acknowledgment
					if code := c.produceTo("t", p, "before"); code != 0 {
						t.Fatalf("error %d", code)
					}
				}
			}
			disk.Add(rule)
			wait.Until(t, "three partitions are offline", func() bool {
				for p := range int32(6) {
					code := c.produceTo("t", p, strings.Repeat("x", 300_000))
					if code != 0 && code != kerr.KafkaStorageError.Code {
						t.Fatalf("partition %d: error %d", p, code)
					}
				}
				return offline(c.leaders("t")) == 3
			})
			good := 0
			for p, leader := range c.leaders("t") {
				want := kerr.KafkaStorageError.Code
				if leader >= 0 {
					good = good + 1
					want = 0
				}
				if code := c.produceTo("t", int32(p), "after"); code != want {
					t.Errorf("partition %d with leader %d: error %d, want %d", p, leader, code, want)
				}
			}
			c.create("new", 4) // the new topic is placed in the remaining log directory
			for p := range int32(4) {
				if code := c.produceTo("new", p, "x"); code != 0 {
					t.Errorf("a new topic's partition %d: error %d", p, code)
				}
			}
			c.c.Close()
			f.stop()

			f = startSeeded(t, mem, 2, props)
			c = f.dial()
			wait.Until(t, "all partitions have their leader again", func() bool { return offline(c.leaders("t")) == 0 })
			c.c.Close()
			f.stop()
		})
	}
}

func TestANodeWithoutUsableLogDirsFails(t *testing.T) {
	for what, c := range map[string]struct{ path, says string }{
		"all of log.dirs":     {"/[ab]/t-*/*.log", "all log directories have failed"},
		"the metadata folder": {"/meta/*/*/*.log", "the metadata log directory /meta has failed"},
	} {
		t.Run(what, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				disk := vfs.Inject(vfs.NewMem())
				f := startSeeded(t, disk, 1, twoLogDirs)
				cl := f.dial()
				cl.create("t", 4)
				disk.Add(vfs.Rule{Kind: vfs.OpSync, Path: c.path, Err: syscall.EIO})
				for p := range int32(4) {
					switch code := cl.produceTo("t", p, "x"); code {
					case 0, kerr.KafkaStorageError.Code, kerr.NotLeaderForPartition.Code: // NOT_LEADER once the node is shutting down
					default:
						t.Errorf("error %d", code)
					}
				}
				create := kmsg.NewPtrCreateTopicsRequest() // forces a write to the metadata log
				create.Topics = []kmsg.CreateTopicsRequestTopic{{Topic: "late", NumPartitions: 1, ReplicationFactor: 1}}
				create.TimeoutMillis = 1000
				_, _ = cl.try(create, 7)
				for deadline := time.After(30 * time.Second); ; {
					select {
					case err := <-f.node.Failed():
						if !errors.Is(err, syscall.EIO) {
							t.Error(err)
						}
						if !strings.Contains(err.Error(), c.says) {
							continue // another component may report its failure first
						}
					case <-deadline:
						t.Fatal("the node lives")
					}
					break
				}
				cl.c.Close()
				_ = f.node.Close(t.Context())
			})
		})
	}
}

func TestAnUnusableLogDirIsSkippedAtStartup(t *testing.T) {
	leak.Check(t)
	mem := vfs.NewMem()
	f := startSeeded(t, mem, 1, twoLogDirs)
	c := f.dial()
	c.create("t", 6)
	for p := range int32(6) {
		c.produceTo("t", p, "before")
	}
	f.awaitDirAssignments("t")
	c.c.Close()
	f.stop()
	overwrite := func(name, text string) func(*vfs.Mem) vfs.FS {
		return func(m *vfs.Mem) vfs.FS {
			if err := vfs.WriteFileSync(m, name, []byte(text), 0o644); err != nil {
				t.Fatal(err)
			}
			return m
		}
	}
	rule := func(r vfs.Rule) func(*vfs.Mem) vfs.FS {
		return func(m *vfs.Mem) vfs.FS { return vfs.Inject(m, r) }
	}
	for name, broken := range map[string]func(*vfs.Mem) vfs.FS{
		"missing and read-only parent": func(m *vfs.Mem) vfs.FS {
			if err := m.RemoveAll("/b"); err != nil {
				t.Fatal(err)
			}
			return vfs.Inject(m, vfs.Rule{Kind: vfs.OpMkdir, Path: "/b", Err: syscall.EROFS})
		},
		"unreadable":          rule(vfs.Rule{Kind: vfs.OpReadDir, Path: "/b", Err: syscall.EACCES}),
		"unwritable":          rule(vfs.Rule{Kind: vfs.OpLock, Path: "/b/.lock", Err: syscall.EROFS}),
		"bad meta.properties": overwrite("/b/meta.properties", "version=7\n"),
		"unreadable identity": rule(vfs.Rule{Kind: vfs.OpOpen, Path: "/b/meta.properties", Err: syscall.EIO}),
	} {
		t.Run(name, func(t *testing.T) {
			m := mem.CrashClone(nil)
			f := startSeeded(t, broken(m), 2, twoLogDirs)
			c := f.dial()
			if n := offline(c.leaders("t")); n != 3 {
				t.Errorf("%d partitions are offline, want 3", n)
			}
			for p, leader := range c.leaders("t") {
				want := int16(0)
				if leader < 0 {
					want = kerr.KafkaStorageError.Code
				}
				if code := c.produceTo("t", int32(p), "x"); code != want {
					t.Errorf("partition %d with leader %d: error %d, want %d", p, leader, code, want)
				}
			}
			c.create("new", 2)
			if code := c.produceTo("new", 1, "x"); code != 0 {
				t.Errorf("a new topic: error %d", code)
			}
			c.c.Close()
			f.stop()
		})
	}
}

// An operator error is not treated as a disk failure: the node does not start until it is fixed.
func TestAMisconfiguredLogDirPreventsStartup(t *testing.T) {
	leak.Check(t)
	mem := vfs.NewMem()
	f := startSeeded(t, mem, 1, twoLogDirs)
	f.stop()
	copyMeta := func(m *vfs.Mem, from, to string, change func(string) string) {
		text, err := vfs.ReadFile(m, from+"/meta.properties", 1<<20)
		if err == nil {
			err = vfs.WriteFileSync(m, to+"/meta.properties", []byte(change(string(text))), 0o644)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	for name, c := range map[string]struct {
		spoil func(m *vfs.Mem)
		says  string
	}{
		"another node": {func(m *vfs.Mem) {
			copyMeta(m, "/b", "/b", func(s string) string { return strings.Replace(s, "node.id=1", "node.id=2", 1) })
		}, "node.id 2"},
		"a copy": {
			func(m *vfs.Mem) { copyMeta(m, "/a", "/b", func(s string) string { return s }) }, "is a copy of the other",
		},
		"in use": {func(m *vfs.Mem) { lock(t, m, "/b/.lock") }, "in use by another process"},
		"no format": {
			func(m *vfs.Mem) {
				_ = m.Remove("/b/meta.properties")
				touch(t, m, "/b/notes")
			},
			"was not created by Ottla",
		},
		"an empty metadata folder": {func(m *vfs.Mem) {
			if err := m.RemoveAll("/meta"); err != nil {
				t.Fatal(err)
			}
		}, "is its disk mounted?"},
		"a broken metadata folder": {func(m *vfs.Mem) {
			copyMeta(m, "/meta", "/meta", func(string) string { return "version=8\n" })
		}, "metadata.log.dir"},
	} {
		t.Run(name, func(t *testing.T) {
			m := mem.CrashClone(nil)
			c.spoil(m)
			err := newFixture(t, m, twoLogDirs).node.Open()
			if err == nil {
				t.Fatal("it started")
			}
			if !strings.Contains(err.Error(), c.says) {
				t.Errorf("%v; want it to say %q", err, c.says)
			}
		})
	}
}

func lock(t *testing.T, m *vfs.Mem, name string) {
	t.Helper()
	l, err := m.Lock(name)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
}

func touch(t *testing.T, m *vfs.Mem, name string) {
	t.Helper()
	if err := vfs.WriteFileSync(m, name, []byte("x"), fs.FileMode(0o644)); err != nil {
		t.Fatal(err)
	}
}

// A log directory without write permission is treated as failed, and new partitions are placed in
// the others.
func TestNewPartitionsAvoidAnUnwritableLogDir(t *testing.T) {
	leak.Check(t)
	disk := vfs.Inject(vfs.NewMem())
	f := start(t, disk, twoLogDirs)
	c := f.dial()
	disk.Add(vfs.Rule{Kind: vfs.OpMkdir, Path: "/b/*", Err: syscall.EACCES})
	c.create("t", 4)
	for p := range int32(4) {
		if code := c.produceTo("t", p, "x"); code != 0 {
			t.Errorf("partition %d: error %d", p, code)
		}
	}
	c.c.Close()
}

// fullAt is a file system that reports no free space below a path.
type fullAt struct {
	vfs.FS
	path string
}

func (d fullAt) Space(name string) (total, usable int64, err error) {
	total, usable, err = d.FS.Space(name)
	if strings.HasPrefix(name, d.path) {
		usable = 0
	}
	return total, usable, err
}

// A full log directory gets no new partitions while another has free space, even if it has the
// fewest.
func TestNewPartitionsAvoidAFullLogDir(t *testing.T) {
	leak.Check(t)
	f := start(t, fullAt{vfs.NewMem(), "/b"}, twoLogDirs)
	c := f.dial()
	c.create("old", 2)
	for p := range int32(2) { // one of these writes detects the full disk
		c.produceTo("old", p, "x")
	}
	c.create("new", 4)
	for p := range int32(4) {
		if code := c.produceTo("new", p, "x"); code != 0 {
			t.Errorf("partition %d: error %d", p, code)
		}
	}
	c.c.Close()
}
