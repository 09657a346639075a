package pgwire

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5/pgproto3"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/pgcatalog"
	"ottla.dev/ottla/internal/sql/pgvalue"
	"ottla.dev/ottla/internal/sql/syntax"
)

const (
	maxColumns = 1664 // as in PostgreSQL

	// opColumn is the first column of a subscription: + for a row that is added, and - for one that is removed.
	opColumn = "_op"

	dataRowMessage = 'D'
)

// errResultChanged has PostgreSQL's message, by which some drivers know to prepare the statement again.
var errResultChanged = sqlstate.Errorf(sqlstate.FeatureNotSupported, "cached plan must not change result type")

type column struct {
	name string
	typ  pgvalue.Type
}

func textColumn(name string) column { return column{name, pgvalue.TypeOf(value.TypeText())} }

// formats has no element for text in all columns, one element for all columns, or one for each.
type formats []pgvalue.Format

func (f formats) of(i int) pgvalue.Format {
	switch len(f) {
	case 0:
		return pgvalue.Text
	case 1:
		return f[0]
	}
	return f[i]
}

// resultColumns returns the columns that a client sees of a statement or a subscription.
func resultColumns(query *syntax.Command, found []sql.Column) (columns []column, _ error) {
	if len(found) > maxColumns {
		return nil, sqlstate.Errorf(sqlstate.TooManyColumns, "a result can have at most %d columns", maxColumns)
	}
	columns = slices.Grow(columns, len(found))
	if query.Kind == syntax.SubscribeCommand {
		columns = append(columns, textColumn(opColumn))
	}
	isListing := query.Statement.Kind.Lists() || query.Statement.Explain
	for _, c := range found {
		t := c.Type
		if isListing && !t.Known() {
			t = value.TypeText()
		}
		if c.Star { // of a topic without fields to sample; the value is the whole record
			c.Name = "*"
		}
		typ := pgvalue.TypeOf(t)
		typ.Exact = c.Exact
		columns = append(columns, column{c.Name, typ})
	}
	return columns, nil
}

func (c *conn) describeRows(columns []column, f formats) {
	if len(columns) == 0 {
		c.send(&pgproto3.NoData{})
		return
	}
	fields := make([]pgproto3.FieldDescription, len(columns))
	for i, col := range columns {
		fields[i] = pgproto3.FieldDescription{
			Name:         []byte(cleanText(col.name)),
			DataTypeOID:  col.typ.OID,
			DataTypeSize: col.typ.Size(),
			TypeModifier: pgcatalog.Modifier(col.typ.Type),
			Format:       f.of(i),
		}
	}
	c.send(&pgproto3.RowDescription{Fields: fields})
}

// rowWriter sends the rows of a portal. It is the sql.Output of a query that runs on the connection's goroutine.
type rowWriter struct {
	conn    *conn
	portal  *portal
	columns []column
	current []column // as the query has them now; nil for MOVE
	count   int64
	scratch value.Row
}

// beginRows announces the columns that a query turns out to have or, if the client has them already, checks them.
func (c *conn) beginRows(p *portal, columns []column) (*rowWriter, error) {
	w := &rowWriter{conn: c, portal: p, current: columns}
	switch {
	case p.statement.command.Kind == syntax.CopyCommand:
		w.beginCopy(len(columns))
	case p.simple:
		c.describeRows(columns, nil)
	case sameNames(p.columns, columns):
		// The types stay as described. A value that no longer fits its type is an error.
		columns = p.columns
	default:
		return nil, errResultChanged
	}
	w.columns = c.styled(columns)
	if p.statement.command.Header {
		return w, w.writeHeader()
	}
	return w, nil
}

// styled applies the connection's IntervalStyle and TimeZone.
func (c *conn) styled(columns []column) []column {
	style, _ := c.settings.get(intervalStyle)
	zone := c.settings.zone()
	if style != isoIntervals && zone.IsUTC() {
		return columns
	}
	columns = slices.Clone(columns)
	for i := range columns {
		columns[i].typ.ISOIntervals = style == isoIntervals
		columns[i].typ.Zone = zone
	}
	return columns
}

func sameNames(a, b []column) bool {
	return slices.EqualFunc(a, b, func(a, b column) bool { return a.name == b.name })
}

func (w *rowWriter) Write(changes []sql.Change) error {
	isSubscription := w.portal.statement.isSubscription()
	for _, change := range changes {
		row := change.Value
		if isSubscription {
			w.scratch = append(append(w.scratch[:0], opOf(change)), row...)
			row = w.scratch
		}
		if err := w.writeRow(row); err != nil {
			return err
		}
	}
	return nil
}

// Flush sends the changes of a subscription at once. Other rows wait for the end of their statement, which saves a
// write for each short query.
func (w *rowWriter) Flush() error {
	if w.portal.statement.isSubscription() {
		w.conn.flush()
	}
	return w.conn.broken
}

func opOf(change sql.Change) value.Value {
	if change.Retract {
		return value.String("-")
	}
	return value.String("+")
}

func (w *rowWriter) writeRow(row value.Row) (err error) {
	command := &w.portal.statement.command
	if command.Statement.Kind.Lists() {
		row = w.listedAsText(row)
	}
	switch command.Kind {
	case syntax.MoveCommand:
	case syntax.CopyCommand:
		err = w.writeCopyRow(row)
	default:
		err = w.writeDataRow(row)
	}
	if err != nil {
		return err
	}
	w.count++
	return w.conn.broken
}

// listedAsText converts the numbers and times in the rows of SHOW QUERIES and the like, whose columns are text.
func (w *rowWriter) listedAsText(row value.Row) value.Row {
	row = slices.Clone(row)
	for i, v := range row {
		if !v.IsNull() && w.columns[i].typ.Kind == value.Text {
			row[i], _ = value.Cast(v, value.Text) // every value has a text
		}
	}
	return row
}

// writeDataRow encodes the values directly into the output, where pgproto3.DataRow would need a copy of each.
func (w *rowWriter) writeDataRow(row value.Row) (err error) {
	out := append(w.conn.out, dataRowMessage)
	lengthAt := len(out)
	out = binary.BigEndian.AppendUint32(out, 0)
	out = binary.BigEndian.AppendUint16(out, uint16(len(row)))
	for i, v := range row {
		out, err = pgvalue.AppendSized(out, v, w.columns[i].typ, w.portal.formats.of(i))
		if err != nil && w.current[i].typ.OID != w.columns[i].typ.OID {
			return errResultChanged // preparing the statement again helps
		}
		if err != nil {
			return columnError(w.columns[i], v, err)
		}
	}
	binary.BigEndian.PutUint32(out[lengthAt:], uint32(len(out)-lengthAt))
	w.conn.queue(out)
	return nil
}

func columnError(c column, v value.Value, err error) error {
	advice := "A topic's types come from a sample of its records. Cast the column to text or jsonb, or declare a table."
	if v.Kind == value.Bigint && c.typ.Kind == value.Bigint { // it has outgrown integer or smallint
		advice = "A view keeps the types with which it was created. Cast the column to bigint, in this query or in " +
			"a new view."
	}
	return fmt.Errorf("column %.64q: %w\n%s", c.name, err, advice)
}
