package sink

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/verify"
	"ottla.dev/ottla/connect/jdbc/internal/database"
	rowchange "ottla.dev/ottla/internal/data/change"
)

// This file converts the rows of a topic as the sink would for its table, into the forms of verify_form.go.

// A batch of versions is converted when it reaches any of these limits.
const (
	maxBatchVersions = 1000
	maxBatchCasts    = 1000 // below PostgreSQL's limit for the columns of a result
	maxBatchBytes    = 1 << 20
)

type bindingID struct {
	name   string
	schema *connect.Schema
}

// A binding is a field with its column. It has no column if the table lacks one, and no encoder if the column cannot
// hold the field's type.
type binding struct {
	field
	form form
	cast string // see castSQL
	// cuts and rounds recognize the values that the encoder or the cast would change, and so hide. Both may be nil.
	cuts, rounds func(any) bool
}

func (b *binding) isCompared() bool { return b.column != nil && !b.column.Generated }

func (v *verification) binding(c *tableCopy, name string, schema *connect.Schema) *binding {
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
	b.codec, _ = v.codec(schema, b.column) // the error leaves it without an encoder
	b.form = v.formOf(b.column)
	b.cast = v.castSQL(b.form, b.column, b.expr)
	b.cuts = v.encodingLossTest(&b.field)
	if b.cast != "" {
		b.rounds = v.lossTest(&b.field)
	}
	return b
}

// A cell is a value of a row on its way to the form of its column.
type cell struct {
	*binding
	bound any // nil for null
	text  string
	// unfit is set if the column cannot hold the value.
	unfit bool
}

func (v *verification) convert(c *tableCopy, f verify.Field) cell {
	b := v.binding(c, f.Name, f.Schema)
	if b.encode == nil {
		return cell{binding: b, unfit: f.Value != nil}
	}
	bound, err := v.encode(&b.field, f.Value)
	if bound == nil || err != nil {
		return cell{binding: b, unfit: err != nil}
	}
	converted := cell{binding: b, bound: bound}
	converted.unfit = (b.cuts != nil && f.Value != nil && b.cuts(f.Value)) || (b.rounds != nil && b.rounds(bound))
	if b.cast == "" {
		converted.text = b.form.ofBound(bound)
	}
	return converted
}

func (c *cell) needsCast() bool { return c.bound != nil && c.cast != "" }

// castAll sets the text of cells that need a cast. It halves them until those are found that the database rejects.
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

func (v *verification) cast(ctx context.Context, cells []*cell) error {
	selected := make([]string, len(cells))
	args := make([]any, len(cells))
	for i, c := range cells {
		parameter := v.conn.Placeholder(i + 1)
		if v.target.Dialect == database.Postgres {
			parameter += "::text"
		}
		selected[i] = strings.Replace(c.cast, "?", parameter, 1)
		args[i] = c.bound
	}
	// The transaction has the same settings for output as that of the table's scan.
	if err := v.conn.BeginRead(ctx, ""); err != nil {
		return err
	}
	err := v.conn.Query(ctx, "SELECT "+strings.Join(selected, ", "), args, func(values []any) error {
		for i, value := range values {
			cells[i].text = cells[i].form.ofStored(value)
		}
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

// keyOf returns the key that the table has for a record's key.
func (v *verification) keyOf(ctx context.Context, c *tableCopy, id verify.Row) (key []byte, _ error) {
	for _, f := range id {
		part := v.convert(c, f)
		switch {
		case part.column == nil:
			part.text = database.Text(f.Value)
		case part.bound == nil:
			return nil, badRecordf("the key field %q is null, or does not fit its column", f.Name)
		case part.needsCast():
			if err := v.castKey(ctx, &part); err != nil {
				return nil, err
			}
		}
		key = appendKeyPart(key, part.text, false)
	}
	return key, nil
}

// castKey costs a round trip for each record, unless the column has few values, as an enum does.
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

// A versionBatch passes the versions of a table to its comparer, with one query for the casts of many.
type versionBatch struct {
	*verification
	copy *tableCopy
	// unfit has the fields that have had a value that the table cannot hold.
	unfit []string

	versions []*verify.Version
	rows     [][]cell
	casts    []*cell
	bytes    int
	digest   verify.Digest
}

func (b *versionBatch) add(ctx context.Context, version *verify.Version) error {
	row := make([]cell, len(version.Row))
	for i, f := range version.Row {
		if f.Unknown {
			row[i].binding = b.binding(b.copy, f.Name, f.Schema)
			continue
		}
		row[i] = b.convert(b.copy, f)
		b.bytes += len(row[i].text)
		if row[i].needsCast() {
			b.casts = append(b.casts, &row[i])
			b.bytes += len(database.Text(row[i].bound))
		}
	}
	b.versions = append(b.versions, version)
	b.rows = append(b.rows, row)
	if len(b.versions) < maxBatchVersions && len(b.casts) < maxBatchCasts && b.bytes < maxBatchBytes {
		return nil
	}
	return b.flush(ctx)
}

func (b *versionBatch) flush(ctx context.Context) error {
	if err := b.castAll(ctx, b.casts); err != nil {
		return err
	}
	for i, version := range b.versions {
		b.digest.Reset()
		if version.Op == rowchange.Upsert {
			b.fillDigest(version.Row, b.rows[i])
		}
		if err := b.copy.comparer.AddVersion(version, &b.digest); err != nil {
			return err
		}
	}
	b.versions = nil
	b.rows = nil
	b.casts = nil
	b.bytes = 0
	return nil
}

func (b *versionBatch) fillDigest(fields verify.Row, row []cell) {
	scanned := b.copy.columns[:b.copy.scanned]
	compared := 0
	for i, c := range row {
		name := c.name
		if c.column != nil {
			if !slices.Contains(scanned, c.column) { // it is generated, or newer than the scan
				continue
			}
			name = c.column.Name
			compared++
		}
		switch {
		case fields[i].Unknown:
			b.digest.AddUnknown(name)
		case c.unfit:
			b.digest.AddWrong(name)
			if !slices.Contains(b.unfit, c.name) {
				b.unfit = append(b.unfit, c.name)
			}
		case c.bound != nil:
			b.digest.AddText(name, c.text)
		}
	}
	// An upsert leaves the columns alone that its record lacks, such as those that the source has dropped.
	for i := 0; i < len(scanned) && compared < len(scanned); i++ {
		if !slices.ContainsFunc(row, func(c cell) bool { return c.column == scanned[i] }) {
			b.digest.AddIgnored(scanned[i].Name)
		}
	}
}
