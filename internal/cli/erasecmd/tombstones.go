package erasecmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/erased"
	"ottla.dev/ottla/internal/metadata/erasure"
	"ottla.dev/ottla/internal/text/finding"
	"ottla.dev/ottla/internal/text/human"
)

// A tombstone has the person's key, but it cannot be erased at once: consumers need delete.retention.ms to read it. So
// the receipt stays pending while it exists. A header with the erasure's ID lets this file find it without the key, and
// add it to the same erasure later. The receipt then covers its bytes like those of any other record.
//
// Compaction may remove the tombstone first, while backups still have it. The erasure therefore stores its position
// too, and this file adds that position to the erasure in the same way.

const (
	erasureHeader = "ottla.erasure"

	tombstonePlace erasure.Kind = "tombstones"

	// clockSkew is how much earlier than an erasure's ID the brokers may have dated its tombstones.
	clockSkew = time.Hour
)

// erasureOf returns the erasure that has written a tombstone, or "" for any other record.
func erasureOf(r *kgo.Record) erasure.ID {
	if r.Value != nil {
		return ""
	}
	for _, header := range r.Headers {
		if header.Key != erasureHeader {
			continue
		}
		id := erasure.ID(header.Value)
		if _, valid := id.Time(); valid {
			return id
		}
	}
	return ""
}

// isSettled reports whether all replicas have applied an erasure. Until then its tombstones must stay: a follower may
// have an older value, which only the tombstone removes.
func isSettled(receipt erasure.Receipt) bool {
	return !slices.ContainsFunc(receipt.Places, func(p erasure.Place) bool {
		return p.Kind == erasure.Disks && p.Pending != ""
	})
}

// checkEarlierErasures finds out which of the tombstones that earlier commands have left may be erased.
func (s *search) checkEarlierErasures(ctx context.Context) error {
	byErasure := map[erasure.ID][]*version{}
	for _, t := range s.topics {
		for _, p := range t.partitions {
			for _, h := range p.keys.byKey {
				if v := h.current(); v != nil && v.erasure != "" {
					byErasure[v.erasure] = append(byErasure[v.erasure], v)
				}
			}
		}
	}
	for id, versions := range byErasure {
		receipt, err := s.admin.ErasureReceipt(ctx, id)
		wasInterrupted := errors.Is(err, kerr.ResourceNotFound)
		if err != nil && !wasInterrupted {
			return fmt.Errorf("cannot check the tombstones of erasure %s: %w", id, err)
		}
		for _, v := range versions {
			v.isSettled = isSettled(receipt)
			if wasInterrupted { // no receipt follows the tombstone, so it is replaced like that of any producer
				v.erasure = ""
			}
		}
	}
	return nil
}

// A tombstoneWatch follows the tombstones of one erasure. The field next of each partition is where the first one may
// be, and matches has the tombstones that the last update found.
type tombstoneWatch struct {
	*run
	id         erasure.ID
	stored     []erasure.Partition // the erasure's partitions when the watch began
	partitions []*partition
	// expiry has the time at which the last tombstone of each topic may be erased.
	expiry map[*topic]time.Time
	// removed has, as its Ranges, the tombstones that have left the log without being erased.
	removed []erasure.Partition
}

// tombstonesEnd returns the offset below which a partition's tombstones lie, or 0 if it has none. CompactBelow counts
// too, because a command may be interrupted before it has stored the tombstones' positions.
func tombstonesEnd(part erasure.Partition) int64 {
	end := part.CompactBelow
	for _, r := range part.Tombstones {
		end = max(end, r.End)
	}
	return int64(end)
}

// covers reports whether the watch reads all tombstones of an erasure. The erasure gains partitions while its command
// still runs, and when a topic is undeleted.
func (w *tombstoneWatch) covers(e erasure.Erasure) bool {
	return w != nil && slices.EqualFunc(w.stored, e.Partitions, func(a, b erasure.Partition) bool {
		return a.TopicID == b.TopicID && a.Name() == b.Name() && slices.Equal(a.Tombstones, b.Tombstones)
	})
}

// watchTombstones returns a watch of the erasure's partitions that may have tombstones.
func (r *run) watchTombstones(ctx context.Context, e erasure.Erasure) (*tombstoneWatch, error) {
	topics, err := r.describe(ctx, topicsOf(e))
	if err == nil {
		err = r.readPolicies(ctx, topics)
	}
	if err != nil {
		return nil, err
	}
	w := &tombstoneWatch{run: r, id: e.ID, stored: e.Partitions}
	topics = slices.DeleteFunc(topics, func(t *topic) bool {
		return !t.compacted && !slices.ContainsFunc(e.Partitions, func(p erasure.Partition) bool {
			return p.Topic == t.Name && tombstonesEnd(p) > 0
		})
	})
	if len(topics) == 0 {
		return w, nil
	}
	if err := checkRights(topics, kmsg.ACLOperationRead); err != nil {
		return nil, err
	}

	ctx, cancel := r.admin.Step(ctx)
	defer cancel()
	started, _ := e.ID.Time()
	// Without a start, the partition is read from its beginning.
	starts, _ := admin.ListEach(ctx, admin.OffsetsAt(r.admin.Kadm(), started.Add(-clockSkew)), namesOf(topics))
	ends, err := admin.ListEach(ctx, r.admin.Kadm().ListEndOffsets, namesOf(topics))
	if err != nil {
		return nil, err
	}
	for _, part := range e.Partitions {
		at := slices.IndexFunc(topics, func(t *topic) bool { return t.Name == part.Topic })
		if at < 0 {
			continue
		}
		p := &partition{topic: topics[at], index: part.Index, next: fetch.At(0)}
		if p.end, err = admin.OffsetOf(ends, part.Topic, part.Index); err != nil {
			return nil, err
		}
		if !p.topic.compacted {
			p.end = min(p.end, tombstonesEnd(part))
		}
		if start := admin.LookupOffset(starts, part.Topic, part.Index); start != nil {
			for _, r := range part.Tombstones { // a broker's clock may be further off than clockSkew
				*start = min(*start, int64(r.First))
			}
			p.next = fetch.At(*start)
		}
		w.partitions = append(w.partitions, p)
	}
	return w, nil
}

// update reads the tombstones again, and narrows each partition's range to them.
func (w *tombstoneWatch) update(ctx context.Context, e erasure.Erasure) error {
	err := w.readEach(ctx, w.partitions, func(ctx context.Context, p *partition, source *fetch.Topic) error {
		p.matches = nil
		at := p.next
		return w.read(ctx, fetch.ScanRange, source, p, &at, func(r *kgo.Record) error {
			if erasureOf(r) == w.id {
				p.matches = append(p.matches, positionOf(r))
				p.keys.watch(r.Key)
				p.lastWritten = r.Timestamp
			}
			return nil
		})
	})
	if err != nil {
		return err
	}
	w.partitions = slices.DeleteFunc(w.partitions, func(p *partition) bool { return len(p.matches) == 0 })
	w.expiry = map[*topic]time.Time{}
	for _, p := range w.partitions {
		p.next = fetch.At(int64(p.matches[0].First))
		p.end = int64(p.matches[len(p.matches)-1].End)
		if at := p.lastWritten.Add(p.topic.tombstoneLife); at.After(w.expiry[p.topic]) {
			w.expiry[p.topic] = at
		}
	}
	w.removed = nil
	for _, part := range e.Partitions {
		if ranges := w.removedIn(part); len(ranges) > 0 {
			w.removed = append(w.removed,
				erasure.Partition{TopicID: part.TopicID, Topic: part.Topic, Index: part.Index, Ranges: ranges})
		}
	}
	return nil
}

// removedIn returns the tombstones of a partition that are neither erased nor in the log.
func (w *tombstoneWatch) removedIn(part erasure.Partition) (removed []erased.Range) {
	known := part.Ranges
	for _, p := range w.partitions {
		if p.topic.Name == part.Topic && p.index == part.Index {
			known = slices.Concat(known, p.matches)
		}
	}
	set := erased.New(known...)
	for _, r := range part.Tombstones {
		for offset := r.First; offset < r.End; offset++ {
			if !set.Has(r.Epoch, offset) {
				removed = append(removed, erased.Record(r.Epoch, offset))
			}
		}
	}
	return removed
}

// eraseExpired adds the expired and the removed tombstones to the erasure, and reports whether there were any.
func (w *tombstoneWatch) eraseExpired(ctx context.Context) (bool, error) {
	now := time.Now()
	stays := func(p *partition) bool { return w.expiry[p.topic].After(now) }
	due := slices.DeleteFunc(slices.Clone(w.partitions), stays)
	// An interrupted command may have left values before a tombstone. They go with it, or they would be current again.
	if err := w.readEach(ctx, due, w.readHistories); err != nil {
		return false, err
	}
	e := erasure.Erasure{ID: w.id, Partitions: slices.Clone(w.removed)}
	for _, p := range due {
		var ranges []erased.Range
		for _, h := range p.keys.byKey {
			for _, v := range h.versions[:h.last(func(v version) bool { return v.matches })+1] {
				ranges = append(ranges, v.at)
			}
		}
		e.Partitions = append(e.Partitions, p.part(w.id, erased.New(append(ranges, p.matches...)...)))
	}
	if _, err := w.admin.Erase(ctx, e); err != nil {
		return false, fmt.Errorf("cannot erase the expired tombstones: %w", err)
	}
	w.partitions = slices.DeleteFunc(w.partitions, func(p *partition) bool { return !stays(p) })
	w.removed = nil
	return len(e.Partitions) > 0, nil
}

// places returns a pending place for each topic that has tombstones.
func (w *tombstoneWatch) places() (places []erasure.Place) {
	counts := map[*topic]int{}
	var topics []*topic
	for _, p := range w.partitions {
		if counts[p.topic] == 0 {
			topics = append(topics, p.topic)
		}
		counts[p.topic] += len(p.matches)
	}
	for _, t := range topics {
		pending := tombstonesLeft(counts[t], w.expiry[t], w.id)
		places = append(places, erasure.Place{Kind: tombstonePlace, Name: t.Name, Pending: pending})
	}
	for _, part := range w.removed {
		if !slices.ContainsFunc(places, func(p erasure.Place) bool { return p.Name == part.Topic }) {
			pending := fmt.Sprintf("tombstones with the key have left the log, but may have copies; "+
				"once the disks are done, run %s", finding.Ottla("erase --receipt %s --execute", w.id))
			places = append(places, erasure.Place{Kind: tombstonePlace, Name: part.Topic, Pending: pending})
		}
	}
	return places
}

// tombstonesLeft says when and how some tombstones of an erasure go.
func tombstonesLeft(n int, expiry time.Time, id erasure.ID) string {
	return fmt.Sprintf("%s with the key must stay until %s (%s); then, once the disks are done, run %s",
		human.Count(n, "tombstone", "tombstones"), human.Time(expiry.UnixMilli()), deleteRetention,
		finding.Ottla("erase --receipt %s --execute", id))
}
