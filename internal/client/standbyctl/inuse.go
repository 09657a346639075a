package standbyctl

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/text/human"
)

// An operator has tried a failover while the applications went on in the source, and runs `failback` to get back to
// normal. That would stop the applications' writes, and remove all that they have written since. So the plan of a
// failback counts these records, and a failback first watches the source.

// watchTime is how long a failback watches the former source for new records.
const watchTime = 5 * time.Second

// InUseError means that a failback is refused, because producers still write to the former source.
type InUseError struct {
	// Partitions has the partitions that have got records, by topic.
	Partitions map[string][]int32
}

func (e *InUseError) Error() string {
	return "the source is still in use: it has just got records in " + human.Partitions(e.Partitions)
}

var errFound = errors.New("found")

// checkUnused returns an InUseError if some topics get records in the source.
func (p *Pair) checkUnused(ctx context.Context, s *survey, topics []string) error {
	topics = slices.DeleteFunc(topics, func(name string) bool { return s.there.topics[name].State.RejectsWrites() })
	if len(topics) == 0 {
		return nil
	}
	p.Observe.report(Progress{Step: Watch})
	before, err := p.awaitLogs(ctx, topics)
	if err != nil {
		return err
	}
	ends := map[model.TopicPartition]int64{}
	for _, l := range before {
		ends[l.TopicPartition] = l.end
	}
	if err := retry.Sleep(ctx, watchTime); err != nil {
		return err
	}
	after, err := p.awaitLogs(ctx, topics)
	if err != nil {
		return err
	}
	written := map[string][]int32{}
	for _, l := range after {
		// A source that has just restarted appends the markers of the transactions that have timed out.
		added := p.Source.topic(l.Topic).read(l.Partition, fetch.ReadUncommitted, ends[l.TopicPartition], l.end)
		switch err := each(ctx, added, stopAtData); {
		case errors.Is(err, errFound):
			written[l.Topic] = append(written[l.Topic], l.Partition)
		case err != nil:
			return err
		}
	}
	if len(written) > 0 {
		return &InUseError{Partitions: written}
	}
	return nil
}

func stopAtData(r *kgo.Record) error {
	if r.Attrs.IsControl() {
		return nil
	}
	return errFound
}

// awaitLogs is Cluster.logs for a source that has just returned, and may still be electing leaders.
func (p *Pair) awaitLogs(ctx context.Context, topics []string) ([]sourceLog, error) {
	return request(ctx, p.Source, p.Wait, func(ctx context.Context) ([]sourceLog, error) {
		return p.Source.logs(ctx, topics)
	})
}

// A counter is the Saver of a plan.
type counter map[string]int64

func (c counter) Add(r *kgo.Record) error {
	c[r.Topic]++
	return nil
}

func (counter) Commit() error { return nil }

// countRemoved adds to a plan how many records a failback would save and remove if it ran now.
func (p *Pair) countRemoved(ctx context.Context, s *survey, topics []string, plan *Failback) error {
	if len(topics) == 0 {
		return nil
	}
	logs, err := p.awaitLogs(ctx, topics)
	if err != nil {
		return err
	}
	if err := p.compare(ctx, s, logs); err != nil {
		return err
	}
	var undecided int64
	for i := range logs { // a plan ends no transaction, and so can read only up to the first that is open
		undecided += logs[i].end - logs[i].stable
		logs[i].end = logs[i].stable
	}
	if undecided > 0 {
		plan.Warnings = append(plan.Warnings, fmt.Sprintf("up to %s more would be removed, which open transactions "+
			"keep from being counted", human.Count(undecided, "record", "records")))
	}
	counts := counter{}
	if err := p.save(ctx, logs, counts); err != nil {
		return err
	}
	plan.Removed = counts
	return nil
}
