package task

import (
	"context"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
)

// An operator may set a sink's offset outside the log, such as to 0 to read everything in a log that starts at 500. The
// sink's audit would then warn that offsets 0 to 499 were deleted unread. To prevent that, the REST handler marks such
// an offset in its commit metadata, and the audit reads the mark when the task starts.

// outsidePrefix starts the metadata of a marked offset. It is followed by the log start offset at the time of marking,
// because records that are deleted later are a real loss.
const outsidePrefix = "ottla-outside1:"

// outsideTimeout limits how long a partition that is offline delays the operator's request.
const outsideTimeout = 3 * time.Second

// MarkOutside sets the metadata of each offset that is outside its log. If the bounds of a log cannot be listed, its
// offset stays unmarked.
func MarkOutside(ctx context.Context, admin *kadm.Client, offsets kadm.Offsets) {
	ctx, cancel := context.WithTimeout(ctx, outsideTimeout)
	defer cancel()
	topics := offsets.TopicsSet().Topics()
	starts, _ := admin.ListStartOffsets(ctx, topics...)
	ends, _ := admin.ListEndOffsets(ctx, topics...)
	for _, offset := range offsets.Sorted() {
		start, hasStart := starts.Lookup(offset.Topic, offset.Partition)
		end, hasEnd := ends.Lookup(offset.Topic, offset.Partition)
		isListed := hasStart && hasEnd && start.Err == nil && end.Err == nil
		if isListed && (offset.At < start.Offset || offset.At > end.Offset) {
			offset.Metadata = outsidePrefix + strconv.FormatInt(start.Offset, 10)
			offsets[offset.Topic][offset.Partition] = offset
		}
	}
}

// parseOutside reads the metadata that MarkOutside has set.
func parseOutside(metadata string) (logStart int64, isOutside bool) {
	text, found := strings.CutPrefix(metadata, outsidePrefix)
	if !found {
		return 0, false
	}
	logStart, err := strconv.ParseInt(text, 10, 64)
	return logStart, err == nil
}
