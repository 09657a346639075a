package mirror

import (
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/data/loss"
	"ottla.dev/ottla/internal/metadata/gap"
)

// position is where copying continues in a partition.
type position struct {
	next    int64  // -1 if nothing is known
	topicID string // of the topic to which next refers; "" if it is unknown
	epoch   *int32 // the leader epoch of the record before next; nil if it is unknown
}

// verifiable reports whether the partition's leader can find where its log diverges from what was
// copied (KIP-320). Without a topic ID, the epoch could be that of a deleted topic.
func (p position) verifiable() bool { return p.epoch != nil && *p.epoch >= 0 && p.topicID != "" }

func positionOf(o storedOffset) position {
	if o.Offset < -1 || o.Offset == -1 && o.TopicID == "" {
		return position{next: -1}
	}
	return position{o.Offset + 1, o.TopicID, o.LeaderEpoch}
}

// mayLackOnlyMarker reports whether the one offset that was deleted before the range s may have been a transaction
// marker. Java's MirrorMaker stores only the offset of the last record, which such a marker follows.
func (p position) mayLackOnlyMarker(s span) bool {
	isForeign := p.next >= 0 && p.topicID == "" && p.epoch == nil
	return isForeign && p.next+1 == s.start
}

// resume returns the offset at which to continue in a partition that has the range s. reset is
// auto.offset.reset. If that offset does not follow the last one, gap describes why, and missed is
// the number of offsets that will never be copied.
func (p position) resume(s span, reset string) (next, missed int64, gap string) {
	next = s.start
	if reset == "latest" {
		next = s.readable
	}
	switch {
	case p.next < 0:
		return next, 0, ""
	case p.topicID != "" && s.id != "" && p.topicID != s.id:
		return next, s.gaps.Count(0, next), fmt.Sprintf("the topic was recreated (its ID changed from %s to %s)",
			p.topicID, s.id)
	case p.next > s.end && !p.verifiable(): // otherwise the consumer finds where the logs diverge
		return next, 0, fmt.Sprintf(
			"the partition ends at offset %d, before the next offset to copy, %d, so the topic was recreated or its log was truncated",
			s.end, p.next)
	case p.next < s.start && s.gaps.Count(p.next, s.start) == 0:
		return s.start, 0, ""
	case p.mayLackOnlyMarker(s):
		return s.start, 0, fmt.Sprintf(
			"offset %d was deleted from the source cluster before it was read; it may have been only a transaction marker",
			p.next)
	case p.next < s.start:
		return next, s.gaps.Count(p.next, next), fmt.Sprintf(
			"offsets %d to %d were deleted from the source cluster before they were copied; raise the topic's retention",
			p.next, s.start-1)
	}
	return p.next, 0, ""
}

// partition is a source partition of a task.
type partition struct {
	topicPartition
	remote string
	key    connect.SourcePartition

	// Only the copying goroutine uses these.
	losses       loss.Ledger
	storedLosses string // storedOffset.Losses

	// The copying goroutine writes these with sourceTask.mu held, and may read them without it.
	position
	gaps     gap.List
	consumed bool      // the consumer has it
	retryAt  time.Time // before which it is left out after an error

	// end is the latest known high watermark. The last stable offset would hide from the lag the committed records
	// that wait behind an open transaction. It is guarded by sourceTask.mu.
	end int64
}

// stored returns the source offset from which a restart continues at next.
func (p *partition) stored(next int64) connect.Position {
	offset := storedOffset{Offset: next - 1, TopicID: p.topicID, LeaderEpoch: p.epoch, Losses: p.storedLosses}
	return connect.Position{Partition: p.key, Offset: offset}
}

// outdated reports whether the consumer must be replaced, now that the partition has the range s.
func (p *partition) outdated(s span, now time.Time) bool {
	switch {
	case s.err != nil:
		return p.consumed && errors.Is(s.err, kerr.UnknownTopicOrPartition)
	case !p.consumed:
		return !now.Before(p.retryAt)
	}
	return s.id != "" && s.id != p.topicID
}
