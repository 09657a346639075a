package iceberg

import (
	"context"
	"errors"
	"slices"
	"time"

	"ottla.dev/ottla/connect"
	rowchange "ottla.dev/ottla/internal/data/change"
	"ottla.dev/ottla/internal/iceberg"
)

// With a name format such as "lake.${source.table}", one sink copies a whole database: it keeps an Iceberg table for
// each source table. This file finds the table of a record, and keeps the error of one table from stopping the others.
// If the catalog denies access to lake.orders, only the topic of that table waits.
//
// The initial load of a table (its "first copy") is committed as soon as the sink has caught up, so that the user does
// not wait a whole commit interval for the first rows.

const (
	// maxCachedNames bounds database.names, whose keys come from records.
	maxCachedNames = 100_000
	// copyPause is how long no row of a first copy must have arrived before its commit. A sink that is faster than
	// the source's snapshot catches up all the time, and should not write a small file each time.
	copyPause = time.Second
)

// A database is the state of a sink with a name format.
type database struct {
	format *nameFormat
	names  map[origin]string // caches format.expand
	// unopened has, by topic, the tables that have records of the topic but could not be opened.
	unopened map[string][]string

	copiedAt time.Time // when the last row of a first copy arrived; zero after a commit
	caughtUp bool      // the task has reached the end of its partitions since copiedAt
}

// newDatabase returns nil if the config has no name format.
func newDatabase(cfg connect.Config) *database {
	format := nameFormatOf(cfg)
	if format == nil {
		return nil
	}
	return &database{format: format, names: map[origin]string{}, unopened: map[string][]string{}}
}

func (d *database) nameOf(r *connect.SinkRecord, c *change) (string, error) {
	o := origin{Topic: r.Topic, TableID: c.source.TableID()}
	if name, cached := d.names[o]; cached {
		return name, nil
	}
	name, err := d.format.expand(o)
	if err != nil {
		return "", badRecord(err)
	}
	if len(d.names) >= maxCachedNames {
		clear(d.names)
	}
	d.names[o] = name
	return name, nil
}

// hasCopied reports whether a first copy is waiting only for its commit.
func (d *database) hasCopied() bool {
	return d.caughtUp && !d.copiedAt.IsZero() && time.Since(d.copiedAt) >= copyPause
}

// routeByName returns the table of the current record.
func (k *upsertTask) routeByName(ctx context.Context, r *connect.SinkRecord) ([]*table, error) {
	s := k.sink
	c := &k.change
	// A tombstone has no source field that could name its table, so the table is found by the topic. A tombstone gets
	// here only without its delete event: compaction has removed the event, or the source has written the tombstone on
	// its own to repair the topic.
	if c.tombstone && s.database.format.needsSource() {
		tables, err := k.tablesWith(ctx, r.Origin.Topic, nil)
		if err != nil || len(tables) < 2 {
			return tables, err
		}
		// The topic feeds several tables, which may have unrelated rows with this key. routeTombstone guards against
		// deleting them all.
		return k.routeTombstone(tables, []string{"source", "table"})
	}

	name, err := s.database.nameOf(r, c)
	if err != nil {
		return nil, err
	}
	t, err := s.table(ctx, name)
	if err != nil {
		return nil, err
	}
	// Keep the cache current, so that a tombstone later in this Put finds the table.
	if tables, cached := k.tablesByTopic[r.Origin.Topic]; cached && !slices.Contains(tables, t) {
		k.tablesByTopic[r.Origin.Topic] = append(tables, t)
	}
	// A row of the source's snapshot, or the first record of an empty table, belongs to a first copy.
	if c.code == rowchange.Snapshotted || (t.buffered == 0 && t.isEmpty()) {
		s.database.copiedAt = time.Now()
		s.database.caughtUp = false
	}
	s.router.matched = append(s.router.matched[:0], t)
	return s.router.matched, nil
}

// concernsOneTable reports whether an error affects only one table of a database, so that the other tables can
// continue. It is false for errors that a restart of the task may resolve, and for a failure of the temporary store
// that all tables share.
func (s *sink) concernsOneTable(err error) bool {
	ofTask := []error{
		iceberg.ErrUnavailable, iceberg.ErrCommitUnknown, iceberg.ErrConflict, errOtherWriter, errNoDiscovery,
		context.Canceled, context.DeadlineExceeded,
	}
	isOfTask := slices.ContainsFunc(ofTask, func(target error) bool { return errors.Is(err, target) })
	return err != nil && s.database != nil && !isOfTask && s.upserts.store.Err() == nil
}

// isRead reports whether the task still consumes a partition from which the table has records.
func (s *sink) isRead(t *table) bool {
	for key := range t.offsets.Partitions {
		if s.resumed[partitionOfKey(key)] != nil {
			return true
		}
	}
	return len(t.sources) > 0
}

// noteUnopened remembers a table that could not be opened, under the topics in its offsets. The error is postponed
// until a record needs the table, because the user may have removed the table's topic from the sink.
func (d *database) noteUnopened(name string, o offsets) {
	for key := range o.Partitions {
		if topic := partitionOfKey(key).Topic; !slices.Contains(d.unopened[topic], name) {
			d.unopened[topic] = append(d.unopened[topic], name)
		}
	}
}

// retryUnopened tries again to open the tables of a topic that were passed to noteUnopened.
func (s *sink) retryUnopened(ctx context.Context, topic string) error {
	if s.database == nil {
		return nil
	}
	for _, name := range s.database.unopened[topic] {
		if _, err := s.table(ctx, name); err != nil {
			return err
		}
	}
	delete(s.database.unopened, topic)
	return nil
}
