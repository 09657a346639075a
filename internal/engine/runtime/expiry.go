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

// Expired windows get no tombstones, so compaction alone would let their changelog grow for ever. Kafka Streams relies
// on retention.ms for that, but the broker measures it by the wall clock. An application that processes last month's
// input writes changelog records with last month's timestamps, and the broker would delete them while their windows are
// still open.
//
// So these changelogs have unlimited retention, and each task calls DeleteRecords itself. It measures age by the
// store's time, which is the highest timestamp of the store's entries.

// expiryStep is how far a store's time advances, in milliseconds, before more records are deleted.
const expiryStep = 10 * 60 * 1000

// expiry is the progress of a task in deleting expired changelog records.
type expiry struct {
	next   time.Time     // the earliest time of the next attempt
	before map[int]int64 // for each store, the timestamp up to which a deletion has been attempted
}

// expire starts to delete the changelog records that a task's stores no longer need, if an attempt is due.
func (w *worker) expire(s *slot, now time.Time) {
	if now.Before(s.expiry.next) {
		return
	}
	for i, topic := range w.plan.Subs[s.sub].Changelogs {
		if topic < 0 || w.plan.Topics[topic].Retention == 0 {
			continue
		}
		t := &w.plan.Topics[topic]
		// A single entry with a timestamp in the future must not expire the current windows.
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
			// A failure only costs disk space, and the next attempt covers these records too. If a retriable error
			// lasts, the writes to the changelog report it.
			err := w.conn.deleteOlder(s.ctx, changelog, before)
			if err != nil && !retriable(err) && s.ctx.Err() == nil {
				w.log.Warn("cannot delete the expired records of a changelog", "topic", t.Name, "error", err)
			}
			return nil
		})
	}
}

// deleteOlder deletes the records of a partition that precede the first record at or after a timestamp.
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

// endTimedRetention sets retention.ms to -1 on a changelog that still has the timed retention with which it was
// created. Any other value is the user's choice, and stays.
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
