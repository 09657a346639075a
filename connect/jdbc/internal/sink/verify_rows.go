package sink

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/exactvalue"
	"ottla.dev/ottla/connect/internal/verify"
	"ottla.dev/ottla/connect/jdbc/internal/database"
	rowchange "ottla.dev/ottla/internal/data/change"
)

// `ottla connect verify` must know what each record should look like in its table. This file encodes the expected rows
// as the sink would, and normalizes each value to the text that the scan of the table yields (see verify_form.go). That
// text is accepted only if it means the same as the record's value (see verify_meaning.go).
//
// For some types only the database knows that text: jsonb prints {"b":1,"a":2} as {"a": 2, "b": 1}. Such values are
// sent through a cast in a SELECT, many per query, because a round trip for each value would be too slow.

// A batch of versions is converted when it reaches any of these limits.
const (
	maxBatchVersions = 1000
	maxBatchBytes    = 1 << 20
)

// maxBatchCasts is the most values of one query. In MySQL each is a column of the result.
const maxBatchCasts = 1000

type bindingID struct {
	name   string
	schema *connect.Schema
}

// A binding is a field with its column. column is nil if the table lacks the column, and encode is nil if the column
// cannot hold the field's type.
type binding struct {
	field
	form form
	cast string // the SQL with which the database normalizes a value, or ""
	// cuts and rounds recognize values that the encoder or the cast would change just as the write did, which would
	// hide the difference. Both may be nil.
	cuts, rounds func(any) bool
	pads         func(any) bool // recognizes a value whose padding changes, which the form ignores; may be nil
	means        meaningTest    // may be nil
}

func (b *binding) isCompared() bool { return b.column != nil && !b.column.Generated }

func (v *verification) binding(c *verifiedTable, name string, schema *connect.Schema) *binding {
	id := bindingID{name, schema}
	if b := c.bindings[id]; b != nil {
		return b
	}
	if len(c.bindings) > maxShapes {
		clear(c.bindings)
	}
	b := &binding{field: field{name: name, schema: schema}}
	c.bindings[id] = b
	if c.table != nil {
		b.column = c.table.Column(v.target.Dialect, v.columnName(b.field))
	}
	if b.column == nil {
		return b
	}
	b.codec, _ = v.types.codec(schema, b.column) // the error leaves it without an encoder
	b.form = v.types.formOf(b.column)
	b.cast = v.types.castSQL(b.form, b.column, b.expr)
	if b.column.Type == "bool" && schema != nil && schema.Type == connect.TypeBoolean {
		b.cast = "" // only text has spellings that the form does not know, such as "yes"
	}
	b.pads = v.types.paddingOf(schema, b.column).test
	b.means = v.types.meaningTestOf(schema, b.column)
	b.cuts = v.types.encodingLossTest(&b.field)
	// Without a cast, the expected value keeps all its digits, and so differs from a rounded value by itself.
	if b.cast != "" {
		b.rounds = v.types.lossTest(&b.field)
	}
	return b
}

// A cell is one value of an expected row during its conversion.
type cell struct {
	*binding
	bound any    // nil for null
	text  string // the normalized value; castAll sets it if a cast is needed
	// unfit is set if the column cannot hold the value.
	unfit bool
	// hasExact is set if the record has an exact value, which the meaningTest does not know.
	hasExact bool
}

func (v *verification) convert(b *binding, f verify.Field) cell {
	if b.encode == nil {
		return cell{binding: b, unfit: f.Value != nil}
	}
	bound, value, err := v.types.encodeField(&b.field, f.Value)
	exact, wasExact := f.Value.(exactvalue.Value)
	_, isExact := value.(exactvalue.Value)
	// A stand-in differs from the topic even if the config accepts it, as a rounded value does.
	isReplaced := wasExact && !isExact && !exact.Equivalent
	if bound == nil || err != nil {
		return cell{binding: b, unfit: err != nil || isReplaced}
	}
	converted := cell{binding: b, bound: bound, hasExact: wasExact}
	isCut := b.cuts != nil && value != nil && !isExact && b.cuts(value)
	converted.unfit = isCut || isReplaced || (b.rounds != nil && b.rounds(bound))
	if b.cast == "" {
		converted.text = b.form.ofBound(bound)
	}
	return converted
}

// isMisread reports whether the text of a cell means something else than the record's value.
func (c *cell) isMisread(value any) bool {
	return c.means != nil && !c.hasExact && c.bound != nil && value != nil && !c.means(value, c.text)
}

func (c *cell) needsCast() bool { return c.bound != nil && c.cast != "" }

// castAll sets the text of cells that need the same cast. It halves them to find the values that the database rejects.
func (v *verification) castAll(ctx context.Context, cells []*cell) error {
	if len(cells) == 0 {
		return nil
	}
	var err error
	if len(cells) <= maxBatchCasts {
		if err = v.cast(ctx, cells); err == nil || ctx.Err() != nil || database.IsTransient(err) {
			return err
		}
	}
	if len(cells) > 1 {
		if err := v.castAll(ctx, cells[:len(cells)/2]); err != nil {
			return err
		}
		return v.castAll(ctx, cells[len(cells)/2:])
	}
	if !database.IsBadRow(err) {
		return err
	}
	cells[0].unfit = true
	return nil
}

// castQuery returns a query whose values are the results of the cells' cast, in order.
func (v *verification) castQuery(cells []*cell) (query string, args []any) {
	if v.target.Dialect != database.Postgres {
		for _, c := range cells {
			args = append(args, c.bound)
		}
		return "SELECT " + strings.Join(slices.Repeat([]string{cells[0].cast}, len(cells)), ", "), args
	}
	// PostgreSQL takes far longer to plan an expression for each value than to read an array.
	array := []byte{'{'}
	var text []byte
	for _, c := range cells {
		text = database.AppendPostgres(text[:0], c.bound)
		array = append(array, '"')
		for _, char := range text {
			if char == '"' || char == '\\' {
				array = append(array, '\\')
			}
			array = append(array, char)
		}
		array = append(array, '"', ',')
	}
	array[len(array)-1] = '}'
	cast := strings.Replace(cells[0].cast, "?", "bound", 1)
	return "SELECT " + cast + " FROM unnest($1::text[]) WITH ORDINALITY u(bound, n) ORDER BY u.n", []any{string(array)}
}

func (v *verification) cast(ctx context.Context, cells []*cell) error {
	query, args := v.castQuery(cells)
	// The transaction has the same output settings as the transaction that scans the table.
	if err := v.beginRead(ctx); err != nil {
		return err
	}
	err := v.conn.Query(ctx, query, args, func(values []any) error {
		// PostgreSQL returns a row for each cell, and MySQL one row with all cells.
		for i, value := range values {
			cells[i].text = cells[i].form.ofStored(value)
		}
		cells = cells[len(values):]
		return nil
	})
	rollbackErr := v.conn.Exec(ctx, "ROLLBACK")
	if err == nil || rollbackErr == nil {
		return cmp.Or(err, rollbackErr)
	}
	// An error within a result, such as MySQL's for invalid JSON, ends the connection.
	conn, openErr := v.target.Open(ctx, v.env, database.ReadOnly)
	if openErr != nil {
		return openErr
	}
	v.conn.Close()
	v.conn = conn
	return err
}

// keyOf returns a record's key in the normalized form that scan produces for the table's rows.
func (v *verification) keyOf(ctx context.Context, c *verifiedTable, id verify.Row) (key []byte, _ error) {
	for _, f := range id {
		part := v.convert(v.binding(c, f.Name, f.Schema), f)
		switch {
		// The table or its key column is missing. No row can match, so the text only has to keep the keys apart.
		case part.column == nil:
			part.text = database.Text(f.Value)
		case part.bound == nil:
			return nil, badRecordf("the key field %q is null, or does not fit its column", f.Name)
		case part.needsCast():
			if err := v.castKey(ctx, &part); err != nil {
				return nil, err
			}
		}
		if part.isMisread(f.Value) {
			return nil, badRecordf("the key field %q has another meaning in its column", f.Name)
		}
		key = appendKeyPart(key, part.text, false)
	}
	return key, nil
}

// castKey normalizes one column of a key through the database. That costs a round trip for each record, unless the
// column has few values, as an enum does, and the cache has them.
func (v *verification) castKey(ctx context.Context, part *cell) error {
	id := part.cast + "\x00" + database.Text(part.bound)
	if text, known := v.casts.Entries[id]; known {
		part.text = text
		return nil
	}
	if err := v.castAll(ctx, []*cell{part}); err != nil {
		return err
	}
	if part.unfit {
		return badRecordf("the key field %q does not fit its column", part.name)
	}
	v.casts.Put(id, part.text, len(id)+len(part.text))
	return nil
}

// A versionBatch collects expected rows (the versions of a table's keys), casts their values together, and passes their
// digests to the table's comparer.
type versionBatch struct {
	*verification
	copy *verifiedTable
	// unfit has the fields that have had a value that the table cannot hold.
	unfit []unfitField

	versions []*verify.Version
	cells    []cell     // of all versions
	bindings []*binding // of the latest row; the next row usually has the same fields
	bytes    int
	digest   verify.Digest
}

func (b *versionBatch) add(ctx context.Context, version *verify.Version) error {
	for i, f := range version.Row {
		if i == len(b.bindings) || b.bindings[i].schema != f.Schema || b.bindings[i].name != f.Name {
			b.bindings = append(b.bindings[:i], b.binding(b.copy, f.Name, f.Schema))
		}
		c := cell{binding: b.bindings[i]}
		if !f.Unknown {
			c = b.convert(c.binding, f)
		}
		b.cells = append(b.cells, c)
		b.bytes += len(c.text)
		if c.needsCast() {
			b.bytes += len(database.Text(c.bound))
		}
	}
	b.versions = append(b.versions, version)
	if len(b.versions) < maxBatchVersions && b.bytes < maxBatchBytes {
		return nil
	}
	return b.flush(ctx)
}

func (b *versionBatch) flush(ctx context.Context) error {
	casts := map[string][]*cell{}
	for i := range b.cells {
		if c := &b.cells[i]; c.needsCast() {
			casts[c.cast] = append(casts[c.cast], c)
		}
	}
	for _, cells := range casts {
		if err := b.castAll(ctx, cells); err != nil {
			return err
		}
	}
	cells := b.cells
	for _, version := range b.versions {
		b.digest.Reset()
		if version.Op == rowchange.Upsert {
			b.fillDigest(version.Row, cells[:len(version.Row)])
		}
		cells = cells[len(version.Row):]
		if err := b.copy.comparer.AddVersion(version, &b.digest); err != nil {
			return err
		}
	}
	b.versions = slices.Delete(b.versions, 0, len(b.versions))
	b.cells = slices.Delete(b.cells, 0, len(b.cells))
	b.bytes = 0
	return nil
}

func (b *versionBatch) fillDigest(fields verify.Row, row []cell) {
	scanned := b.copy.columns[:b.copy.scanned]
	compared := 0
	for i, c := range row {
		name := c.name
		if c.column != nil {
			if !slices.Contains(scanned, c.column) { // the column is generated, or first appeared after the scan
				continue
			}
			name = c.column.Name
			compared++
		}
		switch {
		case fields[i].Unknown:
			b.digest.AddUnknown(name)
		case c.unfit, c.isMisread(fields[i].Value), c.pads != nil && c.bound != nil && c.pads(c.bound):
			b.digest.AddWrong(name)
			if !slices.ContainsFunc(b.unfit, func(known unfitField) bool { return known.name == c.name }) {
				b.unfit = append(b.unfit, unfitField{c.name, b.types.unfitAdvice(&c.field, c.bound)})
			}
		case c.bound != nil:
			b.digest.AddText(name, c.text)
		}
	}
	// An upsert does not touch the columns that its record lacks, such as columns that the source has dropped, so they
	// may have any value.
	for i := 0; i < len(scanned) && compared < len(scanned); i++ {
		if !slices.ContainsFunc(row, func(c cell) bool { return c.column == scanned[i] }) {
			b.digest.AddIgnored(scanned[i].Name)
		}
	}
}

type unfitField struct{ name, advice string }

// unfitAdvice returns the remedy for a value that a table cannot hold. bound is the encoded value, or nil.
func (m mapper) unfitAdvice(f *field, bound any) string {
	if bound != nil {
		for _, r := range []misreading{
			m.misreadingOf(f.schema, f.column), m.zoneOf(f.schema, f.column), m.paddingOf(f.schema, f.column),
		} {
			if r.test != nil && r.test(bound) {
				return r.message(f)
			}
		}
	}
	return fmt.Sprintf("the table has no column that holds all values of field %q; add or widen it before a repair",
		f.name)
}

// beginRead starts a transaction in which the database prints values as the forms and the tests expect them.
func (v *verification) beginRead(ctx context.Context) error {
	if err := v.conn.BeginRead(ctx, ""); err != nil || v.target.Dialect != database.Postgres {
		return err
	}
	return v.conn.Exec(ctx, "SET LOCAL IntervalStyle = postgres")
}
