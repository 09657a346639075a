package sql

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/function"
	"ottla.dev/ottla/internal/sql/syntax"
)

// This file lets a writer work on the records of a table with a key. To reject a second row with id = 7, it must find
// the records of that key, and to update the row it must build a new record from the old one. A KeyedTable decodes
// records as a scan does, so the writer and all queries agree on which row a record belongs to.

// RowKey identifies a row of a table. It is the key under which an index files the row's records.
type RowKey string

// A KeyedTable reads and builds the records of a table with a primary key. It is not safe for concurrent use.
type KeyedTable struct {
	Table
	query   *Query
	scan    *scan
	decoder *decoder
	columns []eval // for each column of the table
	key     []int  // the indexes of the columns of the primary key, in its order
	checker *keyChecker
}

// KeyedTarget returns the table whose rows a statement changes, if they have a key, or nil.
func (q *Query) KeyedTarget() *Table {
	if q.into == nil || !q.into.hasWritableKey() {
		return nil
	}
	return q.into
}

// NewKeyedTable takes a result of KeyedTarget. It uses Registry, Functions and Zone of the options.
func NewKeyedTable(t Table, o Options) *KeyedTable {
	if o.Functions == nil {
		o.Functions = function.NewIndex()
	}
	b := binderOf(syntax.Statement{})
	b.functions = o.Functions
	b.current = func(t Table) (Table, error) { return t, nil }
	n, r := b.table(t, syntax.Name{Text: t.Name})
	b.noteKey(n, t, r.scan)
	p := n.(*latest).input.(*project)
	exprs := substituteAll(itemsOf(r.outputs, syntax.Span{}).exprs(), p.columns, p.exprs)
	s := r.scan
	s.layout = withColumns([]*column{s.pseudoColumn(deletedColumn)}, exprs...)
	k := &KeyedTable{Table: t, query: &Query{options: o, functions: o.Functions}, scan: s}
	k.decoder = newDecoder(s, o.Registry)
	k.columns = compiler{functions: o.Functions, layout: s.layout}.all(exprs)
	k.key = each(t.PrimaryKey, func(name string) int {
		return slices.IndexFunc(t.Columns, func(c TableColumn) bool { return c.Name == name })
	})
	return k
}

// Layout is the Lookup.Layout whose ranges apply to the table's RowKeys.
func (k *KeyedTable) Layout() string { return k.scan.keyed.layout }

// Request returns the request for all records of the table. Its Lookup has the given keys, which must be distinct.
func (k *KeyedTable) Request(keys []RowKey) Request {
	request := k.scan.request(k.query)
	request.Lookup = &Lookup{Layout: k.Layout(), NewFiler: func() *Filer { return newFiler(k.scan, k.query) }}
	for _, key := range slices.Sorted(slices.Values(keys)) {
		// The range ends at the first string that does not start with the key. The key has an identityMark.
		to := []byte(key)
		for to[len(to)-1] == afterParts {
			to = to[:len(to)-1]
		}
		to[len(to)-1]++
		request.Lookup.Ranges = append(request.Lookup.Ranges, KeyRange{From: []byte(key), To: to})
	}
	return request
}

// Version is what a record says about a row.
type Version struct {
	*kgo.Record
	Key     RowKey // empty if the record belongs to no row
	Deleted bool
	Broken  bool // the record does not fit the table's columns
	// Newest decides between partitions. It is the highest timestamp, in milliseconds, of the record and of those that
	// it has replaced.
	Newest int64
	row    value.Row
}

// Exists reports whether there is a record, and it does not delete its row.
func (v Version) Exists() bool { return v.Record != nil && !v.Deleted }

// Read decodes a record. Only the schema registry can make it fail.
func (k *KeyedTable) Read(r *kgo.Record) (Version, error) {
	k.decoder.decode([]*kgo.Record{r})
	if err := k.decoder.failure; err != nil {
		return Version{}, registryFailure(err)
	}
	decoded := k.decoder.batch[0].Value
	v := Version{Record: r, Deleted: decoded[0].IsTrue(), Broken: isLost(decoded[0])}
	v.Newest = r.Timestamp.UnixMilli()
	v.row = each(k.columns, func(column eval) value.Value { return column(decoded).Clone() })
	v.Key = rowKey(k.keyValues(v))
	return v, nil
}

func (k *KeyedTable) keyValues(v Version) value.Row {
	return each(k.key, func(i int) value.Value { return v.row[i] })
}

func rowKey(values value.Row) RowKey {
	var key []byte
	for _, v := range values {
		if v.IsNull() {
			return ""
		}
		key = appendPart(key, v)
	}
	key = append(key, identityMark)
	for _, v := range values {
		key = value.AppendKey(key, v)
	}
	return RowKey(key)
}

// DescribeKey returns the key of a row as PostgreSQL's errors have it: (id)=(7).
func (k *KeyedTable) DescribeKey(v Version) string {
	texts := each(k.keyValues(v), func(part value.Value) string { return string(value.AppendText(nil, part)) })
	return fmt.Sprintf("(%s)=(%.200s)", strings.Join(k.PrimaryKey, ", "), syntax.Printable(strings.Join(texts, ", ")))
}

// KeyNamesRow reports whether a tombstone with the Kafka key of a record would delete the record's row.
func (k *KeyedTable) KeyNamesRow(v Version) bool {
	if k.checker == nil {
		k.checker = newKeyChecker(k.query, k.scan, k.scan.keyed.values)
	}
	var key []byte
	for _, part := range k.keyValues(v) {
		key = value.AppendKey(key, part)
	}
	return v.Record.Key != nil && k.checker.determines(v.Record, key)
}

// RecordKey returns the Kafka key that INSERT gives to a row.
func (k *KeyedTable) RecordKey(v Version) []byte {
	a := newAssignment(&k.Table, nil, k.query.options.Zone)
	row := each(a.columns, func(c Column) (cell value.Value) {
		if i := slices.IndexFunc(k.Columns, func(d TableColumn) bool { return d.Name == c.Name }); i >= 0 {
			cell = v.row[i]
		}
		return cell
	})
	return value.AppendText([]byte{}, a.keyOf(row))
}

// Selected is a row that an UPDATE or a DELETE has selected, or that DO UPDATE changes.
type Selected struct {
	Key       RowKey
	Partition int32 // of the version that the query has read
	Offset    int64
	set       []Column
	values    value.Row
}

// SetsRecordKey reports whether the statement sets the column _key.
func (s Selected) SetsRecordKey() bool {
	return slices.ContainsFunc(s.set, func(c Column) bool { return c.Name == "_key" })
}

// Selected converts a row of the query of an UPDATE or a DELETE.
func (q *Query) Selected(row value.Row) Selected {
	set := len(q.change.Columns)
	version := row[set+len(q.into.PrimaryKey):]
	return Selected{
		Key:       rowKey(row[set : set+len(q.into.PrimaryKey)]),
		Partition: int32(version[0].N),
		Offset:    version[1].N,
		set:       q.Columns[:set],
		values:    each(row[:set], value.Value.Clone),
	}
}

// Resolve evaluates DO UPDATE for pairs of an existing and a proposed row. It calls update for each pair that meets
// the clause's WHERE.
func (q *Query) Resolve(ctx context.Context, pairs [][2]Version, update func(pair int, s Selected) error) error {
	o := q.options
	o.BeforeRead = nil
	o.Progress = nil
	o.Session.Typed = false // a statement that writes must not depend on a sample
	o.Pool = nil            // the INSERT's own query may be holding the rest of the pool
	o.Cache = nil
	s := syntax.Statement{Span: q.change.Span, Source: q.change.Source, Query: q.change.Query}
	resolving, b := newQuery(ctx, s, o)
	defer resolving.Close()
	b.destination = &destination{table: q.into}
	rows := each(pairs, func(pair [2]Version) value.Row { return slices.Concat(pair[0].row, pair[1].row) })
	s.Query = b.conflictQuery(q.change, q.into, rows)
	if err := resolving.prepare(ctx, b, s); err != nil {
		return err
	}
	readsExisting := slices.ContainsFunc(b.conflicts.node.used, func(i int) bool { return i < len(q.into.Columns) })
	if i := slices.IndexFunc(pairs, func(pair [2]Version) bool { return pair[0].Broken }); i >= 0 && readsExisting {
		return sqlstate.Errorf(sqlstate.DataException, "the record at partition %d, offset %d does not fit the "+
			"table's columns, so DO UPDATE cannot read its row", pairs[i][0].Partition, pairs[i][0].Offset)
	}
	set := len(q.change.Conflict.Columns)
	return resolving.Run(ctx, RowFunc(func(row value.Row) error {
		return update(int(row[set].N), Selected{set: resolving.Columns[:set], values: row[:set]})
	}))
}

// RowFunc is an Output that gets one row at a time.
type RowFunc func(value.Row) error

// Flush implements Output.
func (RowFunc) Flush() error { return nil }

// Write implements Output.
func (f RowFunc) Write(rows []Change) error {
	for _, c := range rows {
		if err := f(c.Value); err != nil {
			return err
		}
	}
	return nil
}

// Update returns the record of a row with new values. An application may own the topic, so the fields that the
// statement does not set stay as the old record has them, even if the table does not declare them.
func (k *KeyedTable) Update(old Version, s Selected) (*Encoded, error) {
	var given []Column
	var values value.Row
	isSet := map[string]bool{}
	for i, c := range s.set {
		declared, _ := k.column(syntax.Name{Text: c.Name})
		isSet[declared.Name] = true
		given = append(given, Column{Name: declared.Name, Type: c.Type})
		values = append(values, s.values[i])
	}
	// A row that gets another primary key must give up a Kafka key that names the former one. Otherwise compaction
	// would remove the row once that primary key is used again.
	needsKey := !slices.Contains(k.PrimaryKey, "_key") &&
		slices.ContainsFunc(k.PrimaryKey, func(name string) bool { return isSet[name] }) && k.KeyNamesRow(old)
	for i, c := range k.Columns {
		if !isSet[c.Name] && k.isWritable(c) && !isLost(old.row[i]) && (c.Name != "_key" || !needsKey) {
			typ, _ := value.ParseType(c.Type) // checkSupported has accepted it
			given = append(given, Column{Name: c.Name, Type: typ})
			values = append(values, old.row[i])
		}
	}
	a := newAssignment(&k.Table, given, k.query.options.Zone)
	row, err := a.convert(values)
	if err != nil {
		return nil, err
	}

	fields := k.fieldsOf(old)
	columns := []Column{{Star: true}}
	cells := value.Row{fields}
	for i, c := range a.columns {
		name, isPresent := k.fieldOf(fields, c.Name)
		if isSet[c.Name] || !isPresent || isSpelled(c.Type) { // only a column keeps the exact text of json
			columns = append(columns, Column{Name: name, Type: c.Type})
			cells = append(cells, row[i])
		}
	}
	e := NewEncoder(columns)
	e.whole = slices.IndexFunc(columns, func(c Column) bool { return c.Name == TextColumn })
	return e.Encode(cells), nil
}

// fieldsOf returns the value of a record with the kinds of its fields, or NULL if it is no object.
func (k *KeyedTable) fieldsOf(v Version) value.Value {
	p, err := k.decoder.payloads.Value(v.Record)
	fields := p.Value()
	if err != nil || fields.Kind != value.Object {
		return value.Value{}
	}
	for _, h := range v.Headers {
		if h.Key == KindsHeader {
			fields = value.RestoreKind(fields, asString(h.Value))
		}
	}
	return fields
}

// fieldOf returns the name under which a record has a column, which may differ in case.
func (k *KeyedTable) fieldOf(fields value.Value, column string) (name string, found bool) {
	name = column
	declared, isDeclared := k.column(syntax.Name{Text: column, Quoted: true})
	if fields.IsNull() || !isDeclared || k.isPseudo(declared) {
		return name, false
	}
	for it := fields.Items(); it.Next(); {
		if it.Name() == column {
			return column, true
		} else if !declared.Quoted && strings.EqualFold(it.Name(), column) {
			name = strings.Clone(it.Name())
			found = true
		}
	}
	return name, found
}

// TopicInputs returns the topics that the query reads without the definition of a table or a view, in order.
func (q *Query) TopicInputs() []string {
	return q.inputsWhere(func(s *scan) bool { return s.tableID == "" && !s.view })
}

// TargetID returns Table.ID of the table whose rows the statement changes, or "" if it writes a plain topic.
func (q *Query) TargetID() string {
	if q.into == nil {
		return ""
	}
	return q.into.ID
}
