package task

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/connect"
)

// This file extends the audit, which finds records that were deleted before a sink had read them, to partitions that
// deliver no records. Say a slow sink is at offset 2 when retention deletes the whole log up to offset 4. The consumer
// moves to 4 without an error, and only its next record would show the jump. That record may never come, so the audit
// lists the log start offsets in the background and compares them with the sink's positions.

// logStarts has the IDs and the log start offsets of topics. Errors only leave entries missing, and a later listing
// tries again.
type logStarts struct {
	topics  kadm.TopicDetails
	offsets kadm.ListedOffsets
}

func listStarts(ctx context.Context, admin *kadm.Client, topics []string) (listed logStarts) {
	listed.topics, _ = admin.ListTopics(ctx, topics...)
	listed.offsets, _ = admin.ListStartOffsets(ctx, topics...)
	return listed
}

// checkIdle uses a listing that has finished, or starts one if it is due. isEmpty means that the poll had no records.
func (a *audit) checkIdle(ctx context.Context, isEmpty bool) error {
	select {
	case listed := <-a.lister.result:
		a.lister.result = nil
		return a.checkListed(ctx, listed, isEmpty)
	default:
	}
	// A sink enters idle mode (see idleMode) after idleAfter without records, so this interval lets one listing run
	// first. Idle mode needs no further listings, because it ends if the log start passes the sink's position.
	if a.lister.result != nil || time.Since(a.lister.startedAt) < idleAfter {
		return nil
	}
	mayHaveMoved := isEmpty && a.task.idleMode.current() == nil
	topics := map[string]bool{}
	for tp, p := range a.partitions {
		if a.awaitsResume(tp) || (p.resumed && mayHaveMoved) {
			topics[tp.Topic] = true
		}
	}
	if len(topics) > 0 {
		admin := kadm.NewClient(a.task.client())
		a.lister.start(ctx, func(ctx context.Context) logStarts {
			return listStarts(ctx, admin, slices.Collect(maps.Keys(topics)))
		})
	}
	return nil
}

// awaitsResume reports whether a partition is ready for its first check. That check leads to a commit, so it must wait
// until checkStarts has accepted the topic: a committed offset would hide that earlier records are missing.
func (a *audit) awaitsResume(tp connect.TopicPartition) bool {
	return !a.partitions[tp].resumed && a.task.unchecked[tp.Topic] == 0
}

func (a *audit) checkListed(ctx context.Context, listed logStarts, isEmpty bool) error {
	for tp, p := range a.partitions {
		start, found := listed.offsets.Lookup(tp.Topic, tp.Partition)
		if !found || start.Err != nil || !listed.topics.Has(tp.Topic) || a.task.holds.isIncomplete(tp.Topic) {
			continue
		}
		// Only an empty poll shows that the consumer holds no records which it fetched before their deletion.
		if isDue := a.awaitsResume(tp) || (p.resumed && isEmpty); !isDue {
			continue
		}
		if err := a.check(ctx, tp, listed.topics[tp.Topic].ID, start.Offset); err != nil {
			return err
		}
	}
	return nil
}
