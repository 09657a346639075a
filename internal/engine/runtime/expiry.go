package runtime

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/engine/topology"
)

// The changelog of a store with a retention has no tombstones for expired entries. Its task deletes their records
// by the time of the store, because the wall clock is ahead of that while the input is old or quiet.

// expiryStep is how far a store's time advances, in milliseconds, before more records are deleted.
const expiryStep = 10 * 60 * 1000

// expiry is the progress of a task in deleting expired changelog records.
type expiry struct {
	next   time.Time     // of the next attempt
	before map[int]int64 // by store, the time up to which that has been tried
}

// expire starts to delete the records that a task's stores no longer need, if that is due.
func (w *worker) expire(s *slot, now time.Time) {
	if now.Before(s.expiry.next) {
		return
	}
	for i, topic := range w.plan.Subs[s.sub].Changelogs {
		if topic < 0 || w.plan.Topics[topic].Retention == 0 {
			continue
		}
		t := &w.plan.Topics[topic]
		storeTime := min(s.stores[i].highest, now.UnixMilli())
		before := storeTime - topology.RetentionMargin - t.Retention
		if before < s.expiry.before[i]+expiryStep {
			continue
		}
		if s.expiry.before == nil {
			s.expiry.before = map[int]int64{}
		}
		s.expiry.before[i] = before
		s.expiry.next = now.Add(purgeInterval)
		changelog := partitionID{t.Name, s.id.Partition}
		w.loop.background(func() func() error {
			if err := w.conn.deleteOlder(s.ctx, changelog, before); err != nil && s.ctx.Err() == nil {
				w.log.Warn("cannot delete the expired records of a changelog", "topic", t.Name, "error", err)
			}
			return nil
		})
	}
}

// deleteOlder deletes the records of a partition up to the first whose timestamp is at least the given one.
func (c *conn) deleteOlder(ctx context.Context, p partitionID, timestamp int64) error {
	ctx, cancel := context.WithTimeout(ctx, purgeInterval)
	defer cancel()
	offset, err := c.listOffset(ctx, p, timestamp, fetch.ReadCommitted)
	if err != nil || offset <= 0 {
		return err
	}
	offsets := kadm.Offsets{}
	offsets.AddOffset(p.topic, p.partition, offset, fetch.NoEpoch)
	resp, err := kadm.NewClient(c.cl).DeleteRecords(ctx, offsets)
	return needs("Delete", errors.Join(err, resp.Error()))
}

// endTimedRetention removes the retention.ms with which earlier releases have created a changelog. Any other value
// is the user's choice.
func endTimedRetention(c *conn, t *topology.Topic, retentionMs string) {
	if t.Retention == 0 || retentionMs != strconv.FormatInt(t.Retention+topology.RetentionMargin, 10) {
		return
	}
	unlimited := []kadm.AlterConfig{{Name: "retention.ms", Value: new("-1")}}
	responses, err := kadm.NewClient(c.cl).AlterTopicConfigs(c.ctx, unlimited, t.Name)
	for _, r := range responses {
		err = errors.Join(err, r.Err)
	}
	if err != nil {
		c.report(fmt.Errorf("cannot set retention.ms=-1 on topic %q, which can lose the windows of old input: %w",
			t.Name, needs("AlterConfigs", err)))
	}
}
