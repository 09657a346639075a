package sink

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/jdbc/internal/database"
)

// When a source table gets another primary key, its topic gets rows with the new key, deletes with the old key, and all
// rows again. A replica follows by being emptied and taking the new key, after which it skips the old key's deletes.
//
// A row whose key is not the table's can also be older than the table, as after a crash or for a new sink. And a source
// may be set not to read its table again. So the sink looks at the rest of the partition before it decides.

// An keyScan is what a partition has from a row whose key is not its table's. The sink keeps it, so that the retries of
// a held topic read only the new records.
type keyScan struct {
	from, to int64   // the offsets that it covers
	latest   shapeID // of the last row
	lastRow  int64   // the offset of that row
	lastRead int64   // the offset of the last sign that the source has read its table with that row's key, or -1
}

// lookAhead returns the keyScan from a record to the end of its partition.
func (s *sink) lookAhead(ctx context.Context, r *connect.SinkRecord, id shapeID) (*keyScan, error) {
	at := r.Origin
	o := s.keyScans[at.TopicPartition]
	if o == nil || at.Offset < o.from || at.Offset >= o.to || !sameTable(id, o.latest) {
		o = &keyScan{from: at.Offset, to: at.Offset, latest: id, lastRead: -1}
		s.keyScans[at.TopicPartition] = o
	}
	_, err := s.rereadTable(ctx, r, id, o.to, math.MaxInt64, func(next *connect.SinkRecord, e event) error {
		o.add(next, e)
		return nil
	})
	return o, err
}

func sameTable(a, b shapeID) bool { return a.topic == b.topic && a.format == b.format }

func (o *keyScan) add(r *connect.SinkRecord, e event) {
	o.to = r.Origin.Offset + 1
	if r.KeySchema == nil {
		return
	}
	isOtherKey := !r.KeySchema.Equal(o.latest.key)
	if e.op == database.Upsert {
		o.latest.key = r.KeySchema
		o.latest.value = e.row.Schema
		o.lastRow = r.Origin.Offset
		if isOtherKey {
			o.lastRead = -1
		}
	}
	// The reading of an empty table shows only in the deletes of the former keys.
	if e.read || (e.op == database.Delete && isOtherKey) {
		o.lastRead = r.Origin.Offset
	}
}

// followKey handles a row whose key is not its table's. It returns the shape with which the row is written, which has
// no statement if later records replace the row.
func (s *sink) followKey(ctx context.Context, r *connect.SinkRecord, id shapeID, sh *shape) (*shape, error) {
	at := r.Origin
	if sh.outdated.TopicPartition == at.TopicPartition && at.Offset < sh.outdated.Offset {
		return sh, nil
	}
	o, err := s.lookAhead(ctx, r, id)
	if err != nil {
		return nil, err
	}
	latest := &shape{topic: id.topic}
	if err := s.selectFields(o.latest, latest); err != nil {
		return nil, err
	}
	isOutdated := !s.hasOtherKey(sh.table, latest, id.op)
	rowsFollow := o.lastRead >= at.Offset
	if isOutdated && rowsFollow {
		sh.outdated = connect.Origin{TopicPartition: at.TopicPartition, Offset: o.lastRow}
		return sh, nil
	}
	if err := s.changeKey(ctx, r, sh, rowsFollow); err != nil {
		return nil, fmt.Errorf("the primary key of table %v differs from the records' key (%s) in its columns or "+
			"their types: %w", sh.table.ID, s.quotedColumns(sh.fields[:sh.keys]), err)
	}
	s.emptied = sh.target
	s.forgetTable(sh.table.ID)
	if sh, err = s.shape(ctx, id); err == nil && sh.otherKey {
		return nil, fmt.Errorf("the new primary key is not visible in table %v", sh.table.ID)
	}
	return sh, err
}

// changeKey empties a table and gives it the key of a shape, or returns why the sink may not, with the remedy.
func (s *sink) changeKey(ctx context.Context, r *connect.SinkRecord, sh *shape, rowsFollow bool) error {
	if err := s.checkReplaceable(ctx, r, sh, rowsFollow); err != nil {
		return err
	}
	statements, err := s.rekeySQL(ctx, sh)
	if err != nil {
		return err
	}
	script := strings.Join(statements, "; ")
	if !s.evolve || sh.table.Referenced ||
		slices.ContainsFunc(sh.table.Columns, func(c database.Column) bool { return !c.Managed }) {
		return fmt.Errorf("the sink changes only the keys of tables that are wholly its own; to empty the table for "+
			"the source's rows, which follow, and to replace its key and drop the foreign keys to it, run: %s;", script)
	}
	if s.target.Dialect == database.Postgres { // one transaction
		statements = []string{script}
	}
	for _, statement := range statements {
		if err := s.conn.Exec(ctx, statement); err != nil {
			return fmt.Errorf("cannot change it: %w; remove the cause, such as a view of the table", err)
		}
	}
	s.env.Log.Info("changed the database's schema", "statement", script)
	return nil
}

// checkReplaceable returns an error if a table has rows that the records from r on would not write again.
func (s *sink) checkReplaceable(ctx context.Context, r *connect.SinkRecord, sh *shape, rowsFollow bool) error {
	if err := s.openState(ctx, false); err != nil {
		return err
	}
	hasRows, err := s.anyRow(ctx, sh.table.ID, "1 = 1")
	isUnwrittenRow := func(c change) bool {
		return c.statement != nil && c.statement.Op == database.Upsert && c.shape.target == sh.target
	}
	if err != nil || (!hasRows && !slices.ContainsFunc(s.converted, isUnwrittenRow)) {
		return err
	}
	isShared, err := s.hasOtherInputs(ctx, r, sh.table.ID)
	switch {
	case err != nil:
		return err
	case isShared || !s.routes[r.Origin.Topic].hasSource():
		return fmt.Errorf("the table may have rows of other sources or partitions; give it the records' key, "+
			"and then run `ottla connect verify %s --repair`", s.env.Connector)
	case !rowsFollow:
		return fmt.Errorf("the topic does not have all rows with the source's current key yet; "+
			"unless the source is about to write them, %s", readAgain)
	}
	return nil
}
