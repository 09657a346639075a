package storage

import (
	"slices"
	"testing"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/vfs"
)

func TestMaxTimestampIgnoresDeletedRecords(t *testing.T) {
	times := []int64{90, 10, 80, 20, 70, 30, 40, 60, 50}
	for _, config := range []LogConfig{{SegmentBytes: 1 << 20}, {SegmentBytes: 100}} {
		dir := openLogDir(t, vfs.NewMem())
		l := openPart(t, dir, config)
		for chunk := range slices.Chunk(times, 3) {
			var builder batch.Builder
			builder.Reset(batch.Plain(0, 0))
			for _, ts := range chunk {
				builder.Add(ts, nil, nil)
			}
			b, err := builder.Build()
			if err != nil {
				t.Fatal(err)
			}
			lead(t, l, b)
		}
		for start := range times {
			if err := l.AdvanceStart(model.Offset(start)); err != nil {
				t.Fatal(err)
			}
			largest := slices.Max(times[start:])
			want := OffsetTime{Offset: model.Offset(slices.Index(times, largest)), Timestamp: largest}
			if got, ok, err := l.MaxTimestamp(l.EndOffset()); got != want || !ok || err != nil {
				t.Errorf("from offset %d: got %+v, %v, %v, want %+v", start, got, ok, err, want)
			}
		}
		closeLogDir(t, dir)
	}
}
