package standbysim

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/metadata/mirror"
)

// A view is what clients see of a cluster in which no transaction is open.
type view struct {
	logs map[partition]*partitionLog
	// offsets are those of the group.
	offsets map[partition]int64
}

type partitionLog struct {
	start, end int64
	// all has the records that read_uncommitted gives, and the markers.
	all, committed []*kgo.Record
}

func (v view) partitions() []partition {
	return slices.SortedFunc(maps.Keys(v.logs), func(a, b partition) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
}

func (w *world) awaitView(s *site) (v view) {
	w.await("M4: reading "+s.name, func() (err error) {
		v, err = w.read(s)
		return err
	})
	return v
}

func (w *world) read(s *site) (view, error) {
	ctx, cancel := context.WithTimeout(w.ctx, roundTimeout)
	defer cancel()
	client := s.client()
	defer client.Close()
	v := view{logs: map[partition]*partitionLog{}}
	ranges, err := admin.ListOffsetRanges(ctx, kadm.NewClient(client), topicNames())
	if err != nil {
		return v, err
	}
	for _, p := range s.partitions() {
		start, startErr := admin.OffsetOf(ranges.Starts, p.Topic, p.Partition)
		stable, stableErr := admin.OffsetOf(ranges.Stable, p.Topic, p.Partition)
		end, endErr := admin.OffsetOf(ranges.Ends, p.Topic, p.Partition)
		if err := cmp.Or(startErr, stableErr, endErr); err != nil {
			return v, fmt.Errorf("%v: %w", p, err)
		}
		if stable < end {
			return v, fmt.Errorf("a transaction is open in %v at offset %d", p, stable)
		}
		v.logs[p] = &partitionLog{start: start, end: end}
	}
	for _, p := range v.partitions() {
		l := v.logs[p]
		if l.all, err = l.fetch(ctx, client, p, fetch.Options{
			Isolation:   fetch.ReadUncommitted,
			KeepControl: true,
		}); err != nil {
			return v, err
		}
		if l.committed, err = l.fetch(ctx, client, p, fetch.Options{Isolation: fetch.ReadCommitted}); err != nil {
			return v, err
		}
	}
	v.offsets, err = groupOffsets(ctx, client, allOffsets)
	return v, err
}

func (l *partitionLog) fetch(
	ctx context.Context, client *kgo.Client, p partition, opts fetch.Options,
) (records []*kgo.Record, _ error) {
	cluster := fetch.Via(client)
	topic := fetch.NewTopic(cluster, p.Topic)
	opts.MaxWait = 100 * time.Millisecond
	for at := fetch.At(l.start); at.Offset < l.end; {
		result := topic.Fetch(ctx, p.Partition, at, opts)
		cluster.NewDecoder(1<<30).Decode(&result, func(_ fetch.Kind, batch []*kgo.Record) {
			records = append(records, batch...)
		})
		if result.Err != nil || !result.Advanced() {
			return nil, fmt.Errorf("%v cannot be read at offset %d: %w", p, at.Offset, result.Err)
		}
		at = result.Cursor.Position()
	}
	return records, nil
}

// Which of the group's offsets are read. Only those that a standby has written have no leader epoch.
const (
	allOffsets    = false
	copiedOffsets = true
)

func groupOffsets(ctx context.Context, client *kgo.Client, onlyCopied bool) (map[partition]int64, error) {
	fetched, err := kadm.NewClient(client).FetchOffsets(kadm.RequireStable(ctx), group)
	offsets := map[partition]int64{}
	fetched.Each(func(o kadm.OffsetResponse) {
		if !onlyCopied || o.LeaderEpoch == fetch.NoEpoch {
			offsets[partition{Topic: o.Topic, Partition: o.Partition}] = o.At
		}
	})
	return offsets, cmp.Or(err, fetched.Error())
}

// difference returns the first way in which a copy does not equal its source.
func (w *world) difference(source, copied view) error {
	if !maps.Equal(source.offsets, copied.offsets) {
		return fmt.Errorf("the group has the offsets %v in the source, and %v in the standby",
			source.offsets, copied.offsets)
	}
	if len(source.logs) != len(copied.logs) {
		return fmt.Errorf("the source has %v, and the standby %v", source.partitions(), copied.partitions())
	}
	for _, p := range source.partitions() {
		theirs := source.logs[p]
		ours := copied.logs[p]
		// What a former source has deleted stays so, although the cluster that has taken over had not followed yet.
		if ours.end != theirs.end || ours.start < theirs.start || ours.start > theirs.start && p.Topic != events {
			return fmt.Errorf("%v has the offsets %d to %d in the source, and %d to %d in the standby",
				p, theirs.start, theirs.end, ours.start, ours.end)
		}
		compacted := w.kinds[p.Topic].compacted
		err := cmp.Or(
			compareRecords(theirs.all, ours.all, ours.start, compacted),
			compareRecords(theirs.committed, ours.committed, ours.start, compacted),
			compareRecords(current(theirs.committed), current(ours.committed), ours.start, false),
		)
		if err != nil {
			return fmt.Errorf("%v: %w", p, err)
		}
	}
	return nil
}

// compareRecords compares two logs from an offset on. If they are compacted, either may lack records.
func compareRecords(source, copied []*kgo.Record, from int64, compacted bool) error {
	sides := map[int64][2]string{}
	for side, records := range [][]*kgo.Record{source, copied} {
		for _, r := range records {
			both := sides[r.Offset]
			both[side] = fmt.Sprintf("record %s %q %q of producer %d at %d", idOf(r), r.Key, r.Value,
				mirror.CopiedProducerID(r.ProducerID), r.Timestamp.UnixMilli())
			sides[r.Offset] = both
		}
	}
	for _, offset := range slices.Sorted(maps.Keys(sides)) {
		both := sides[offset]
		isRemoved := compacted && (both[0] == "" || both[1] == "")
		if offset >= from && both[0] != both[1] && !isRemoved {
			return fmt.Errorf("at offset %d, the source has [%s], and the standby [%s]", offset, both[0], both[1])
		}
	}
	return nil
}

// lastByKey returns the last record of each key.
func lastByKey(records []*kgo.Record) map[string]*kgo.Record {
	last := map[string]*kgo.Record{}
	for _, r := range records {
		last[string(r.Key)] = r
	}
	return last
}

// current returns the last record of each key, unless that is a tombstone.
func current(records []*kgo.Record) []*kgo.Record {
	return slices.DeleteFunc(slices.Collect(maps.Values(lastByKey(records))), func(r *kgo.Record) bool {
		return r.Value == nil
	})
}
