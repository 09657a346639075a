package storage

import (
	"slices"
	"testing"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

func FuzzEpochEnds(f *testing.F) {
	f.Add([]byte("0\n1\n0 9\n"))
	f.Add([]byte("0\n3\n0 0\n4 10\n7 10\n"))
	f.Add([]byte("0\n2\n5 0\n4 10\n"))
	f.Fuzz(func(t *testing.T, text []byte) {
		got, err := format.ParseEpochs(text)
		if err != nil {
			return
		}
		e := epochs(got)
		for _, x := range got {
			if asked, end := e.end(x.Epoch, 1<<62); asked != x.Epoch || end < x.Start {
				t.Errorf("epoch %d ends at %d, %d", x.Epoch, asked, end)
			}
		}
	})
}

// A segment and indexes with arbitrary contents must open after an unclean shutdown, and then read
// as complete batches without an error.
func FuzzRecovery(f *testing.F) {
	var whole []byte
	base := model.Offset(0)
	for i := range 4 {
		b := produced(1, 0, int32(2*i), 2, 5)
		b.SetBaseOffset(base)
		base = b.NextOffset()
		whole = append(whole, b...)
	}
	marker := batch.EndTxnMarker(model.Producer{ID: 1}, false, 0, 6)
	marker.SetBaseOffset(base)
	f.Add(whole, []byte{}, []byte{}, []byte{})
	f.Add(append(slices.Clone(whole), marker...), []byte{0, 0, 0, 1, 0, 0, 0, 0}, make([]byte, 24), make([]byte, 34))
	f.Add(whole[:len(whole)-3], make([]byte, 4096), make([]byte, 100), []byte("x"))
	f.Add(append(slices.Clone(whole), make([]byte, 500)...), []byte{}, []byte{}, []byte{})
	f.Fuzz(func(t *testing.T, log, index, times, snapshot []byte) {
		mem := vfs.NewMem()
		if err := mem.MkdirAll("/log", 0o755); err != nil {
			t.Fatal(err)
		}
		for name, data := range map[string][]byte{
			format.LogSuffix: log, format.IndexSuffix: index, format.TimeSuffix: times, format.SnapshotSuffix: snapshot,
		} {
			if err := vfs.WriteFileSync(mem, "/log/00000000000000000000"+name, data, 0o644); err != nil {
				t.Fatal(err)
			}
		}
		s := NewSyncer(SyncerConfig{FS: mem, Path: "/"})
		defer s.Close()
		l, err := OpenLog("/log", LogOptions{}, s)
		if err != nil {
			t.Fatal(err)
		}
		got := contents(t, l, 0, 1)
		end := model.Offset(0)
		for _, b := range got {
			if b.BaseOffset() < end {
				t.Errorf("batch at %d after %d", b.BaseOffset(), end)
			}
			end = b.NextOffset()
		}
		if end != l.EndOffset() {
			t.Errorf("end %d, batches end at %d", l.EndOffset(), end)
		}
		_, _, _ = l.OffsetForTime(5, end) // the records may be invalid, but must not cause a panic
		if err := l.SetLeaderEpoch(max(0, latest(l))); err == nil {
			if a := put(l, &Append{Batch: plain(1, 1, "x"), Epoch: max(0, latest(l))}); a.Err != nil || a.Base != end {
				t.Errorf("append: %v at %d", a.Err, a.Base)
			}
		}
		if err := l.Close(); err != nil {
			t.Fatal(err)
		}
	})
}

// Files are not scanned after a clean shutdown, so they may contain anything. No content may cause
// a panic or an infinite loop.
func FuzzCleanStart(f *testing.F) {
	var whole []byte
	for i := range 3 {
		b := plain(2, 5, "x")
		b.SetBaseOffset(model.Offset(2 * i))
		whole = append(whole, b...)
	}
	f.Add(whole, []byte{0, 0, 0, 1, 0, 0, 0, 0}, make([]byte, 12), []byte{})
	f.Add(whole, []byte{0, 0, 0, 1, 0x7f, 0, 0, 0}, []byte("123456789012"), make([]byte, 34))
	f.Fuzz(func(t *testing.T, log, index, times, txns []byte) {
		mem := vfs.NewMem()
		if err := mem.MkdirAll("/log", 0o755); err != nil {
			t.Fatal(err)
		}
		for name, data := range map[string][]byte{
			format.LogSuffix: log, format.IndexSuffix: index, format.TimeSuffix: times, format.TxnSuffix: txns,
		} {
			if err := vfs.WriteFileSync(mem, "/log/00000000000000000000"+name, data, 0o644); err != nil {
				t.Fatal(err)
			}
		}
		s := NewSyncer(SyncerConfig{FS: mem, Path: "/"})
		defer s.Close()
		l, err := OpenLog("/log", LogOptions{Clean: true}, s)
		if err != nil {
			return
		}
		for from := range min(l.EndOffset(), 20) {
			if c, err := l.Read(from, l.EndOffset(), 100, true); err == nil {
				c.Close()
			}
		}
		_, _, _ = l.OffsetForTime(5, l.EndOffset())
		_, _, _ = l.MaxTimestamp(l.EndOffset())
		_, _ = l.Aborted(0, 10)
		_ = l.TruncateTo(l.EndOffset() / 2)
		_ = l.Close()
	})
}
