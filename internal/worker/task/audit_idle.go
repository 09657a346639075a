package task

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/connect"
)

// A consumer that has fallen behind the start of a log moves there without an error, and only its next record shows
// that. This file checks the partitions that have none.

// A startLister lists the start offsets in the background, because a partition that is offline would block the polls.
type startLister struct {
	startedAt time.Time
	result    chan logStarts // nil unless a listing is under way
	cancel    context.CancelFunc
	running   sync.WaitGroup
}

// logStarts lacks what could not be listed, which a later listing tries again.
type logStarts struct {
	topics  kadm.TopicDetails
	offsets kadm.ListedOffsets
}

func (l *startLister) start(ctx context.Context, admin *kadm.Client, topics []string) {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	result := make(chan logStarts, 1)
	l.startedAt = time.Now()
	l.result = result
	l.cancel = cancel
	l.running.Go(func() {
		defer cancel()
		var listed logStarts
		listed.topics, _ = admin.ListTopics(ctx, topics...)
		listed.offsets, _ = admin.ListStartOffsets(ctx, topics...)
		result <- listed
	})
}

// reset discards the listing that is under way, which may be of a topic that has been created again since.
func (l *startLister) reset() {
	if l.cancel != nil {
		l.cancel()
	}
	l.startedAt = time.Time{}
	l.result = nil
}

// stop ends the listing after the last poll.
func (l *startLister) stop() {
	if l.cancel != nil {
		l.cancel()
	}
	l.running.Wait()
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
	mayHaveMoved := isEmpty && a.task.rester.current() == nil
	topics := map[string]bool{}
	for tp, p := range a.partitions {
		if a.awaitsResume(tp) || (p.resumed && mayHaveMoved) {
			topics[tp.Topic] = true
		}
	}
	if len(topics) > 0 {
		a.lister.start(ctx, kadm.NewClient(a.task.client()), slices.Collect(maps.Keys(topics)))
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
		if !found || start.Err != nil || !listed.topics.Has(tp.Topic) {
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
