package restore

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/tier/point"
	"ottla.dev/ottla/internal/tier/segment"
)

// Restored records keep their timestamps. If a backup from ten days ago is restored into a topic with a retention of
// seven days, the broker deletes the records within minutes of its start. This file predicts such deletions, so that
// the plan can warn of them, and selects the topics that get unlimited retention if the user sets Request.NoExpiry.

const (
	// expiryHorizon is how far ahead the prediction looks: an operator needs at least that long to start the cluster
	// and its consumers.
	expiryHorizon = time.Hour
	// peekBytes is how much is read of a stored run of batches to find the header of its first batch with records,
	// which may follow some empty batches.
	peekBytes = 4 << 10
)

// sqlReportsTopic has the periodic reports of the SQL runners. Only the latest reports matter, so their expiry is no
// loss.
const sqlReportsTopic = "_ottla_sql_status"

// keepsForEver reports whether the restore gives a topic retention.ms=-1.
func (a *Agreement) keepsForEver(topic string) bool {
	// An Agreement without a Parent comes from an earlier release, which does not exempt that topic. All nodes must get
	// the same metadata, so this node does not exempt it either.
	exempt := topic == sqlReportsTopic && a.Parent != ""
	return a.NoExpiry && a.restores(topic) && !model.InternalTopic(topic) && !exempt
}

// Expiry describes the restored records of a topic that retention may delete at once, or within an hour.
type Expiry struct {
	Topic      string  `json:"topic"`
	Partitions []int32 `json:"partitions"`
	// The records have timestamps from Oldest to Before. Both are zero if only retention.bytes deletes records.
	Oldest time.Time `json:"oldest,omitzero"`
	Before time.Time `json:"before,omitzero"`
	// ExcessBytes is how much the partitions have beyond retention.bytes.
	ExcessBytes int64 `json:"excess_bytes,omitempty"`
}

// Expiries returns what retention is about to delete in the new cluster, by topic name.
func (p *Plan) Expiries(ctx context.Context) ([]Expiry, error) {
	var parts []point.Partition
	for _, part := range p.Partitions {
		parts = append(parts, part.Partition)
	}
	return p.source.expiries(ctx, parts, p.TopicConfig)
}

// Expiries returns what retention is about to delete in a copy with these settings.
func (t *Topic) Expiries(ctx context.Context, settings config.Topic) ([]Expiry, error) {
	return t.source.expiries(ctx, t.Partitions, func(string) config.Topic { return settings })
}

// expiries returns the imminent deletions in the given partitions, by topic. It reads only the start of each partition,
// because retention deletes nothing after a record that it keeps.
func (s *source) expiries(
	ctx context.Context, parts []point.Partition, settingsOf func(topic string) config.Topic,
) ([]Expiry, error) {
	soon := time.Now().Add(expiryHorizon)
	var mu sync.Mutex
	byTopic := map[string]Expiry{}
	err := inParallel(ctx, parts, func(ctx context.Context, p point.Partition) error {
		settings := settingsOf(p.Topic)
		if !settings.Delete || p.Start == p.End || p.Topic == sqlReportsTopic {
			return nil
		}
		found := Expiry{Topic: p.Topic, Partitions: []int32{p.Index}, ExcessBytes: excessBytes(p, settings)}
		if settings.RetentionMs >= 0 {
			// Records with a timestamp below limit will have outlived retention.ms within the horizon.
			limit := soon.UnixMilli() - settings.RetentionMs
			if oldest, known := s.oldestTimestamp(ctx, p); known && oldest < limit {
				found.Oldest = time.UnixMilli(oldest).UTC()
				found.Before = time.UnixMilli(limit).UTC()
			}
		}

		if found.ExcessBytes > 0 || !found.Before.IsZero() {
			mu.Lock()
			defer mu.Unlock()
			byTopic[p.Topic] = found.merged(byTopic[p.Topic])
		}
		return nil
	})

	// The partitions were checked in parallel, so sort the results for a stable plan.
	var all []Expiry
	for _, e := range byTopic {
		slices.Sort(e.Partitions)
		all = append(all, e)
	}
	slices.SortStableFunc(all, func(a, b Expiry) int { return strings.Compare(a.Topic, b.Topic) })
	return all, err
}

// merged adds other partitions of the same topic.
func (e Expiry) merged(other Expiry) Expiry {
	e.Partitions = slices.Concat(e.Partitions, other.Partitions)
	e.ExcessBytes += other.ExcessBytes
	otherIsOlder := e.Oldest.IsZero() || other.Oldest.Before(e.Oldest)
	if !other.Oldest.IsZero() && otherIsOlder {
		e.Oldest = other.Oldest
		e.Before = other.Before
	}
	return e
}

// excessBytes returns by how much a partition exceeds retention.bytes. An excess of less than a segment counts as 0,
// because retention deletes whole segments.
func excessBytes(p point.Partition, settings config.Topic) int64 {
	excess := p.Bytes() + p.TieredBytes() - settings.RetentionBytes
	if settings.RetentionBytes < 0 || excess < int64(settings.SegmentBytes) {
		return 0
	}
	return excess
}

// oldestTimestamp returns the largest timestamp of a partition's first remote segment or batch. If that cannot be
// read, it returns the time of the point, and leaves the report of the damage to the copy.
func (s *source) oldestTimestamp(ctx context.Context, p point.Partition) (_ int64, known bool) {
	if p.Chain != nil {
		for e, err := range segment.Walk(ctx, s.store, p.Chain.Entries) {
			if err != nil {
				return s.Point.Time.UnixMilli(), true
			}
			if e.Level == 0 && e.End > p.Start && e.MaxTime >= 0 {
				return e.MaxTime, true
			}
		}
	}
	for _, piece := range p.Pieces {
		if piece.Size == 0 {
			continue
		}
		head := make([]byte, min(piece.Size, peekBytes))
		if objstore.ReadAt(ctx, s.store, piece.Object.Key(s.Point.Cluster), head, piece.Position) != nil {
			return s.Point.Time.UnixMilli(), true
		}
		if timestamp, found := firstTimestamp(head); found {
			return timestamp, timestamp >= 0
		}
	}
	return 0, false
}

// firstTimestamp returns the largest timestamp of the first batch with records whose header is in data.
func firstTimestamp(data []byte) (_ int64, found bool) {
	for b, err := range batch.All(data) {
		// data may end within a batch, but the header is enough.
		hasHeader := err == nil || (errors.Is(err, batch.ErrShort) && len(b) >= batch.HeaderSize)
		if hasHeader && b.Count() > 0 && !b.Control() {
			return b.MaxTimestamp(), true
		}
	}
	return 0, false
}
