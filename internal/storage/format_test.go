package storage

import (
	"bytes"
	"context"
	"encoding/binary"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

func fileNames(t *testing.T, fsys vfs.FS, dir string) []string {
	t.Helper()
	entries, err := fsys.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, e := range entries {
		names = append(names, e.Name())
	}
	slices.Sort(names)
	return names
}

// After a clean shutdown, a log directory and a partition contain the same files as in Kafka. The
// time index has a final entry, the indexes are trimmed to their entries, and the snapshot is named
// after the log end offset.
func TestFilesAfterACleanStop(t *testing.T) {
	mem := vfs.NewMem()
	f := openLogDir(t, mem)
	l := openPart(t, f, LogConfig{})
	lead(t, l, produced(7, 2, 0, 3, 1000))
	lead(t, l, plain(1, 900, "older"))
	err := f.CheckpointHighWatermarks(func(yield func(model.TopicPartition, model.Offset) bool) { yield(testPart, 4) })
	if err != nil {
		t.Fatal(err)
	}
	if err := l.AdvanceStart(2); err != nil {
		t.Fatal(err)
	}
	closeLogDir(t, f)
	if got, want := fileNames(t, mem, testRoot), []string{
		".kafka_cleanshutdown", ".ottla", ".ottla_durable", "log-start-offset-checkpoint", "meta.properties",
		"orders-3",
		"recovery-point-offset-checkpoint", "replication-offset-checkpoint",
	}; !slices.Equal(got, want) {
		t.Errorf("folder has %q, want %q", got, want)
	}
	if got, want := fileNames(t, mem, partDir()), []string{
		"00000000000000000000.index", "00000000000000000000.log", "00000000000000000000.timeindex",
		"00000000000000000004.snapshot", "leader-epoch-checkpoint", "partition.metadata",
	}; !slices.Equal(got, want) {
		t.Errorf("partition has %q, want %q", got, want)
	}
	for name, want := range map[string]string{
		"/data/.kafka_cleanshutdown":                    `{"version":0,"brokerEpoch":14}`,
		"/data/recovery-point-offset-checkpoint":        "0\n1\norders 3 4\n",
		"/data/replication-offset-checkpoint":           "0\n1\norders 3 4\n",
		"/data/log-start-offset-checkpoint":             "0\n1\norders 3 2\n",
		"/data/orders-3/leader-epoch-checkpoint":        "0\n1\n0 2\n",
		"/data/orders-3/partition.metadata":             "version: 0\ntopic_id: " + testTopic.String(),
		"/data/orders-3/00000000000000000000.index":     "",
		"/data/orders-3/00000000000000000000.timeindex": "\x00\x00\x00\x00\x00\x00\x03\xea\x00\x00\x00\x02",
	} {
		if got := string(readFile(t, mem, name)); got != want {
			t.Errorf("%s is %q, want %q", name, got, want)
		}
	}
	if n := len(readFile(t, mem, partDir(), "partition.metadata")); n != 43 {
		t.Errorf("partition.metadata has %d bytes, Kafka's has 43", n)
	}
}

// As in Kafka, an index entry with a batch's last offset and position is added after more than
// index.interval.bytes, together with a time index entry for the largest timestamp.
func TestIndexBytes(t *testing.T) {
	mem := vfs.NewMem()
	f := openLogDir(t, mem)
	const interval = 400
	l := openPart(t, f, LogConfig{IndexInterval: interval, SegmentBytes: 4000})
	type seg struct {
		base                        int64
		index, times                []byte
		size, since, maxTime, maxAt int64
		lastTime                    int64
	}
	var segs []*seg
	end := int64(0)
	stamps := []int64{5, 9, 3, 30, 30, 12, 40, 2}
	for i := range 120 {
		b := plain(1+i%4, stamps[i%len(stamps)]+int64(i), strings.Repeat("v", i%50))
		size := int64(len(b))
		n := int64(1 + i%4)
		var s *seg
		if len(segs) > 0 {
			s = segs[len(segs)-1]
		}
		if s == nil || s.size+size > 4000 {
			if s != nil && s.maxTime > s.lastTime {
				s.times, _ = binary.Append(s.times, binary.BigEndian, struct {
					T int64
					O int32
				}{s.maxTime, int32(s.maxAt - s.base)})
			}
			s = &seg{base: end, maxTime: -1, lastTime: -1}
			segs = append(segs, s)
		}
		last := end + n - 1
		if b.MaxTimestamp() > s.maxTime {
			s.maxTime = b.MaxTimestamp()
			s.maxAt = last
		}
		if s.since > interval {
			s.index, _ = binary.Append(s.index, binary.BigEndian, [2]int32{int32(last - s.base), int32(s.size)})
			if s.maxTime > s.lastTime {
				s.times, _ = binary.Append(s.times, binary.BigEndian, struct {
					T int64
					O int32
				}{s.maxTime, int32(s.maxAt - s.base)})
				s.lastTime = s.maxTime
			}
			s.since = 0
		}
		s.since += size
		s.size += size
		end += n
		lead(t, l, b)
	}
	if s := segs[len(segs)-1]; s.maxTime > s.lastTime {
		s.times, _ = binary.Append(s.times, binary.BigEndian, struct {
			T int64
			O int32
		}{s.maxTime, int32(s.maxAt - s.base)})
	}
	closeLogDir(t, f)
	check := func(how string) {
		t.Helper()
		for _, s := range segs {
			o := model.Offset(s.base)
			if got := readFile(t, mem, l.name(o, format.IndexSuffix)); !bytes.Equal(got, s.index) {
				t.Errorf("%s: index of %d\n%x\nwant\n%x", how, s.base, got, s.index)
			}
			if got := readFile(t, mem, l.name(o, format.TimeSuffix)); !bytes.Equal(got, s.times) {
				t.Errorf("%s: time index of %d\n%x\nwant\n%x", how, s.base, got, s.times)
			}
			if got := int64(len(readFile(t, mem, l.name(o, format.LogSuffix)))); got != s.size {
				t.Errorf("%s: log of %d has %d bytes, want %d", how, s.base, got, s.size)
			}
		}
	}
	if len(segs) < 3 || len(segs[0].index) < 24 {
		t.Fatalf("the test is too small: %d segments", len(segs))
	}
	check("written")
	// Indexes rebuilt by recovery are identical.
	for _, s := range segs {
		for _, suffix := range []string{format.IndexSuffix, format.TimeSuffix} {
			if err := mem.Remove(l.name(model.Offset(s.base), suffix)); err != nil {
				t.Fatal(err)
			}
		}
	}
	f = openLogDir(t, mem)
	openPart(t, f, LogConfig{IndexInterval: interval, SegmentBytes: 4000})
	closeLogDir(t, f)
	check("made anew")
}

// The entry has Kafka's encoding for producer 3, data at offset 12, marker at 13 and last stable
// offset 14. Only aborted transactions have an entry.
func TestTxnIndexBytes(t *testing.T) {
	mem := vfs.NewMem()
	f := openLogDir(t, mem)
	l := openPart(t, f, LogConfig{})
	lead(t, l, plain(12, 1, "x"))
	lead(t, l, transacted(3, 0, 0, 1, 5))
	if o, ok := l.UnstableOffset(); !ok || o != 12 {
		t.Errorf("unstable %d, %v", o, ok)
	}
	lead(t, l, batch.EndTxnMarker(model.Producer{ID: 3}, false, 0, 6))
	if _, ok := l.UnstableOffset(); ok {
		t.Error("still unstable")
	}
	want, _ := binary.Append(nil, binary.BigEndian, struct {
		V          int16
		P, F, L, S int64
	}{0, 3, 12, 13, 14})
	if got := readFile(t, mem, partDir(), "00000000000000000000.txnindex"); !bytes.Equal(got, want) {
		t.Errorf("got  %x\nwant %x", got, want)
	}
	// Until the marker is below the high watermark the transaction is undecided.
	for high, stable := range map[model.Offset]model.Offset{5: 5, 12: 12, 13: 12} {
		if got := l.LastStable(high); got != stable {
			t.Errorf("LastStable(%d) = %d, want %d", high, got, stable)
		}
	}
	if got := l.LastStable(14); got != 14 {
		t.Errorf("LastStable(14) = %d", got)
	}
	// A committed transaction has no index entry.
	lead(t, l, transacted(3, 0, 1, 1, 5))
	lead(t, l, batch.EndTxnMarker(model.Producer{ID: 3}, true, 0, 6))
	got, err := l.Aborted(0, 100)
	if err != nil || len(got) != 1 || got[0].Producer != 3 || got[0].First != 12 || got[0].Last != 13 {
		t.Errorf("aborted %+v", got)
	}
	if got, err := l.Aborted(14, 100); err != nil || len(got) != 0 {
		t.Errorf("aborted after 14: %+v", got)
	}
	if got, err := l.Aborted(0, 12); err != nil || len(got) != 0 {
		t.Errorf("aborted before 12: %+v", got)
	}
}

func TestSegmentsRollByTimeAndSize(t *testing.T) {
	mem := vfs.NewMem()
	var now atomic.Int64 // the goroutines that sync read it too
	now.Store(1_000_000)
	c := testLogDirConfig(mem)
	c.Now = func() time.Time { return time.UnixMilli(now.Load()) }
	f, err := OpenLogDir(c)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close(-1)
	l := openPart(t, f, LogConfig{SegmentMs: 100})
	bases := func() (b []model.Offset) {
		for _, s := range l.segments {
			b = append(b, s.base)
		}
		return b
	}
	for _, ts := range []int64{1000, 1100, 900, 1101, 1150, 2000} { // rolls at 1101 and 2000
		lead(t, l, plain(1, ts, "x"))
	}
	if got := bases(); !slices.Equal(got, []model.Offset{0, 3, 5}) {
		t.Errorf("segments %v", got)
	}
	lead(t, l, plain(1, -1, "no time")) // a batch without a timestamp counts as old, never as new
	now.Add(time.Hour.Milliseconds())
	lead(t, l, plain(1, -1, "no time"))
	if got := bases(); !slices.Equal(got, []model.Offset{0, 3, 5}) {
		t.Errorf("segments %v", got)
	}
	if err := l.TruncateAll(100); err != nil {
		t.Fatal(err)
	}
	lead(t, l, plain(1, -5, "no time"))
	now.Add(time.Second.Milliseconds())
	lead(t, l, plain(1, -5, "no time")) // rolls by wall clock time
	if got := bases(); !slices.Equal(got, []model.Offset{100, 101}) {
		t.Errorf("segments %v", got)
	}
	l.SetConfig(LogConfig{SegmentBytes: 300})
	for range 4 {
		lead(t, l, plain(1, 1, strings.Repeat("y", 100)))
	}
	if got := bases(); len(got) != 5 {
		t.Errorf("segments %v", got)
	}
	if a := put(l, &Append{Batch: plain(1, 1, strings.Repeat("y", 300))}); a.Err == nil || a.Base != model.NoOffset {
		t.Errorf("a batch larger than a segment: %v at %d", a.Err, a.Base)
	}
	if err := l.Sync(context.Background()); err != nil {
		t.Fatal(err)
	}
	l.SetConfig(LogConfig{IndexBytes: 16, IndexInterval: -1})
	for i := range 6 {
		lead(t, l, plain(1, int64(10+i), "z"))
	}
	if got := bases(); len(got) < 7 {
		t.Errorf("full indexes do not roll: segments %v", got)
	}
}
