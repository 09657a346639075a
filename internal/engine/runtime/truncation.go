package runtime

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/engine/topology"
)

// After an unclean leader election, a log that a task has read up to offset 100 may be truncated to 90, and then grow
// to 110. Offset 100 looks valid, but continuing there would skip ten new records. So a position includes the leader
// epoch of the last batch that was read, and the leader reports where that epoch ends (KIP-320). That offset, here 90,
// is the divergence. The task continues there, and reports the loss.

// validate confirms a cursor with the leader of its partition. If the log was truncated below it, validate
// returns a cursor at the divergence, and the truncation.
func (c *conn) validate(ctx context.Context, cursor fetch.Cursor) (fetch.Cursor, *fetch.TruncationError, error) {
	p := partitionID{cursor.Topic, cursor.Partition}
	// The position has a newer epoch than the cached leader, so the metadata is stale.
	if cursor.Position().Epoch > c.leader(p).Epoch {
		if err := c.retry(ctx, c.refresh); err != nil {
			return cursor, nil, err
		}
	}
	var truncation *fetch.TruncationError
	err := c.retry(ctx, func() (err error) {
		cursor, err = c.cluster.Validate(c.ctx, c.leader(p), cursor)
		if found, ok := errors.AsType[*fetch.TruncationError](err); ok {
			truncation = found
			return nil
		}
		return p.wrap(c.refreshAfter(needs("Describe", err)))
	})
	return cursor, truncation, err
}

// rewind makes a task continue an input at the divergence. The results of the lost records have been written and cannot
// be taken back, so the loss is reported, or stops the task at its next commit.
func (w *worker) rewind(s *slot, input int, truncation *fetch.TruncationError) {
	processed := s.task.Position(input) > truncation.Divergence
	s.task.Rewind(input, truncation.Divergence)
	// Processed records of a repartition topic are deleted up to this offset. The offsets from the divergence on now
	// belong to new records, which must stay.
	s.purge[input] = min(s.purge[input], truncation.Divergence)
	in := &s.location.inputs[input]
	if processed && w.stopsAtLoss(s, in.partitionID, in.committed, truncation) {
		return
	}
	cause := w.reportTruncation(in.partitionID, truncation,
		fmt.Sprintf("continuing at offset %d, and the results may include the lost records", truncation.Divergence))
	s.task.ReportLoss(cause)
}

// stopsAtLoss reports whether a truncation ends the run, and then sets slot.lost. The task commits nothing more, so its
// next start finds the same truncation.
//
// The position that the task last committed for the partition identifies the loss, so an entry that stays in the
// configuration does not cover the next loss too. The offsets of the truncation would not do, because a running task
// and its next start can find different ones.
func (w *worker) stopsAtLoss(s *slot, p partitionID, committed fetch.Position, truncation *fetch.TruncationError) bool {
	loss := fmt.Appendf(nil, "%d %d %d", p.partition, committed.Offset, committed.Epoch)
	acceptance := fmt.Sprintf("%s:truncated:%08x", p.topic, crc32.ChecksumIEEE(loss))
	hasState := slices.ContainsFunc(w.plan.Topics, func(t topology.Topic) bool {
		return t.Role == topology.ChangelogRole
	})
	if !w.cfg.StopAtLoss || !hasState || slices.Contains(w.cfg.AcceptChanges, acceptance) {
		return false
	}
	// The cause is not wrapped, so that no caller takes it for a failure that a retry can cure.
	s.lost = fmt.Errorf("%s, so the state no longer matches the input; %s to compute the state again; to go on "+
		"with the state as it is, add %q to Config.AcceptChanges",
		p.wrap(truncation).Error(), w.layout.ResetAdvice(), acceptance)
	return true
}

// reportTruncation adds a truncation to the status and the log, and returns its description.
func (a *App) reportTruncation(p partitionID, truncation *fetch.TruncationError, consequence string) string {
	text := p.wrap(fmt.Errorf("%w; %s", truncation, consequence)).Error()
	a.count(func(s *Status) {
		s.Truncations++
		s.LastTruncation = text
		s.LastError = errors.New(text)
	})
	a.log.Error("log truncation: records that were read have been lost; "+consequence,
		"topic", p.topic, "partition", p.partition, "offset", truncation.Offset,
		"divergence", truncation.Divergence, "exact", truncation.Exact)
	return text
}

// checkTopicIDs returns an abortError if the topic of an offset has been deleted or replaced, as of the last refresh.
// Offsets are committed by topic name, so a new topic would get the old topic's offset, and its first records would be
// skipped. If the deletion is confirmed, session.monitor stops the application.
func (c *conn) checkTopicIDs(offsets positions) error {
	for p, position := range offsets {
		if now := c.topic(p.topic); len(now.Leaders) == 0 || now.ID != position.topicID {
			return abortError{p.wrap(fetch.ErrTopicDeleted)}
		}
	}
	return nil
}
