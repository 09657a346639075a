package iceberg

import (
	"context"
	"fmt"
	"slices"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
)

// If records are routed to tables by a column, an update can move a row. When the region of customer 1 changes from eu
// to us, the record goes to the table db.us, and db.eu would keep a stale row. So the sink looks for the ID in the
// topic's other tables, and deletes the row there.
//
// But a topic can also have unrelated rows with one ID for different tables, which must all stay. By default the sink
// moves a row only if it can tell that the row is the same, and otherwise fails and asks the user to set
// routeChangeProperty.

// The values of routeChangeProperty.
const (
	routeChangeAuto = "auto"
	routeChangeMove = "move"
	routeChangeKeep = "keep"
)

// A routeMove is the effect of a record on the tables to which it is not routed.
type routeMove struct {
	from []*table // the tables that have the record's row and must delete it
	// superseded is set if one of the tables has had a later change of the row.
	superseded bool
}

// mayMove reports whether the current record can have another route than earlier records of its row.
func (k *upsertTask) mayMove() bool {
	c := &k.change
	path := k.sink.router.field
	changesRow := c.op == opUpsert || c.op == opDelete
	// A delete without a value in the route field goes to all tables of its topic anyway.
	if !k.routed || k.routeChange == routeChangeKeep || !changesRow {
		return false
	}
	return routeCanChange(c, path)
}

// routeCanChange reports whether the route field is a column that is not part of the key.
func routeCanChange(c *change, path []string) bool {
	return routesByColumn(c, path) && fieldAt(c.key.value, rowPath(path)) == nil
}

// planMove looks for the row of the current record outside its destinations.
func (k *upsertTask) planMove(
	ctx context.Context, r *connect.SinkRecord, destinations []*table,
) (m routeMove, _ error) {
	if !k.mayMove() {
		return routeMove{}, nil
	}
	tables, err := k.tablesWith(ctx, r.Origin.Topic, destinations)
	// tables includes the destinations, so equal lengths mean that there is no other table to search.
	if err != nil || len(tables) == len(destinations) {
		return routeMove{}, err
	}
	if k.sink.router.dynamic {
		// In dynamic routing a row is in only one table. If the destination has it, as for most updates, no search is
		// needed.
		if stays, _, err := destinations[0].mode.(*upserter).find(ctx); stays || err != nil {
			return routeMove{}, err
		}
	}
	for _, t := range tables {
		u := t.mode.(*upserter)
		if slices.Contains(destinations, t) || u.isOfOtherSource() {
			continue
		}
		hasRow, superseded, err := u.find(ctx)
		if err == nil && (hasRow || superseded) {
			err = u.checkSameRow(ctx, r)
		}
		if err != nil {
			return routeMove{}, fmt.Errorf("table %s: %w", t.settings.name, err)
		}
		m.superseded = m.superseded || superseded
		if hasRow {
			m.from = append(m.from, t)
		}
	}
	return m, nil
}

// tablesWith returns the tables that have had records of a topic, plus the destinations of the current record.
func (k *upsertTask) tablesWith(ctx context.Context, topic string, destinations []*table) (_ []*table, err error) {
	tables, cached := k.tablesByTopic[topic]
	if !cached {
		if tables, err = k.sink.tablesOf(ctx, topic); err != nil {
			return nil, err
		}
	}
	for _, t := range destinations {
		if !slices.Contains(tables, t) {
			tables = append(tables, t)
		}
	}
	k.tablesByTopic[topic] = tables
	return tables, nil
}

// find reports whether the table has a row that the current record changes, or a later change of its key.
func (u *upserter) find(ctx context.Context) (hasRow, superseded bool, err error) {
	if err := u.refreshState(); err != nil {
		return false, false, err
	}
	key, err := u.changedKey(ctx, &u.task.change)
	if key == nil || err != nil {
		return false, false, err
	}
	if superseded, err = u.isSuperseded(ctx, key, u.task.version()); superseded || err != nil {
		return false, superseded, err
	}
	// Tables are committed one by one, so after a crash this table can be ahead of the record. Its row may then come
	// from a later record, and must stay.
	if u.hasPassed() {
		return false, false, nil
	}
	_, hasRow, err = u.current(ctx, key)
	return hasRow, false, err
}

// hasPassed reports whether the table's committed offsets are beyond the current record.
func (u *upserter) hasPassed() bool {
	return u.table.offsets.Partitions[u.task.partition.key].covers(u.task.at)
}

// leftAllTables reports whether a record that is being read again moved its row to a route that matches no table. This
// table must then remember the time of the change, because no other table does. Otherwise an older change that arrives
// late would bring the row back.
func (u *upserter) leftAllTables(ctx context.Context, r *connect.SinkRecord, c *change) bool {
	k := u.task
	router := &k.sink.router
	if router.dynamic || k.routeChange == routeChangeKeep || !routeCanChange(c, router.field) {
		return false
	}
	value := routeValue(r, c, router.field)
	matches := func(t *table) bool { return t.matchesRoute(convert.ToString(value)) }
	switch {
	case value == nil || slices.ContainsFunc(router.static, matches):
		return false
	case k.routeChange == routeChangeMove:
		return true
	case c.envelope:
		// As in checkSameRow, an ID is known to name one row only within a single source table, or in a compacted
		// topic.
		return u.state.sourceWith(c.source.TableID()) != severalSources
	}
	topic, _ := k.compactionOf(ctx, r.Origin.Topic) // as in reread, an unknown topic is not compacted
	return topic.Compacts
}

// isOfOtherSource reports whether all rows come from another captured table than the current record.
func (u *upserter) isOfOtherSource() bool {
	c := &u.task.change
	if !c.envelope || u.task.routeChange == routeChangeMove || u.state.Source == severalSources {
		return false
	}
	// sourceWith returns severalSources if the record's source table differs from the table's only source so far.
	return u.state.sourceWith(c.source.TableID()) == severalSources
}

// checkSameRow returns an error unless the table's row with the ID of the current record is known to be the same row,
// and not an unrelated row with an equal ID.
func (u *upserter) checkSameRow(ctx context.Context, r *connect.SinkRecord) error {
	c := &u.task.change
	if u.task.routeChange == routeChangeMove {
		return nil
	}
	_, keyIsID := u.keyObject(c.key, u.keys.names)
	// If the record key is the ID, it names one row within a single captured table, and in a compacted topic,
	// which keeps one record for each key.
	if keyIsID && !u.state.KeyIsNotID && countMembers(c.key.value) <= len(u.keys.names) {
		if c.envelope && u.state.Source != severalSources {
			return nil
		}
		if topic, err := u.task.compactionOf(ctx, r.Origin.Topic); topic.Compacts || err != nil {
			return err
		}
	}
	return fmt.Errorf("it has had a row with the ID of %s, which is routed elsewhere; set %s=%s if that is the "+
		"same row with a new route, or %[2]s=%[4]s if each table has IDs of its own",
		r.Origin, routeChangeProperty, routeChangeMove, routeChangeKeep)
}

// put adds the current record to its destinations, and then deletes its row from its former tables.
func (k *upsertTask) put(ctx context.Context, r *connect.SinkRecord, destinations []*table) error {
	// The copy of a database first adapts its table to a changed primary key of the source.
	if k.sink.database != nil && len(destinations) == 1 {
		if err := destinations[0].mode.(*upserter).followDefinition(ctx, r); err != nil {
			return err
		}
	}
	m, err := k.planMove(ctx, r, destinations)
	if err != nil {
		return err
	}
	// A late change must not add the row to a table from which a later change has moved it.
	if !m.superseded {
		if err := addToAll(ctx, r, destinations); err != nil {
			return err
		}
	}
	// With leaves set, a table that gets the record deletes its row.
	k.change.leaves = true
	return addToAll(ctx, r, m.from)
}

// leave deletes the row of a change that is routed to other tables.
func (u *upserter) leave(ctx context.Context, c *change, v version) error {
	key, err := u.changedKey(ctx, c)
	if key == nil || err != nil {
		return err
	}
	return u.remove(ctx, key, v)
}
