package node_test

import (
	"bufio"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/sys/vfs"
)

// Every kind of file operation except fdatasync repeatedly fails for lack of descriptors or memory,
// during startup, segment rolls, deletions and shutdown.
func TestAShortageOfDescriptorsOrMemoryIsNoDiskFailure(t *testing.T) {
	t.Parallel()
	for _, errno := range []syscall.Errno{syscall.EMFILE, syscall.ENFILE, syscall.ENOMEM} {
		disk := vfs.Inject(vfs.NewMem())
		for _, kind := range []vfs.OpKind{
			vfs.OpOpen, vfs.OpCreate, vfs.OpSyncDir, vfs.OpReadDir, vfs.OpRename, vfs.OpWrite, vfs.OpSpace,
		} {
			for i := range 30 {
				disk.Add(vfs.Rule{Kind: kind, Err: errno, After: i, Times: 1})
			}
		}
		f := start(t, disk, nil)
		c := f.dial()
		topic := &topicLedger{name: "t", id: c.create("t", 1, "segment.bytes", "1048576")}
		for range 6 {
			if code := c.produce("t", -1, build(plain(), strings.Repeat("x", 400_000))).ErrorCode; code != 0 {
				t.Fatalf("%v: error %d", errno, code)
			}
		}
		if got, _ := readAll(c, topic); len(got) != 6 {
			t.Errorf("%v: %d records", errno, len(got))
		}
		if p := deleteRecords(c, 2, "t", 4); p.ErrorCode != 0 {
			t.Errorf("%v: deleting records: error %d", errno, p.ErrorCode)
		}
	}
}

type unknownCapacity struct{ vfs.FS }

func (unknownCapacity) Space(string) (total, usable int64, err error) { return 0, 0, nil }

func TestAFileSystemThatReportsZeroBlocksIsNotFull(t *testing.T) {
	c := start(t, unknownCapacity{vfs.NewMem()}, nil).dial()
	c.create("t", 1)
	if code := c.produce("t", -1, build(plain(), "v")).ErrorCode; code != 0 {
		t.Errorf("error %d", code)
	}
}

func TestIdleHTTPConnectionsStayWithinTheirShare(t *testing.T) {
	t.Parallel()
	dir, child := withFileLimit(t, 256)
	if !child {
		return
	}
	f := start(t, vfs.OS(), map[string]string{"log.dirs": dir, "ottla.http.listener": "127.0.0.1:9404"})
	var conns []net.Conn
	for range 100 {
		c, err := f.net.Dial(t.Context(), "10.0.0.1", f.node.HTTPAddr())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		conns = append(conns, c)
	}
	healthy := func(c net.Conn) bool {
		_ = c.SetDeadline(time.Now().Add(time.Minute))
		_, _ = fmt.Fprint(c, "GET /healthz HTTP/1.1\r\nHost: node\r\n\r\n")
		line, _ := bufio.NewReader(c).ReadString('\n')
		return strings.Contains(line, "200")
	}
	if !healthy(conns[99]) {
		t.Error("the newest connection is not served")
	}
	if healthy(conns[80]) {
		t.Error("20 connections are open, more than the listener's share")
	}
}

// A node with more partitions than it may have open files writes to all of them at once. This must
// not take its log directory offline.
func TestPartitionsMayBeMoreThanFilesMayBeOpen(t *testing.T) {
	t.Parallel()
	const (
		files      = 200
		partitions = 300
	)
	dir, child := withFileLimit(t, files)
	if !child {
		return
	}
	c := start(t, vfs.OS(), map[string]string{"log.dirs": dir}).dial()
	c.create("many", partitions)
	c.awaitOpen("many", partitions)
	req := produceRequest("many", [16]byte{}, -1, build(plain(), "v"))
	topic := &req.Topics[0]
	for i := int32(1); i < partitions; i++ {
		p := kmsg.NewProduceRequestTopicPartition()
		p.Partition = i
		p.Records = build(plain(), "v")
		topic.Partitions = append(topic.Partitions, p)
	}
	for range 3 {
		for _, p := range do[*kmsg.ProduceResponse](c, req, 12).Topics[0].Partitions {
			if p.ErrorCode != 0 {
				t.Fatalf("partition %d: error %d", p.Partition, p.ErrorCode)
			}
		}
	}
}

// fileLimitEnv is set, to a temporary directory, in the child process of withFileLimit.
const fileLimitEnv = "OTTLA_FEW_FILES"

// withFileLimit reruns the calling test in a child process with a lower limit of open files.
// In the child it returns a temporary directory and true. In the parent it reports the child's
// result and returns false, and the test must then return.
func withFileLimit(t *testing.T, files uint64) (dir string, child bool) {
	t.Helper()
	if dir = os.Getenv(fileLimitEnv); dir == "" {
		cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$", "-test.v")
		cmd.Env = append(os.Environ(), fileLimitEnv+"="+t.TempDir())
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Errorf("%v\n%s", err, out)
		}
		return "", false
	}
	if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Cur: files, Max: files}); err != nil {
		t.Fatal(err)
	}
	return dir, true
}
