package format

import (
	"fmt"
	"strings"

	"ottla.dev/ottla/internal/kafka/model"
)

const (
	gapPrefix  = "ottla-gap-"
	gapPattern = gapPrefix + "%d-%d"
)

// Gap is a position in a segment at which the replay of the write-ahead journal restored a write, although the synced
// bytes before it were missing. The disk may then have lost later writes too, while the restored batches make the end
// of the segment look intact.
//
// To pass that on to recovery, even across another crash, replay creates an empty file in the partition's directory.
// For example, ottla-gap-100-4096 marks byte 4096 of the segment with the base offset 100. See journal_gap.go in
// package storage.
type Gap struct {
	Segment model.Offset // base offset
	Pos     int64
}

// Name returns the name of the file that marks the gap.
func (g Gap) Name() string { return fmt.Sprintf(gapPattern, int64(g.Segment), g.Pos) }

// ParseGap returns the gap that a file with this name marks.
func ParseGap(name string) (g Gap, ok bool) {
	if !strings.HasPrefix(name, gapPrefix) { // Sscanf is too slow for every file of every log
		return Gap{}, false
	}
	_, err := fmt.Sscanf(name, gapPattern, &g.Segment, &g.Pos)
	// Sscanf ignores trailing text, so check that the name is exactly the marker's name.
	return g, err == nil && g.Name() == name
}
