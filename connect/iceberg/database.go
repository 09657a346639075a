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

// With a name format, one sink keeps a table for each table of a database. This file finds the table of a record, and
// keeps the error of one table from stopping the others.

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
	names  map[origin]string
	// unopened has, by topic, the tables that have records of the topic but could not be opened.
	unopened map[string][]string

	copiedAt time.Time // when the last row of a first copy arrived; zero after a commit
	caughtUp bool      // since then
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
	// Compaction keeps a tombstone without its delete event, and a repair writes such tombstones too.
	if c.tombstone && s.database.format.needsSource() {
		tables, err := k.tablesWith(ctx, r.Origin.Topic, nil)
		if err != nil || len(tables) < 2 {
			return tables, err
		}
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
	if tables, cached := k.tablesByTopic[r.Origin.Topic]; cached && !slices.Contains(tables, t) {
		k.tablesByTopic[r.Origin.Topic] = append(tables, t)
	}
	if c.code == rowchange.Snapshotted || (t.buffered == 0 && t.isEmpty()) {
		s.database.copiedAt = time.Now()
		s.database.caughtUp = false
	}
	s.router.matched = append(s.router.matched[:0], t)
	return s.router.matched, nil
}

// concernsOneTable reports whether the other tables can go on after an error of a table, while a restart of the task
// would not help.
func (s *sink) concernsOneTable(err error) bool {
	ofTask := []error{
		iceberg.ErrUnavailable, iceberg.ErrCommitUnknown, iceberg.ErrConflict, errOtherWriter, errNoDiscovery,
		context.Canceled, context.DeadlineExceeded,
	}
	isOfTask := slices.ContainsFunc(ofTask, func(target error) bool { return errors.Is(err, target) })
	return err != nil && s.database != nil && !isOfTask && s.upserts.store.Err() == nil
}

// isRead reports whether the task reads a topic of a table.
func (s *sink) isRead(t *table) bool {
	for key := range t.offsets.Partitions {
		if s.resumed[partitionOfKey(key)] != nil {
			return true
		}
	}
	return len(t.sources) > 0
}

// noteUnopened postpones the error of a table until a record needs the table. The user may have removed its topic
// from the sink.
func (d *database) noteUnopened(name string, o offsets) {
	for key := range o.Partitions {
		if topic := partitionOfKey(key).Topic; !slices.Contains(d.unopened[topic], name) {
			d.unopened[topic] = append(d.unopened[topic], name)
		}
	}
}

// openPostponed tries again to open the tables of a topic that were passed to noteUnopened.
func (s *sink) openPostponed(ctx context.Context, topic string) error {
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
