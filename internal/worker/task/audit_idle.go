package task

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/connect"
)

// A consumer that has fallen behind the start of a log moves there without an error, and only its next record shows
// that. This file checks the partitions that have none.

// logStarts lacks what could not be listed, which a later listing tries again.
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
	// A rest follows idleAfter without records, so one listing precedes it. It ends if the log passes its position.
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

// awaitsResume reports whether a listing would resume a partition. Before checkStarts has passed its topic, an offset
// would hide that records are missing.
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
