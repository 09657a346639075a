package node_test

import (
	"fmt"
	"maps"
	"strings"
	"sync"
	"sync/atomic"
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

// These tests move replicas between the log directories of a node (KIP-113).

// move sends AlterReplicaLogDirs for a partition and returns the error code.
func (c client) move(topic string, partition int32, dir string) int16 {
	c.t.Helper()
	req := kmsg.NewPtrAlterReplicaLogDirsRequest()
	req.Dirs = []kmsg.AlterReplicaLogDirsRequestDir{
		{Dir: dir, Topics: []kmsg.AlterReplicaLogDirsRequestDirTopic{{Topic: topic, Partitions: []int32{partition}}}},
	}
	return do[*kmsg.AlterReplicaLogDirsResponse](c, req, 2).Topics[0].Partitions[0].ErrorCode
}

// moveAndWait moves a partition to another log directory and waits until it exists only there.
func (c client) moveAndWait(topic string, partition int32, to string) {
	c.t.Helper()
	if code := c.move(topic, partition, to); code != 0 {
		c.t.Fatalf("error %d", code)
	}
	wait.Until(c.t, "the replica is in the other folder alone", func() bool {
		at := c.logDirs(topic, partition)
		_, ok := at[to]
		return ok && len(at) == 1
	})
}

type placed struct {
	size, lag int64
}

// logDirs returns a partition's replicas by log directory. The path of a future replica has the
// prefix "+".
func (c client) logDirs(topic string, partition int32) map[string]placed {
	c.t.Helper()
	req := kmsg.NewPtrDescribeLogDirsRequest()
	req.Topics = []kmsg.DescribeLogDirsRequestTopic{{Topic: topic, Partitions: []int32{partition}}}
	at := map[string]placed{}
	for _, d := range do[*kmsg.DescribeLogDirsResponse](c, req, 5).Dirs {
		for _, t := range d.Topics {
			for _, p := range t.Partitions {
				name := d.Dir
				if p.IsFuture {
					name = "+" + name
				}
				at[name] = placed{p.Size, p.OffsetLag}
			}
		}
	}
	return at
}

// other returns the partition's log directory and the other one.
func (c client) other(topic string, partition int32) (from, to string) {
	c.t.Helper()
	for path := range c.logDirs(topic, partition) {
		from = path
	}
	return from, map[string]string{"/a": "/b", "/b": "/a"}[from]
}

func TestAReplicaMovesWhileItIsWrittenAndRead(t *testing.T) {
	leak.Check(t)
	mem := vfs.NewMem()
	f := startSeeded(t, mem, 1, twoLogDirs)
	c := f.dial()
	id := c.create("t", 1, "segment.bytes", "1048576")
	var stop atomic.Bool
	var work sync.WaitGroup
	var sent atomic.Int64
	producer := f.dial()
	work.Go(func() {
		for i := 0; !stop.Load(); i++ {
			p := producer.produce("t", -1, build(plain(), fmt.Sprint(i, " ", strings.Repeat("x", 2000))))
			if p.ErrorCode != 0 || p.BaseOffset != int64(i) {
				t.Errorf("record %d: error %d at offset %d", i, p.ErrorCode, p.BaseOffset)
				return
			}
			sent.Add(1)
		}
	})
	reader := f.dial()
	work.Go(func() {
		for at := int64(0); !stop.Load(); {
			p := one(do[*kmsg.FetchResponse](reader, fetchRequest("", id, at), 13))
			if p.ErrorCode != 0 {
				t.Errorf("reading at %d: error %d", at, p.ErrorCode)
				return
			}
			if p.HighWatermark > at {
				at = p.HighWatermark
			}
		}
	})
	for round := range 4 {
		from, to := c.other("t", 0)
		c.moveAndWait("t", 0, to)
		wait.Until(t, "the metadata knows", func() bool {
			topic, _ := f.node.Image().TopicByID(id)
			p, _ := topic.Partition(0)
			return p.Dirs[0] != model.UUID{}
		})
		if code := c.move("t", 0, to); code != 0 { // already there
			t.Errorf("round %d, from %s: error %d", round, from, code)
		}
	}
	stop.Store(true)
	work.Wait()
	n := sent.Load()
	got, _ := readAll(c, &topicLedger{name: "t", id: id})
	if int64(len(got)) != n {
		t.Errorf("%d records, want %d", len(got), n)
	}
	for i := range n {
		if !strings.HasPrefix(got[i], fmt.Sprint(i, " ")) {
			t.Fatalf("record %d is %.20q", i, got[i])
		}
	}
	for _, x := range []client{c, producer, reader} {
		x.c.Close()
	}
	f.stop()
	f = startSeeded(t, mem, 2, twoLogDirs)
	c = f.dial()
	if got, _ := readAll(c, &topicLedger{name: "t", id: id}); int64(len(got)) != n {
		t.Errorf("after a restart %d records, want %d", len(got), n)
	}
	c.c.Close()
	f.stop()
}

// DescribeLogDirs always reports exactly one current replica, even during the swap.
func TestAReplicaIsSomewhereWhileItMoves(t *testing.T) {
	leak.Check(t)
	f := start(t, nil, twoLogDirs)
	c := f.dial()
	asks := f.dial()
	c.create("t", 1)
	var stop atomic.Bool
	var asking sync.WaitGroup
	asking.Go(func() {
		for !stop.Load() {
			at := asks.logDirs("t", 0)
			maps.DeleteFunc(at, func(dir string, _ placed) bool { return dir[0] == '+' })
			if len(at) != 1 {
				t.Errorf("the replica is in %v", at)
				return
			}
		}
	})
	for range 100 {
		_, to := c.other("t", 0)
		c.moveAndWait("t", 0, to)
	}
	stop.Store(true)
	asking.Wait()
	c.c.Close()
	asks.c.Close()
}

func TestInvalidMovesAreRejected(t *testing.T) {
	leak.Check(t)
	props := maps.Clone(twoLogDirs)
	props["log.dirs"] = "/a,/b,/c"
	props["cordoned.log.dirs"] = "/c"
	disk := vfs.Inject(vfs.NewMem())
	f := start(t, disk, props)
	c := f.dial()
	c.create("t", 4)
	for name, x := range map[string]struct {
		topic string
		index int32
		dir   string
		want  *kerr.Error
	}{
		"unknown folder":    {"t", 0, "/nowhere", kerr.LogDirNotFound},
		"unknown topic":     {"u", 0, "/a", kerr.UnknownTopicOrPartition},
		"unknown partition": {"t", 9, "/a", kerr.UnknownTopicOrPartition},
		"cordoned":          {"t", 0, "/c", kerr.InvalidReplicaAssignment},
		"long name":         {strings.Repeat("n", 240), 0, "/a", kerr.InvalidTopicException},
	} {
		if code := c.move(x.topic, x.index, x.dir); code != x.want.Code {
			t.Errorf("%s: error %d, want %d", name, code, x.want.Code)
		}
	}
	from, to := c.other("t", 0)
	disk.Add(vfs.Rule{Kind: vfs.OpSync, Path: to + "/t-*/*.log", Err: syscall.EIO})
	for p := range int32(4) {
		c.produceTo("t", p, "x")
	}
	wait.Until(t, "a folder has failed", func() bool { return offline(c.leaders("t")) == 2 })
	if code := c.move("t", 0, to); code != kerr.KafkaStorageError.Code {
		t.Errorf("to a folder that has failed: error %d", code)
	}
	if code := c.move("t", 0, from); code != 0 {
		t.Errorf("to where it is: error %d", code)
	}
	c.c.Close()
}

// The requested log directory of a replica that does not exist yet is remembered, and the replica
// is created there.
func TestANewReplicaGoesWhereItIsWanted(t *testing.T) {
	leak.Check(t)
	f := start(t, nil, twoLogDirs)
	c := f.dial()
	c.create("t", 1)
	_, to := c.other("t", 0)
	taken := map[string]string{"/a": "/b", "/b": "/a"}[to]
	for p := int32(1); p < 5; p++ { // request the directory that has partition 0, which would otherwise be chosen less often
		if code := c.move("t", p, taken); code != kerr.UnknownTopicOrPartition.Code {
			t.Fatalf("error %d", code)
		}
	}
	req := kmsg.NewPtrCreatePartitionsRequest()
	req.Topics = []kmsg.CreatePartitionsRequestTopic{{Topic: "t", Count: 5}}
	req.TimeoutMillis = 10000
	if code := do[*kmsg.CreatePartitionsResponse](c, req, 3).Topics[0].ErrorCode; code != 0 {
		t.Fatalf("error %d", code)
	}
	for p := int32(1); p < 5; p++ {
		if at := c.logDirs("t", p); len(at) != 1 || at[taken] != (placed{}) {
			t.Errorf("partition %d is in %v, wanted in %s", p, at, taken)
		}
		if from, _ := c.other("t", p); from != taken {
			t.Errorf("partition %d is in %s, wanted in %s", p, from, taken)
		}
	}
	c.c.Close()
}

// A move resumes after a restart or a crash. It can be canceled, and it ends when its topic is
// deleted.
func TestAMoveUnderWay(t *testing.T) {
	fill := func(c client) {
		for range 40 {
			if code := c.produceTo("t", 0, strings.Repeat("y", 100_000)); code != 0 {
				t.Fatalf("error %d", code)
			}
		}
	}
	begin := func(t *testing.T, compact bool) (*vfs.Mem, *vfs.Injected, *fixture, client, string, string) {
		mem := vfs.NewMem()
		disk := vfs.Inject(mem)
		f := startSeeded(t, disk, 1, twoLogDirs)
		c := f.dial()
		configs := []string{"segment.bytes", "1048576"}
		if compact {
			configs = append(configs, "cleanup.policy", "compact")
		}
		c.create("t", 1, configs...)
		fill(c)
		from, to := c.other("t", 0)
		disk.Add(vfs.Rule{Kind: vfs.OpWrite, Path: to + "/*-future/*.log", After: 2, Err: syscall.ENOSPC}) // stalls the move
		if code := c.move("t", 0, to); code != 0 {
			t.Fatalf("error %d", code)
		}
		wait.Until(t, "a part is copied", func() bool { return c.logDirs("t", 0)["+"+to].size > 0 })
		return mem, disk, f, c, from, to
	}
	ends := func(t *testing.T, disk vfs.FS, to string) {
		t.Helper()
		f := startSeeded(t, disk, 2, twoLogDirs)
		c := f.dial()
		wait.Until(t, "the move has ended after the restart", func() bool {
			at := c.logDirs("t", 0)
			return len(at) == 1 && at[to].size > 0
		})
		topic, _ := f.node.Image().Topic("t")
		if got, _ := readAll(c, &topicLedger{name: "t", id: topic.ID}); len(got) != 40 {
			t.Errorf("%d records, want 40", len(got))
		}
		c.c.Close()
		f.stop()
	}
	t.Run("goes on after a restart", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			mem, _, f, c, _, to := begin(t, false)
			c.c.Close()
			f.stop()
			ends(t, mem, to)
		})
	})
	t.Run("goes on after a crash", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			mem, _, f, c, _, to := begin(t, false)
			c.c.Close()
			crashed := mem.CrashClone(nil)
			f.stop()
			ends(t, crashed, to)
		})
	})
	t.Run("begins again for a compacted topic", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			mem, _, f, c, _, to := begin(t, true)
			c.c.Close()
			f.stop()
			ends(t, mem, to)
		})
	})
	t.Run("is cancelled", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			mem, _, f, c, from, to := begin(t, false)
			if code := c.move("t", 0, from); code != 0 {
				t.Errorf("error %d", code)
			}
			wait.Until(t, "the copy is gone", func() bool {
				entries, _ := mem.ReadDir(to)
				for _, e := range entries {
					if strings.HasPrefix(e.Name(), "t-0") {
						return false
					}
				}
				return true
			})
			if at := c.logDirs("t", 0); len(at) != 1 || at[from].size == 0 {
				t.Errorf("it is in %v", at)
			}
			c.c.Close()
			f.stop()
		})
	})
	t.Run("ends with the topic", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			mem, _, f, c, from, to := begin(t, false)
			req := kmsg.NewPtrDeleteTopicsRequest()
			name := "t"
			req.Topics = []kmsg.DeleteTopicsRequestTopic{{Topic: &name}}
			req.TimeoutMillis = 10000
			if code := do[*kmsg.DeleteTopicsResponse](c, req, 6).Topics[0].ErrorCode; code != 0 {
				t.Fatalf("error %d", code)
			}
			wait.Until(t, "log and copy are on their way out", func() bool {
				for _, dir := range []string{from, to} {
					entries, _ := mem.ReadDir(dir)
					for _, e := range entries {
						if strings.HasPrefix(e.Name(), "t-0") && !strings.HasSuffix(e.Name(), "-delete") {
							return false
						}
					}
				}
				return true
			})
			c.c.Close()
			f.stop()
		})
	})
	t.Run("is shown", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			_, _, f, c, from, to := begin(t, false)
			at := c.logDirs("t", 0)
			copied := at["+"+to]
			log := at[from]
			if copied.lag <= 0 || copied.size <= 0 || copied.size >= log.size || log.lag != 0 {
				t.Errorf("%+v", at)
			}
			c.c.Close()
			f.stop()
		})
	})
	t.Run("survives the failure of its folder", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			_, disk, f, c, from, to := begin(t, false)
			disk.Add(vfs.Rule{Kind: vfs.OpAny, Path: to + "/*", Err: syscall.EIO})
			c.create("u", 2) // one partition is placed in the failing directory
			for p := range int32(2) {
				c.produceTo("u", p, "x")
			}
			if code := c.produceTo("t", 0, "still written"); code != 0 {
				t.Errorf("error %d", code)
			}
			wait.Until(t, "the future replica is no longer listed", func() bool { return len(c.logDirs("t", 0)) == 1 })
			if at := c.logDirs("t", 0); len(at) != 1 || at[from].size == 0 {
				t.Errorf("it is in %v", at)
			}
			c.c.Close()
			f.stop()
		})
	})
}

// replica.alter.log.dirs.io.max.bytes.per.second limits all moves together, and can be changed
// while they are in progress.
func TestMovesRespectTheRateLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := startSeeded(t, vfs.NewMem(), 1, twoLogDirs)
		c := f.dial()
		pace := func(bytesPerSecond string) {
			code := c.alter(ofBroker, "1", "replica.alter.log.dirs.io.max.bytes.per.second", bytesPerSecond)
			if code != 0 {
				t.Fatalf("error %d", code)
			}
		}
		pace("100000")
		for _, topic := range []string{"t", "u"} {
			c.create(topic, 1)
			for range 30 {
				if p := c.produce(topic, -1, build(plain(), strings.Repeat("y", 100_000))); p.ErrorCode != 0 {
					t.Fatalf("error %d", p.ErrorCode)
				}
			}
		}
		to := map[string]string{}
		started := time.Now()
		for _, topic := range []string{"t", "u"} {
			_, to[topic] = c.other(topic, 0)
			if code := c.move(topic, 0, to[topic]); code != 0 {
				t.Fatalf("error %d", code)
			}
		}
		copied := func() (bytes int64, moved bool) {
			moved = true
			for topic, dir := range to {
				at := c.logDirs(topic, 0)
				bytes += at["+"+dir].size + at[dir].size
				_, under := at["+"+dir]
				moved = moved && !under && len(at) == 1
			}
			return bytes, moved
		}
		// The rate allows a read of about 1 MiB at 0, 10, 20 and 30 s, so a sample at 30 s would race with the fourth.
		// Each of the two moves is ahead of the rate limit by one more read.
		time.Sleep(29 * time.Second)
		if bytes, moved := copied(); moved || bytes < 2_000_000 || bytes > 3_000_000+2<<20 {
			t.Errorf("%d bytes were copied in 29 s at 100,000 per second, and that was all: %v", bytes, moved)
		}
		pace("1000000")
		for _, moved := copied(); !moved; _, moved = copied() {
			time.Sleep(100 * time.Millisecond)
			if time.Since(started) > 5*time.Minute {
				t.Fatal("the moves do not end")
			}
		}
		if took := time.Since(started); took < 30*time.Second || took > 55*time.Second {
			t.Errorf("the moves took %v; without the second pace it would be a minute", took)
		}
		c.c.Close()
		f.stop()
	})
}

func TestDescribeLogDirsListsEveryLogDir(t *testing.T) {
	leak.Check(t)
	mem := vfs.NewMem()
	mem.SetSpace(1 << 30)
	props := maps.Clone(twoLogDirs)
	props["log.dirs"] = "/a,/b,/gone"
	props["cordoned.log.dirs"] = "/b"
	disk := vfs.Inject(mem, vfs.Rule{Kind: vfs.OpMkdir, Path: "/gone", Err: syscall.EROFS})
	f := start(t, disk, props)
	c := f.dial()
	c.create("t", 2)
	c.create("s", 1)
	c.produceTo("t", 1, "x")
	for version := int16(1); version <= 5; version++ {
		resp := do[*kmsg.DescribeLogDirsResponse](c, kmsg.NewPtrDescribeLogDirsRequest(), version)
		if len(resp.Dirs) != 3 || resp.ErrorCode != 0 {
			t.Fatalf("version %d: %+v", version, resp)
		}
		a := resp.Dirs[0]
		b := resp.Dirs[1]
		gone := resp.Dirs[2]
		if a.Dir != "/a" || a.ErrorCode != 0 || len(a.Topics) != 2 || a.Topics[0].Topic != "s" ||
			len(a.Topics[1].Partitions) != 2 || a.Topics[1].Partitions[1].Size == 0 || a.IsCordoned {
			t.Errorf("version %d: %+v", version, a)
		}
		if b.Dir != "/b" || b.ErrorCode != 0 || len(b.Topics) != 0 || b.IsCordoned != (version >= 5) {
			t.Errorf("version %d: %+v", version, b)
		}
		if gone.Dir != "/gone" || gone.ErrorCode != kerr.KafkaStorageError.Code {
			t.Errorf("version %d: %+v", version, gone)
		}
		if version >= 4 && (a.TotalBytes != 1<<30 || a.UsableBytes <= 0 || a.UsableBytes >= 1<<30) {
			t.Errorf("version %d: %d of %d bytes", version, a.UsableBytes, a.TotalBytes)
		}
	}
	c.c.Close()
}
