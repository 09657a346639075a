package quorum

import (
	"context"
	"fmt"
	"slices"

	pb "go.etcd.io/raft/v3/raftpb"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
)

// This file is the last stage of every metadata change. Once Raft has committed an entry, such as the records of a
// CreateTopics request, each controller appends the entry's batches to the metadata log and publishes the resulting
// image, the in-memory form of the metadata. The leader then sends the response. It reuses the image that it computed
// for the proposal, whereas a follower decodes and replays the records.
//
// Everything here runs on the loop goroutine (loop.go). The numbered invariants are in quorum.go.

// apply applies committed entries, in order, to the metadata log and the image.
func (q *Quorum) apply(ctx context.Context, entries []*pb.Entry) error {
	c := &q.core
	for _, e := range entries {
		data, m, err := readEntry(e)
		if err != nil {
			return err
		}
		l := c.leading
		// A term has only one leader, so an entry of the term in which this node leads was proposed here.
		own := l != nil && e.GetTerm() == l.term
		if m != nil && m.changed <= c.changed {
			m = nil // already in effect before the restart
		}
		if m != nil {
			if err := q.persistMembers(ctx, m); err != nil {
				return err
			}
		}
		// The empty entry with which Raft starts a term has no proposal. A membership change does have a proposal, with
		// replies to send, even if it has no data.
		if len(data) > 0 || e.GetType() != pb.EntryNormal {
			if err := q.applyData(ctx, e.GetTerm(), data, own); err != nil {
				return fmt.Errorf("applying raft entry %d of term %d: %w", e.GetIndex(), e.GetTerm(), err)
			}
		}
		c.applied = position{e.GetIndex(), e.GetTerm()}
		if m != nil {
			q.applyMembers(m)
			l = c.leading // nil if this node was demoted
			own = own && l != nil
		}

		// A leader's first two entries, the empty entry and the LeaderChange batch, each move it one phase toward
		// serving requests. A follower that has applied an entry of the current term has everything that earlier
		// leaders committed, so it may report the high watermark (invariant Q6).
		switch {
		case own && l.phase == opening:
			l.phase = opened
		case own && l.phase == announcing:
			l.phase = announced
		case !own && l == nil && e.GetTerm() == c.term:
			q.meta.setKnown(true)
		}
	}
	return nil
}

// applyData appends an entry's batches to the metadata log. If this leader proposed the entry, it
// also sends the waiting replies.
func (q *Quorum) applyData(ctx context.Context, term uint64, data []byte, own bool) error {
	c := &q.core
	var p *proposal
	if own {
		// Raft commits in the order of proposal, so the entry belongs to the oldest proposal in flight.
		l := c.leading
		if len(l.inFlight) == 0 {
			return fmt.Errorf("BUG: committed entry of this leader's term has no proposal")
		}
		p = l.inFlight[0]
		l.inFlight[0] = nil
		l.inFlight = l.inFlight[1:]
		l.bytes -= len(p.data)
		if p.members != nil {
			l.changing = false
		}
		if p.base != c.end {
			return fmt.Errorf("BUG: proposal for offset %d is applied at offset %d", p.base, c.end) // invariant Q5
		}
	}
	if len(data) == 0 { // only learners changed
		p.send()
		return nil
	}
	if err := q.appendMeta(ctx, data, epochOf(term)); err != nil {
		return err
	}
	if p != nil {
		c.img = p.img
		q.cfg.Controller.Replay(p.delta)
		q.meta.publish(p.img, p.delta, c.end)
		// The replies go last, so that a caller finds its own change in the published image.
		p.send()
		return nil
	}
	img, delta, err := replay(q.cfg.Codecs, c.img, data)
	if err != nil {
		return err
	}
	c.img = img
	q.cfg.Controller.Replay(delta)
	q.meta.publish(img, delta, c.end)
	return nil
}

// appendMeta appends an entry's batches to the metadata log. Batches that the log already has are
// skipped after their offsets are checked.
func (q *Quorum) appendMeta(ctx context.Context, data []byte, epoch model.Epoch) error {
	c := &q.core
	var ends []int
	from := 0
	at := 0
	next := c.end
	have := q.meta.log.EndOffset()
	for b, err := range batch.All(data) {
		if err != nil {
			return fmt.Errorf("%w: at byte %d of %d: %w", ErrCorrupt, at, len(data), err)
		}
		if b.BaseOffset() != next || b.LeaderEpoch() != epoch {
			// invariant Q5
			return fmt.Errorf("BUG: batch at offset %d of epoch %d, expected %d of epoch %d",
				b.BaseOffset(), b.LeaderEpoch(), next, epoch)
		}
		at += len(b)
		next = b.NextOffset()
		c.last = b.MaxTimestamp()
		if b.Control() {
			if err := q.learnVoters(b); err != nil {
				return err
			}
		}
		if next <= have {
			from = at
			continue
		}
		ends = append(ends, at-from)
	}
	if len(ends) > 0 {
		err := whileFull(ctx, q.cfg.Log, func() error { return appendAll(q.meta.log, data[from:], ends) })
		if err != nil {
			return fmt.Errorf("metadata log: %w", err)
		}
	}
	c.end = next
	c.moved = q.cfg.Now()
	c.snapshots.bytes += int64(len(data))
	return nil
}

// learnVoters updates the voters' addresses from a control batch of the metadata log. Membership
// itself changes only through configuration change entries.
func (q *Quorum) learnVoters(b batch.Batch) error {
	c := &q.core
	if err := c.logged.learn(q.cfg.Codecs, b); err != nil {
		return err
	}
	q.meta.setLineage(c.logged.epochs)
	m := c.members
	// Other goroutines read the current slice, so the addresses change in a copy.
	m.voters = slices.Clone(m.voters)
	readdress(m.voters, c.logged.voters)
	if !slices.Equal(m.voters, c.voters) {
		q.setMembers(m)
		q.publishStatus()
	}
	return nil
}

// replay applies consecutive batches to an image.
func replay(codecs *batch.Codecs, from *image.Image, data []byte) (*image.Image, *image.Delta, error) {
	img := from
	sum := &image.Delta{From: from, To: from}
	err := eachBatch(data, func(b batch.Batch) error {
		next, delta, err := replayBatch(codecs, img, b)
		if err != nil {
			return err
		}
		img = next
		sum = sum.Merge(delta)
		return nil
	})
	return img, sum, err
}

// replayBatch applies one batch to an image. A control batch has no metadata records, and only advances the image's
// offset.
func replayBatch(codecs *batch.Codecs, img *image.Image, b batch.Batch) (*image.Image, *image.Delta, error) {
	recs, err := decodeBatch(codecs, b)
	if err != nil {
		return nil, nil, err
	}
	if b.Control() {
		next := img.At(b.LastOffset(), b.LeaderEpoch())
		return next, &image.Delta{From: img, To: next}, nil
	}
	return img.Apply(b.BaseOffset(), b.LeaderEpoch(), recs)
}
