package storage

import (
	"errors"
	"path/filepath"
	"testing"

	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

// Kafka's retention removes segments without updating .ottla_durable.
func TestExtentsAreIgnoredAfterKafkaHasCrashed(t *testing.T) {
	for name, c := range map[string]struct {
		index, times int
		kafka        bool
	}{
		"preallocated indexes": {1 << 20, 1 << 20 / format.TimeEntrySize * format.TimeEntrySize, true},
		"zeroed small indexes": {24, 24, false},
		"zeroed large indexes": {format.IndexEntrySize << 14, format.TimeEntrySize << 14, false},
	} {
		for _, when := range []string{"clean stop", "crash"} {
			t.Run(name+" after a "+when, func(t *testing.T) {
				v := newVictim(t)
				v.suffer(when, func() {
					if err := vfs.RemoveIfExists(v.mem, filepath.Join(testRoot, format.CleanName)); err != nil {
						t.Fatal(err)
					}
					v.remove(
						format.SegmentName(0, format.LogSuffix),
						format.SegmentName(0, format.IndexSuffix),
						format.SegmentName(0, format.TimeSuffix),
					)()
					sink(t, v.mem, filepath.Join(partDir(), format.SegmentName(45, format.IndexSuffix)),
						make([]byte, c.index))
					sink(t, v.mem, filepath.Join(partDir(), format.SegmentName(45, format.TimeSuffix)),
						make([]byte, c.times))
				})
				if (v.l.Loss() == nil) != c.kafka || v.l.EndOffset() != 54 {
					t.Fatalf("the log has [%d, %d) and has lost %+v", v.l.StartOffset(), v.l.EndOffset(), v.l.Loss())
				}
				if !c.kafka {
					return
				}
				// The next crash happens while Ottla, not Kafka, is using the log directory.
				if err := errors.Join(v.l.Sync(t.Context()), v.f.SaveExtents()); err != nil {
					t.Fatal(err)
				}
				v.suffer("crash", v.remove(format.SegmentName(9, format.LogSuffix)))
				if v.l.Loss() == nil {
					t.Error("a missing segment is not noticed")
				}
			})
		}
	}
}
