package node_test

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/wait"
)

// fullDisk is the environment variable that is set in the child process of onSmallDisk.
const fullDisk = "OTTLA_FULL_DISK"

// This test fills a real file system: a 48 MiB tmpfs in a child process's mount namespace.
func TestAReallyFullDisk(t *testing.T) { onSmallDisk(t, fillAndFree) }

// onSmallDisk runs a test in a child process, with a file system of 48 MiB.
func onSmallDisk(t *testing.T, test func(t *testing.T, dir string)) {
	if dir := os.Getenv(fullDisk); dir != "" {
		if err := syscall.Mount("tmpfs", dir, "tmpfs", 0, "size=48m"); err != nil {
			t.Skip("mounting tmpfs: ", err)
		}
		test(t, dir)
		return
	}
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$", "-test.v")
	cmd.Env = append(os.Environ(), fullDisk+"="+t.TempDir())
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags: syscall.CLONE_NEWNS | syscall.CLONE_NEWUSER, Pdeathsig: syscall.SIGKILL,
		UidMappings: []syscall.SysProcIDMap{{HostID: os.Getuid(), Size: 1}},
		GidMappings: []syscall.SysProcIDMap{{HostID: os.Getgid(), Size: 1}},
	}
	out, err := cmd.CombinedOutput()
	switch exit := (*exec.ExitError)(nil); {
	case err != nil && !errors.As(err, &exit):
		t.Log(err)
		suite.Missing(t, "user namespaces", suite.AsRoot)
	case err != nil:
		t.Errorf("%v\n%s", err, out)
	case strings.Contains(string(out), "--- SKIP"):
		t.Logf("%s", out)
		suite.Missing(t, "the right to mount tmpfs", suite.AsRoot)
	}
	t.Logf("%s", out)
}

// fillAndFree fills a file system, first by producing and then with an unrelated file, and frees
// space in each of the ways available to a user.
func fillAndFree(t *testing.T, dir string) {
	const (
		reserve = 8 << 20
		mib     = 1 << 20
	)
	free := func() int64 {
		_, usable, err := vfs.OS().Space(dir)
		if err != nil {
			t.Fatal(err)
		}
		return usable
	}
	f := start(t, vfs.OS(), map[string]string{
		"log.dirs": dir, "ottla.log.dir.reserve.bytes": fmt.Sprint(reserve),
		"log.segment.delete.delay.ms": "0", "log.retention.check.interval.ms": "50", "log.initial.task.delay.ms": "10",
	})
	c := f.dial()
	big := strings.Repeat("z", 200_000)
	made := map[string]*topicLedger{}
	for _, name := range []string{"sized", "trimmed", "deleted", "kept"} {
		made[name] = &topicLedger{name: name, id: c.create(name, 1, "segment.bytes", fmt.Sprint(mib))}
	}
	acked := map[string]int{}
	// fill produces until the disk is full, and checks that the error is retriable.
	fill := func(topic string) {
		t.Helper()
		for i := 0; ; i++ {
			code := c.produce(topic, -1, build(plain(), big)).ErrorCode
			if code == 0 && i < 500 {
				acked[topic]++
				continue
			}
			if err := kerr.ErrorForCode(code); !kerr.IsRetriable(err) {
				t.Fatalf("on a full disk: %v", err)
			}
			return
		}
	}
	for _, name := range []string{"trimmed", "deleted", "kept"} {
		for range 25 {
			if code := c.produce(name, -1, build(plain(), big)).ErrorCode; code != 0 {
				t.Fatalf("error %d", code)
			}
			acked[name]++
		}
	}
	fill("sized")
	t.Logf("%d MiB are free when producers are refused, %d are kept in reserve", free()/mib, reserve/mib)
	if free() < reserve-2*mib {
		t.Errorf("producers have taken of the reserve: %d bytes are free", free())
	}
	// Another program takes the remaining space.
	junk, err := os.Create(filepath.Join(dir, "junk"))
	if err != nil {
		t.Fatal(err)
	}
	for err == nil {
		_, err = junk.Write(make([]byte, 4096))
	}
	if !errors.Is(err, syscall.ENOSPC) || free() != 0 {
		t.Fatalf("%v, %d bytes are free", err, free())
	}
	fill("kept")
	reads := func() {
		t.Helper()
		for name, topic := range made {
			if got, _ := readAll(c, topic); len(got) < acked[name] {
				t.Errorf("%s: %d records can be read, %d were acknowledged", name, len(got), acked[name])
			}
		}
	}
	reads()
	// Records can be deleted on a disk with no free space at all.
	if p := deleteRecords(c, 2, "trimmed", 20); p.ErrorCode != 0 && !kerr.IsRetriable(kerr.ErrorForCode(p.ErrorCode)) {
		t.Errorf("deleting records: error %d", p.ErrorCode)
	}
	wait.Until(t, "segments below the new start are gone", func() bool { return free() >= 2*mib })
	if p := deleteRecords(c, 2, "trimmed", 20); p.ErrorCode != 0 || p.LowWatermark != 20 {
		t.Errorf("with room for the start: error %d, low watermark %d", p.ErrorCode, p.LowWatermark)
	}
	delete(made, "trimmed")
	// Topic deletion and retention still work. Producers can use the freed space only after the
	// reserve is restored.
	c.deleteTopic(made["deleted"].id)
	delete(made, "deleted")
	c.alterTopic("sized", "retention.bytes", fmt.Sprint(mib))
	wait.Until(t, "retention makes room", func() bool { return free() > reserve })
	delete(made, "sized")
	reads()
	wait.Until(t, "writes go on by themselves", func() bool {
		ok := c.produce("kept", -1, build(plain(), "after")).ErrorCode == 0
		if ok {
			acked["kept"]++
		}
		return ok
	})
	reads()
	_ = junk.Close()
	if err := os.Remove(junk.Name()); err != nil {
		t.Fatal(err)
	}
	c.c.Close()
}

// A copy of a running node's files is what kill -9 leaves. Another program takes every free
// byte before each start.
func TestANodeStartsOnACompletelyFullDisk(t *testing.T) {
	onSmallDisk(t, func(t *testing.T, disk string) {
		dir := t.TempDir()
		f := startSeeded(t, vfs.OS(), 1, map[string]string{"log.dirs": dir})
		c := f.dial()
		var topics []*topicLedger
		for i := range 20 {
			name := fmt.Sprint("t", i)
			topics = append(topics, &topicLedger{name: name, id: c.create(name, 1)})
			c.awaitOpen(name, 1)
			for range 3 {
				c.produce(name, -1, build(plain(), strings.Repeat("x", 5000)))
			}
		}
		wait.Until(t, "the ballast is there", func() bool {
			info, err := os.Stat(filepath.Join(dir, ".ottla_ballast"))
			return err == nil && info.Size() >= 2<<20+20*16<<10
		})
		copied := filepath.Join(disk, "data")
		if err := os.CopyFS(copied, os.DirFS(dir)); err != nil {
			t.Fatal(err)
		}
		f.stop()
		junk, err := os.Create(filepath.Join(disk, "junk"))
		if err != nil {
			t.Fatal(err)
		}
		defer junk.Close()
		for round := range uint64(3) {
			for err = nil; err == nil; {
				_, err = junk.Write(make([]byte, 4096))
			}
			f := startSeeded(t, vfs.OS(), 2+round, map[string]string{"log.dirs": copied})
			c := f.dial()
			for _, topic := range topics {
				if got, _ := readAll(c, topic); len(got) != 3 {
					t.Fatalf("start %d: %s has %d records", round, topic.name, len(got))
				}
			}
			_ = f.node.Close(t.Context()) // may fail for lack of space for the checkpoints
		}
	})
}
