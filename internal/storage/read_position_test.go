package storage

import (
	"bytes"
	"encoding/binary"
	"errors"
	"os"
	"slices"
	"testing"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

// Reads of recent records are not verified, but the search for them passes over older batches.
func TestACorruptHeaderDoesNotDivertReadsOfLaterOffsets(t *testing.T) {
	const (
		batches     = 40 // more than there are hints
		victim      = 5
		wanted      = 10
		baseLowAt   = 4
		lastDeltaAt = 23
	)
	for name, c := range map[string]struct {
		at    int
		value uint32
	}{
		"base offset beyond the log":      {baseLowAt, 1 << 20},
		"base offset within the log":      {baseLowAt, wanted + 3},
		"base offset equal to the wanted": {baseLowAt, wanted},
		"last offset delta":               {lastDeltaAt, wanted},
	} {
		for _, asLimitFirst := range []bool{false, true} {
			mem := vfs.NewMem()
			l := openPart(t, openLogDir(t, mem), LogConfig{IndexInterval: 4096})
			one := plain(1, 1, "value")
			for range batches {
				lead(t, l, slices.Clone(one))
			}
			segment := format.SegmentPath(partDir(), 0, format.LogSuffix)
			want := readFile(t, mem, segment)[wanted*len(one):]
			overwrite(t, mem, segment, int64(victim*len(one)+c.at), binary.BigEndian.AppendUint32(nil, c.value))
			if asLimitFirst { // this read caches the position that it finds for its limit
				_, _ = readBytes(l, 0, wanted)
			}
			got, err := readBytes(l, wanted, batches)
			if !errors.Is(err, ErrCorrupt) && !bytes.Equal(got, want) {
				t.Errorf("%s: read %d bytes, want %d or ErrCorrupt: %v", name, len(got), len(want), err)
			}
		}
	}
}

func TestALookupByTimestampDoesNotReturnACorruptOffset(t *testing.T) {
	const batches = 10
	for victim := range int64(batches) {
		for _, base := range []uint64{0, batches - 1, 1 << 20} {
			mem := vfs.NewMem()
			l := openPart(t, openLogDir(t, mem), LogConfig{IndexInterval: 4096})
			for ts := range int64(batches) {
				lead(t, l, plain(1, ts, "value"))
			}
			segment := format.SegmentPath(partDir(), 0, format.LogSuffix)
			overwrite(t, mem, segment, victim*l.Size()/batches, binary.BigEndian.AppendUint64(nil, base))
			found, ok, err := l.OffsetForTime(victim, batches)
			if !errors.Is(err, ErrCorrupt) && (!ok || int64(found.Offset) != victim) {
				t.Errorf("batch %d with base offset %d: found %+v, %t, %v", victim, base, found, ok, err)
			}
		}
	}
}

func readBytes(l *Log, from, limit model.Offset) ([]byte, error) {
	c, err := l.Read(from, limit, 1<<20, true)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	data := make([]byte, c.Len())
	_, err = c.ReadAt(data, 0)
	return data, err
}

func overwrite(t *testing.T, fsys vfs.FS, name string, pos int64, data []byte) {
	t.Helper()
	f, err := fsys.OpenFile(name, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	_, err = f.WriteAt(data, pos)
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		t.Fatal(err)
	}
}
