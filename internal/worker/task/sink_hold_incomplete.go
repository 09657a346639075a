package task

import (
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/data/change"
	"ottla.dev/ottla/internal/data/changetopic"
)

// Say a sink copies ten tables, and retention has deleted rows from the topic of one table before the sink has read
// them. Writing the rest of that topic would give a partial table, and failing the task would stop the other nine. So
// the task holds only the incomplete topic: it drops the fetched records, and checks periodically whether a new
// snapshot has made the topic complete.
//
// The task neither writes nor audits such a topic, so its offsets do not move, and the next task finds the same
// problem.

// errReopen makes Run start the sink again at once, without counting a failure. Only a new consumer fetches the dropped
// records of an incomplete topic again.
var errReopen = errors.New("a topic is complete again")

// holdIncomplete holds the topic that an error of sink.checkStart names. It returns any other error.
func (h *holds) holdIncomplete(err error) error {
	incomplete, ok := errors.AsType[*change.IncompleteError](err)
	if !ok || !h.enabled {
		return err
	}
	t := h.start(incomplete.Topic, err)
	t.records = nil
	t.recheck = func(ctx context.Context) error {
		return h.task.checkStart(ctx, incomplete.Topic, changetopic.Reader{})
	}
	return nil
}

func (h *holds) isIncomplete(topic string) bool {
	return h.topics[topic] != nil && h.topics[topic].recheck != nil
}

// dropIncomplete removes the records of incomplete topics from a poll.
func (h *holds) dropIncomplete(fetches kgo.Fetches) {
	for _, fetch := range fetches {
		for i, topic := range fetch.Topics {
			if h.isIncomplete(topic.Topic) {
				fetch.Topics[i].Partitions = nil
			}
		}
	}
}

// recheck returns errReopen once an incomplete topic has all rows.
func (h *holds) recheck(ctx context.Context, topic string) error {
	if err := h.topics[topic].recheck(ctx); err != nil {
		h.task.Env.Log.Debug("the topic is still held", "topic", topic, "error", err)
		return nil
	}
	h.release(topic)
	return errReopen
}
