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

const (
	// expiryHorizon is the time that an operator needs at least, to start the cluster and its consumers.
	expiryHorizon = time.Hour
	// peekBytes of a piece hold the header of its first batch with records, also after some placeholders.
	peekBytes = 4 << 10
)

// sqlReportsTopic has the periodic reports of the SQL runners, of which only the last matter.
const sqlReportsTopic = "_ottla_sql_status"

// keepsForEver reports whether the restore gives a topic retention.ms=-1.
func (a *Agreement) keepsForEver(topic string) bool {
	// An earlier release, which records no parent, has made no exception on the nodes that it has prepared.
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

// expiries needs only the start of each partition, because retention deletes nothing after a record that it keeps.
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

// excessBytes is 0 for less than a segment, because retention deletes whole segments.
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
		hasHeader := err == nil || (errors.Is(err, batch.ErrShort) && len(b) >= batch.HeaderSize)
		if hasHeader && b.Count() > 0 && !b.Control() {
			return b.MaxTimestamp(), true
		}
	}
	return 0, false
}
