package iceberg

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/iceberg/internal/rows"
	"ottla.dev/ottla/connect/internal/cache"
	rowchange "ottla.dev/ottla/internal/data/change"
	"ottla.dev/ottla/internal/iceberg"
	"ottla.dev/ottla/internal/iceberg/datafile"
	"ottla.dev/ottla/internal/iceberg/keyindex"
)

// An upsert replaces the row that has the same values in the table's ID columns. These columns come from the
// configuration, or else from the table's identifier fields, or else from the fields of the first record key.
//
// The same ID can arrive in several forms: in the row {"id":1}, in the old row of a delete event, or as the key "1" of
// a tombstone. All must find the same row. So the sink first converts the values to the types of the ID columns, and
// then encodes them as bytes. In this file, "key" means these bytes, and "record key" means the key of the Kafka
// record.

// plainKeyColumn is the ID column for a plain record key, which is a single value such as a string.
const plainKeyColumn = "_key"

// tableKeys computes the keys of a table's rows. The zero value is not bound to a layout.
type tableKeys struct {
	layout   *layout
	names    []string // of the ID columns, with dots for nested columns
	fieldIDs []int
	ofRow    keyindex.KeyEncoder

	projection  *iceberg.Schema // has only the ID columns
	ofProjected keyindex.KeyEncoder

	// extended has the schemas of rows that got a field from the record key.
	extended cache.Cache[extension, *connect.Schema]
	row      datafile.Row // the buffers of encodeRow
	key      []byte
}

type extension struct {
	row, field *connect.Schema
	name       string
}

// idColumns returns the names of the ID columns, or nil if the next record's key will decide them.
func (u *upserter) idColumns() []string {
	t := u.table
	switch {
	case len(t.settings.idColumns) > 0:
		return t.settings.idColumns
	// bindKeys has cached the names for the table's current schema (its layout).
	case t.layout != nil && u.keys.layout == t.layout && len(u.keys.names) > 0:
		return u.keys.names
	// A key that Iceberg does not allow as identifier fields, such as an optional column, is only in the sink's state.
	case t.layout == nil || len(t.layout.schema.IdentifierFieldIDs) == 0:
		return u.state.KeyColumns
	}
	var names []string
	for _, id := range t.layout.schema.IdentifierFieldIDs {
		names = append(names, columnPath(t.layout.schema, id))
	}
	return names
}

// idColumnsProperty returns the property that error messages recommend for setting the ID columns. In a sink for a
// whole database it is the table's own property, because the default would apply to all tables.
func (u *upserter) idColumnsProperty() string {
	if u.task.sink.database != nil {
		return tablePrefix + u.table.settings.name.String() + "." + idColumnsSetting
	}
	return defaultPrefix + idColumnsSetting
}

func columnPath(schema *iceberg.Schema, id int) string {
	var names []string
	fields := schema.Fields
	path, _ := schema.PathOf(id)
	for _, i := range path {
		names = append(names, fields[i].Name)
		fields = fields[i].Type.Fields
	}
	return strings.Join(names, ".")
}

// columnID returns the field ID of the column for a path of a record's fields, or keyindex.NoField.
func columnID(rules rows.Rules, columns []iceberg.Field, path string) int {
	if i := rules.Find(columns, path); i >= 0 {
		return columns[i].ID
	}
	name, rest, nested := strings.Cut(path, ".")
	if i := rules.Find(columns, name); i >= 0 && nested {
		return columnID(rules, columns[i].Type.Fields, rest)
	}
	return keyindex.NoField
}

// bindKeys rebuilds the key encoders if the table's schema or its ID columns have changed.
func (u *upserter) bindKeys() (err error) {
	l := u.table.layout
	if u.keys.layout == l && len(u.keys.names) > 0 {
		return nil
	}
	k := u.keys
	k.names = u.idColumns()
	// Staged entries are stored under keys of the former columns, which would match no row.
	if len(u.batch.firsts) > 0 && len(u.keys.names) > 0 && !slices.Equal(k.names, u.keys.names) {
		return errors.New("the table's identifier fields have changed while rows were staged; restart the task")
	}
	k.layout = l
	k.fieldIDs = nil
	for _, name := range k.names {
		k.fieldIDs = append(k.fieldIDs, columnID(l.rules, l.schema.Fields, name))
	}
	k.projection = keyindex.Project(l.schema, k.fieldIDs)
	if k.ofRow, err = keyindex.NewKeyEncoder(l.schema, k.fieldIDs); err != nil {
		return fmt.Errorf("invalid ID column: %w", err)
	}
	if k.ofProjected, err = keyindex.NewKeyEncoder(k.projection, k.fieldIDs); err != nil {
		return err
	}
	u.keys = k
	return nil
}

// idField returns the field of an object for an ID column.
func (u *upserter) idField(object any, path string) (d datum, found bool) {
	if d, found = field(object, path); found {
		return d, true
	}
	// The field may match its column only through the table's name mapping, or regardless of case.
	if l := u.table.layout; l != nil && (l.rules.IgnoreCase || l.rules.Aliases != nil) {
		id := columnID(l.rules, l.schema.Fields, path)
		eachField(object, func(name string, candidate datum) {
			if id != keyindex.NoField && columnID(l.rules, l.schema.Fields, name) == id {
				d = candidate
				found = true
			}
		})
	}
	if !found && u.table.rules.IgnoreCase { // the table or the column may not exist yet
		eachField(object, func(name string, candidate datum) {
			if strings.EqualFold(name, path) {
				d = candidate
				found = true
			}
		})
	}
	if name, rest, nested := strings.Cut(path, "."); nested && !found {
		return u.idField(member(object, name), rest)
	}
	return d, found
}

func (u *upserter) hasIDs(object any, names []string) bool {
	return !slices.ContainsFunc(names, func(name string) bool {
		_, found := u.idField(object, name)
		return !found
	})
}

// keyColumns returns the names of the columns that a record key stands for.
func keyColumns(c *change) (names []string) {
	if !isObject(c.key.value) {
		return []string{plainKeyColumn}
	}
	eachField(c.key.value, func(name string, _ datum) { names = append(names, name) })
	// The record key of a MongoDB event has the field id for the document's _id.
	if slices.Equal(names, []string{"id"}) {
		id := member(c.row.value, documentIDColumn)
		if id != nil && convert.ToString(id) == convert.ToString(member(c.key.value, "id")) {
			return []string{documentIDColumn}
		}
	}
	return names
}

// keyObject returns a record key as an object with the ID columns, if it has them.
func (u *upserter) keyObject(key datum, names []string) (_ datum, ok bool) {
	if isObject(key.value) && u.hasIDs(key.value, names) {
		return key, true
	}
	// A plain record key can still be the value of a single ID column.
	if len(names) != 1 {
		return datum{}, false
	}
	// The record key of a MongoDB event has the document's _id in the field id.
	if names[0] == documentIDColumn && isObject(key.value) {
		key, _ = field(key.value, "id")
	}
	if key.value == nil || isObject(key.value) || strings.Contains(names[0], ".") {
		return datum{}, false
	}
	if key.schema == nil {
		return u.withField(datum{value: connect.Map{}}, names[0], key), true
	}
	return u.withField(datum{u.task.noFields, &connect.Struct{Schema: u.task.noFields}}, names[0], key), true
}

// withField returns a row with another field at its start.
func (u *upserter) withField(row datum, name string, added datum) datum {
	s, isStruct := row.value.(*connect.Struct)
	if !isStruct {
		entries, _ := row.value.(connect.Map)
		return datum{row.schema, append(connect.Map{{Key: name, Value: added.value}}, entries...)}
	}
	if added.schema == nil {
		added.schema = u.task.schemaOfType(convert.TypeOf(added.value))
	}
	id := extension{s.Schema, added.schema, name}
	schema := u.keys.extended.Entries[id]
	if schema == nil {
		schema = s.Schema.Clone()
		schema.Fields = slices.Insert(schema.Fields, 0, connect.Field{Name: name, Schema: added.schema})
		u.keys.extended.Put(id, schema, rows.FieldBytes*len(schema.Fields))
	}
	return datum{schema, &connect.Struct{Schema: schema, Values: append([]any{added.value}, s.Values...)}}
}

// namesFor returns the ID columns for a change. If the table has none yet, they are the fields of the record key.
func (u *upserter) namesFor(c *change) ([]string, error) {
	names := u.idColumns()
	if len(names) == 0 && c.key.value != nil {
		names = keyColumns(c)
	}
	if len(names) == 0 {
		return nil, badRecord(fmt.Errorf("the record has no key to identify its row; set %s",
			u.idColumnsProperty()))
	}
	return names, nil
}

// rowWithIDs returns the row of a change, with the ID columns that only the record key has.
func (u *upserter) rowWithIDs(c *change) (datum, error) {
	names, err := u.namesFor(c)
	if err != nil {
		return datum{}, err
	}
	// If the ID columns came from a record key, all record keys must have the same fields. With one more field,
	// distinct rows would replace each other.
	if stored := u.state.KeyColumns; stored != nil && len(u.table.settings.idColumns) == 0 && isObject(c.key.value) {
		if _, fits := u.keyObject(c.key, stored); !fits || countMembers(c.key.value) != len(stored) {
			return datum{}, badRecord(fmt.Errorf(
				"the record key has the fields %q, but the table's rows are identified "+
					"by %q; set %s, or load a new table", keyColumns(c), stored, u.idColumnsProperty()))
		}
	}

	row := c.row
	// withField inserts at the front, so going backward preserves the order of the ID columns.
	for _, name := range slices.Backward(names) {
		if _, found := u.idField(row.value, name); found {
			continue
		}
		key, _ := u.keyObject(c.key, []string{name})
		id, found := u.idField(key.value, name)
		// A key without fields is one value, so it can stand for one ID column only.
		ambiguous := len(names) > 1 && !isObject(c.key.value)
		if !found || ambiguous || u.state.KeyIsNotID {
			return datum{}, badRecord(fmt.Errorf("neither the value nor the key has the ID column %.200q", name))
		}
		row = u.withField(row, name, id)
	}
	return row, nil
}

func countMembers(object any) (n int) {
	eachField(object, func(string, datum) { n++ })
	return n
}

// encodeRow returns a row for the table's current layout, and its key. Both are valid until the next call.
func (u *upserter) encodeRow(ctx context.Context, c *change, row datum) (_ datafile.Row, key []byte, err error) {
	t := u.table
	names, err := u.namesFor(c)
	if err != nil {
		return nil, nil, err
	}

	// If this record creates the table, the fields of its record key become the identifier fields. table.encode takes
	// them from the settings, so they are set there for this call only.
	fromKey := len(u.idColumns()) == 0
	configured := t.settings.idColumns
	if fromKey && t.meta == nil && u.areIdentifiers(row, names) {
		t.settings.idColumns = names // for the new table
	}
	encoded, err := t.encode(ctx, row.schema, row.value)
	t.settings.idColumns = configured
	if err != nil {
		return nil, nil, err
	}
	if field := t.omittedField(); field != "" {
		t.markOmitted(field)
	}
	// Another process may have created the table with identifier fields of its own.
	if now := u.idColumns(); fromKey && (len(now) == 0 || slices.Equal(now, names)) {
		u.state.KeyColumns = names
	}
	if err := u.bindKeys(); err != nil {
		return nil, nil, err
	}

	// Copy the row, because keyOf below reuses the table's buffer.
	k := &u.keys
	k.row = append(k.row[:0], encoded...)
	k.key = k.ofRow.Append(k.key[:0], k.row)
	if name := u.lostID(k.ofRow, k.row, row.value); name != "" {
		return nil, nil, badRecord(fmt.Errorf("the table has no ID column %.200q", name))
	}

	// A tombstone has only the record key. Once a plain record key has differed from its row's ID, no plain record key
	// can be trusted to name a row.
	if c.key.value != nil && !isObject(c.key.value) && !u.state.KeyIsNotID {
		ofKey, err := u.keyOf(c.key)
		u.state.KeyIsNotID = err != nil || !bytes.Equal(ofKey, k.key)
	}
	return k.row, k.key, u.checkKey(c, k.key)
}

// checkKey rejects a row whose ID columns are the fields of the record key, but have other values. Rows of
// one record key would not replace each other, and its tombstone would miss them.
func (u *upserter) checkKey(c *change, key []byte) error {
	names := u.keys.names
	fromKey := len(u.table.settings.idColumns) == 0 && slices.Equal(names, u.state.KeyColumns)
	if !fromKey || !isObject(c.key.value) || c.envelope {
		return nil
	}
	// A key that has another format than the value may not be comparable.
	if ofKey, _ := u.keyOf(c.key); ofKey == nil || bytes.Equal(ofKey, key) {
		return nil
	}
	return badRecord(fmt.Errorf("the fields %q differ between the record's key and its value; rename them in the key, "+
		"or set %s to identify rows by the value", names, u.idColumnsProperty()))
}

// areIdentifiers reports whether Iceberg allows the named fields of a row as identifier fields, which must be required.
// A field without a schema does not qualify, because it may be null in a later record, as a GROUP BY column of a view
// can be.
func (u *upserter) areIdentifiers(row datum, names []string) bool {
	return !slices.ContainsFunc(names, func(name string) bool {
		id, _ := u.idField(row.value, name)
		// A record without a key is rejected, so this column is never null even if the key's schema is optional.
		if name == plainKeyColumn {
			return id.schema == nil || !canIdentify(id.schema.Type)
		}
		return id.schema == nil || id.schema.Optional || !canIdentify(id.schema.Type)
	})
}

// canIdentify reports whether a field of a type can become an identifier field. Arrays and structs can, because
// rows.Rules.NewSchema gives them a column of JSON text.
func canIdentify(t connect.Type) bool {
	return t != connect.TypeMap && t != connect.TypeFloat32 && t != connect.TypeFloat64
}

// lostID returns an ID column that has a value in object but is null in the encoded row, or "". This happens if the
// table lacks the column, and would give different rows the same key.
func (u *upserter) lostID(encoder keyindex.KeyEncoder, row datafile.Row, object any) string {
	for i, name := range u.keys.names {
		if !encoder.IsNull(i, row) {
			continue
		}
		if id, _ := u.idField(object, name); id.value != nil {
			return name
		}
	}
	return ""
}

var errKeyLacksIDs = errors.New("the record key does not have the ID columns")

// keyOf returns the key of the row that a record key or an old row names, or nil if no row can have it.
func (u *upserter) keyOf(object datum) ([]byte, error) {
	if err := u.bindKeys(); err != nil {
		return nil, err
	}
	k := &u.keys
	object, ok := u.keyObject(object, k.names)
	if !ok {
		return nil, badRecord(fmt.Errorf("%w %q", errKeyLacksIDs, k.names))
	}
	row, err := u.table.encodeAs(k.projection, object.schema, object.value)
	if err != nil || u.lostID(k.ofProjected, row, object.value) != "" {
		return nil, err
	}
	return k.ofProjected.Append(nil, row), nil
}

// deletedKey returns the key that a delete names, or nil if there is nothing to delete.
func (u *upserter) deletedKey(ctx context.Context, c *change) ([]byte, error) {
	t := u.table
	// A delete creates no table, but another process may have created it by now.
	if t.meta == nil {
		if err := t.refresh(ctx); err != nil || t.meta == nil {
			return nil, err
		}
	}
	names, err := u.namesFor(c)
	if err != nil {
		return nil, err
	}
	// The table's first record is a delete, so its record key decides the ID columns, if the table has them.
	if len(u.idColumns()) == 0 {
		if _, fits := u.keyObject(c.key, names); !fits || !u.hasColumns(names) {
			return nil, nil // no row has been written with such a key
		}
		u.state.KeyColumns = names
	}

	// Without REPLICA IDENTITY FULL, PostgreSQL's old row has made-up values outside the primary key (hasOnlyKey),
	// which could name another row.
	hasOldRow := u.hasIDs(c.before.value, names) && !c.hasOnlyKey()
	// A key without fields fits any single ID column, whether or not it is the ID, so the old row is preferred.
	ambiguousKey := !isObject(c.key.value) && (hasOldRow || u.state.KeyIsNotID)
	if _, fits := u.keyObject(c.key, names); fits && !ambiguousKey {
		return u.keyOf(c.key)
	}
	switch {
	case hasOldRow:
		return u.keyOf(c.before)
	case c.tombstone && u.state.Events && u.task.partition.resumed:
		return nil, nil // the task has stopped between a delete event and its tombstone
	case !c.tombstone:
		return nil, badRecord(fmt.Errorf("neither the key nor the old row of the delete has the ID columns %q; "+
			"use the source table's primary key, or in PostgreSQL set its REPLICA IDENTITY to FULL", names))
	}
	return nil, badRecord(fmt.Errorf("cannot delete a row: %w %q", errKeyLacksIDs, names))
}

// changedKey returns the key of the row that a change writes or deletes, without applying the change. It returns nil if
// no row of the table can have that key.
func (u *upserter) changedKey(ctx context.Context, c *change) (key []byte, err error) {
	switch {
	case u.table.meta == nil || len(u.idColumns()) == 0:
	case c.op == opDelete:
		key, err = u.deletedKey(ctx, c)
	case c.op == opUpsert:
		var row datum
		if row, err = u.rowWithIDs(c); err == nil {
			key, err = u.keyOf(row)
		}
	}
	// The callers also try records on tables to which they are not routed, so a key that does not fit is no error.
	if err != nil && isBadRecord(err) {
		return nil, nil
	}
	return key, err
}

func (u *upserter) hasColumns(names []string) bool {
	l := u.table.layout
	return !slices.ContainsFunc(names, func(name string) bool {
		return columnID(l.rules, l.schema.Fields, name) == keyindex.NoField
	})
}

// formerKey returns the key that a row had before an update, or nil if the key is unchanged or unknown. The source
// writes a delete when the record key changes, but a plain update when other ID columns change.
func (u *upserter) formerKey(c *change, key []byte) ([]byte, error) {
	if c.code != rowchange.Updated || !u.hasIDs(c.before.value, u.keys.names) || c.hasOnlyKey() {
		return nil, nil
	}
	former, err := u.keyOf(c.before)
	if err != nil || bytes.Equal(former, key) {
		return nil, err
	}
	return former, nil
}
