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

// Gap is a position in a segment at which the journal's replay restored an entry, although the
// synced bytes before it were missing. An empty file in the partition's directory marks it.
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
	return g, err == nil && g.Name() == name
}
