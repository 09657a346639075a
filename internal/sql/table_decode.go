package sql

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/data/change"
	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/text/rawjson"
)

// This file reads the records of a declared table with a primary key. A record may be a plain row such as
// {"id":1,"n":5}, a tombstone, or a Debezium change event such as {"op":"u","after":{"id":1,"n":5},…}. The decoder
// reduces them all to a row of typed cells and an engine.TableEvent, which says what happens to the row. A tombstone
// has no value, so key columns that are missing are taken from the Kafka key. The latest node then applies the events.

// rowFormat says how the records of a declared table with a key become its rows. It is stored in plans.
type rowFormat struct {
	Columns    []TableColumn `json:"columns"`
	PrimaryKey []string      `json:"primary_key"`
	// Debezium means that a record may be a change event, and that the connector's encodings apply.
	Debezium bool `json:"debezium,omitempty"`
	// OnlyEvents means that any other record is broken, and not an unwrapped row.
	OnlyEvents bool `json:"only_events,omitempty"`
	// Inferred means that the types were taken from the records at some time, and are not limits that a user has set.
	Inferred    bool   `json:"inferred,omitempty"`
	Placeholder string `json:"placeholder,omitempty"`
	// ValueFormat is Table.ValueFormat.
	ValueFormat string `json:"value_format,omitempty"`
	// Exact means that a value which the table cannot show becomes a gap, which fails the queries that read it, and not
	// NULL; see table_gap.go.
	Exact bool `json:"exact,omitempty"`
	// Filled names the columns with a default or NOT NULL. They are gaps in a record whose schema lacks them.
	Filled []string `json:"filled,omitempty"`
	// Offsetless names the columns that are times with a time zone in their database. Their values are gaps.
	Offsetless []string `json:"offsetless,omitempty"`
	// Documents means that a column of JSON can be JSON's null, which is otherwise read as NULL.
	Documents bool `json:"documents,omitempty"`
	// Spelled means that a column of json has the text that its change events have in a string.
	Spelled bool `json:"spelled,omitempty"`
	// SpelledElements means the same for the elements of a json[].
	SpelledElements bool `json:"spelled_elements,omitempty"`

	// columnsTime is set if the columns are those of a past moment; see table_dropped.go.
	columnsTime *int64
}

// UnmarshalJSON rejects the fields and types that this release does not know, because it would misread the records.
func (f *rowFormat) UnmarshalJSON(data []byte) error {
	type plain rowFormat
	err := unmarshalKnown(data, (*plain)(f))
	for _, c := range f.Columns {
		_, invalid := value.ParseType(c.Type)
		err = cmp.Or(err, invalid)
	}
	return cmp.Or(err, f.checkValueFormat())
}

func unmarshalKnown(data []byte, into any) error {
	d := json.NewDecoder(bytes.NewReader(data))
	d.DisallowUnknownFields()
	return d.Decode(into)
}

// tableDecoder turns the records of a table into events and rows. Each goroutine has its own. It converts all
// columns, so that whether a record is broken does not depend on the query.
type tableDecoder struct {
	*rowFormat
	topic    string
	payloads *decode.Decoder
	columns  []typedColumn
	byName   map[string]int // indexes of columns
	byFolded map[string]int // the same for those that ignore case, by rawjson.AppendFolded of their names
	folded   []byte         // a buffer for such a name
	keys     []int          // indexes of columns
	seen     []bool         // for each column, whether a record had it
	schema   *decode.Schema // of the last row
	written  []written      // for each column, in that schema

	values    decode.Values
	unchanged change.Placeholder
	selection *tableSelection // a shortcut for Avro and Protobuf, or nil

	// The state of the current record.
	payload       decode.Payload
	cells         value.Row // for each column
	exact         []bool    // the member that set the cell has exactly the column's name
	members       int       // the number of members that have set a cell
	keyIsRead     bool      // readKey has succeeded
	isNewer       bool      // the record is from after columnsTime
	markedDeleted bool      // the record is an unwrapped row that is marked as deleted
	enc           encoding
}

func newTableDecoder(f *rowFormat, topic string, payloads *decode.Decoder) *tableDecoder {
	t := &tableDecoder{rowFormat: f, topic: topic, payloads: payloads, byName: map[string]int{}}
	t.byFolded = map[string]int{}
	for i, c := range slices.Backward(f.Columns) { // so that the first one wins
		if !c.Quoted {
			t.byFolded[string(rawjson.AppendFolded(nil, c.Name))] = i
		}
	}
	for _, c := range f.Columns {
		if slices.Contains(f.PrimaryKey, c.Name) {
			t.keys = append(t.keys, len(t.columns))
		}
		t.byName[c.Name] = len(t.columns)
		typ, _ := value.ParseType(c.Type) // binding, or UnmarshalJSON, has checked it
		spelled := f.Spelled && canBeSpelled(c, f.PrimaryKey)
		if typ.Kind == value.Array {
			spelled = spelled && f.SpelledElements
		}
		t.columns = append(t.columns, typedColumn{TableColumn: c, typ: typ, inferred: f.Inferred, spelled: spelled})
	}
	t.unchanged, _ = change.ParsePlaceholder(cmp.Or(f.Placeholder, change.DefaultPlaceholder))
	t.seen = make([]bool, len(t.columns))
	t.written = make([]written, len(t.columns))
	t.cells = make(value.Row, len(t.columns))
	t.exact = make([]bool, len(t.columns))
	return t
}

// errNoChange is returned for a record that is no fault, but that does nothing to the table.
var errNoChange = errors.New("the record changes no row")

// decodeRow fills the row of a scan.
func (t *tableDecoder) decodeRow(d *decoder, r *kgo.Record, row value.Row) {
	e, err := t.read(r)
	if err == nil {
		err = t.checkViewKey(r)
	}
	// MoveTo is the second half of a change of the primary key, which creates the row under its new key.
	deleted := value.Bool(e.Kind != engine.Upsert && e.Kind != engine.MoveTo)
	if decode.IsTemporary(err) {
		d.failure = err
	} else if err != nil {
		// Skipping a broken record would leave an outdated row. If its key can be read, it becomes a row of unknown
		// values.
		unknown, failure := t.loseRow(r, e, err)
		d.failure = cmp.Or(d.failure, failure)
		deleted = cmp.Or(unknown, deleted)
		if unknown.IsNull() && severityOf(err) == malformed && !mayHaveFields(r) {
			err = faultf(stray, "%v", err)
		}
	}
	for i := range d.fields {
		f := &d.fields[i]
		column := t.byName[f.name]
		row[f.index] = t.cells[column]
		f.seen = f.seen || t.seen[column]
	}
	for _, i := range d.others {
		switch name := d.layout[i].pseudo; name {
		case eventColumn:
			row[i] = eventValue(e)
		case deletedColumn:
			row[i] = deleted
		case faultColumn:
			row[i] = faultValue(err, t.topic, r)
		default:
			row[i] = d.pseudoValue(name, r, &t.payload)
		}
	}
}

// read decodes a record into t.cells, and returns its event. severityOf tells what an error means for the query.
func (t *tableDecoder) read(r *kgo.Record) (engine.TableEvent, error) {
	e := plainEvent(r)
	t.reset()
	if t.ValueFormat != "" {
		isDeleted, err := t.readWholeValue(r)
		if isDeleted {
			e.Kind = engine.Tombstone
		}
		return e, err
	}
	t.isNewer = t.columnsTime != nil && e.Version.Timestamp > *t.columnsTime
	p, err := t.value(r)
	t.payload = p
	t.enc = encoding{debezium: t.Debezium, exact: t.Exact, documents: t.Documents, hasSchema: p.Schema != nil}
	t.enc.protobuf = p.Format == decode.Protobuf
	t.enc.standIns = decode.HasExactValues(r)
	if err != nil {
		return e, requireSchema(r, decode.ValuePart, err)
	}
	if p.IsNull() {
		e.Kind = engine.Tombstone
		if r.Key == nil && t.Debezium { // it follows the delete event of a table without a key
			return e, errNoChange
		}
		if err := t.readKey(r); err != nil || t.hasKey() {
			return e, err
		}
		return e, t.checkDocumentKey(r)
	}
	if t.Debezium {
		fields := t.values.Scan(p.Fields())
		if fields.MayBeEnvelope() {
			return t.readEvent(r, &fields)
		}
		op, _ := fields.RowOp() // a row with an unknown operation is still a row
		t.markedDeleted = op == change.Delete
	}

	// The record is a plain row, or a change event that a transform has unwrapped.
	switch {
	case !t.extract(p.Fields()) && (!p.QuoteNotFinite() || !t.extract(p.Fields())):
		return e, t.notObjectFault()
	case t.OnlyEvents:
		return e, faultf(malformed, "the value is not a change event")
	}
	t.useSchema(p.Schema)
	t.restoreKinds(r)
	t.restoreDocuments(r, "")
	if err := t.readKey(r); err != nil {
		return e, err
	}
	if t.markedDeleted {
		e.Kind = engine.Delete
		return e, nil
	}
	// Such a record would replace its row with nothing but NULLs.
	if t.members == 0 && len(t.columns) > len(t.keys) && t.hasKey() {
		return e, faultf(malformed, "the value has none of the table's columns")
	}
	return e, t.convertValues()
}

// readEvent is read for a record in Debezium's envelope.
func (t *tableDecoder) readEvent(r *kgo.Record, fields *decode.ChangeFields) (engine.TableEvent, error) {
	e := plainEvent(r)
	t.useSchema(t.payload.Schema.Field("after"))
	event, err := change.ReadEnvelope(&t.values, fields)
	t.enc.connector = event.Source.Connector
	e.Version.Emitted = fields.Time
	e.Version.Source = sourcePosition(&event.Source)
	before := fields.Before.Value
	after := fields.After.Value
	// MongoDB's events have a whole document in place of columns.
	if event.Source.HasDocuments() && t.keepsDocuments() {
		if event.Op == change.Patch { // the document was deleted before the connector looked it up
			return e, errNoChange
		}
		after = documentRow(after)
	}
	if fields.Code.Op() == change.Upsert && after.Kind != value.Object { // a document as text is no row either
		err = errors.New("the change event has no row in after")
	}
	if err != nil {
		return e, faultf(malformed, "%v", err)
	}
	e.Kind = eventKind(event.Op, r)
	switch e.Kind {
	case engine.Truncate, engine.TruncatePartition:
		return e, nil
	case engine.Delete, engine.MoveFrom:
		// The Kafka key takes precedence, because the event's before image has zero values in the columns outside the
		// replica identity.
		if err := t.readKey(r); err != nil || t.hasKey() || before.Kind != value.Object {
			return e, err
		}
		t.extract(before.Items())
		return e, t.readKey(r)
	}

	// If the source table has no key, the connector writes a change of the declared key as an ordinary update. The row
	// under the former key must then be removed.
	if r.Key == nil && before.Kind == value.Object {
		t.extract(before.Items())
		if t.readKey(r) == nil && t.hasKey() {
			e.FormerKey = t.encodedKey()
		}
		t.reset()
	}
	t.extract(after.Items())
	t.restoreDocuments(r, "after")
	if err := t.readKey(r); err != nil {
		return e, err
	}
	return e, t.convertValues()
}

func (t *tableDecoder) reset() {
	clear(t.cells)
	clear(t.exact)
	t.members = 0
	t.markedDeleted = false
	t.keyIsRead = false
}

// columnNamed returns the index of the column of a field, or -1, and whether their names have the same case.
func (t *tableDecoder) columnNamed(name string) (index int, exact bool) {
	if i, found := t.byName[name]; found {
		return i, true
	}
	t.folded = rawjson.AppendFolded(t.folded[:0], name)
	if i, found := t.byFolded[string(t.folded)]; found {
		return i, false
	}
	return -1, false
}

// convert converts a cell, which is not NULL, to the type of its column.
func (t *tableDecoder) convert(column int) (value.Value, error) {
	if t.columns[column].Type == "" { // see NewRowReader
		return t.cells[column], nil
	}
	enc := t.enc
	enc.logical = t.written[column].name
	return t.columns[column].convert(t.cells[column], enc)
}

// extract copies the members of an object into the cells, without converting them. It reports whether the object was
// valid.
func (t *tableDecoder) extract(members value.Items) bool {
	for members.Next() {
		name := members.Name()
		if name == change.DeletedField {
			t.markedDeleted = t.markedDeleted || t.values.Scalar(members.Value()).IsTrue()
		}
		i, exact := t.columnNamed(name)
		// A member with exactly the column's name wins over a member that differs in case.
		if i < 0 || !exact && t.exact[i] {
			continue
		}
		t.cells[i] = members.Value()
		t.exact[i] = exact
		t.seen[i] = true
		t.members++
	}
	return members.Valid()
}

// restoreKinds applies the header of a record that a query has written.
func (t *tableDecoder) restoreKinds(r *kgo.Record) {
	for _, h := range r.Headers {
		if h.Key != KindsHeader {
			continue
		}
		for it := value.Fields(asString(h.Value), false); it.Next(); {
			if i, found := t.byName[it.Name()]; found {
				t.cells[i] = value.RestoreKind(t.cells[i], it.Value().S)
			}
		}
	}
}

// convertValues converts the cells that are not part of the key. It returns the most severe fault.
func (t *tableDecoder) convertValues() (fault error) {
	for i, v := range t.cells {
		if slices.Contains(t.keys, i) {
			continue
		}
		if v.IsNull() {
			// The record's schema may lack the column because it was dropped, renamed, or added with a default. NULL
			// would then be wrong.
			if lack := t.lackOf(i); lack != nil {
				t.cells[i] = lost(lack)
			}
			continue
		}
		// The connector has sent a placeholder for an unchanged value, which the latest node takes from the previous
		// version.
		if change.IsUnchanged(&t.values, &t.unchanged, v) {
			t.cells[i] = unavailableValue()
			continue
		}
		if name := t.columns[i].Name; slices.Contains(t.Offsetless, name) {
			t.cells[i] = lost(faultf(lostValue, "column %s is a time with time zone, whose offset change events "+
				"lack; leave it out of the query, or declare it as time to read it in UTC", name))
			continue
		}
		var err error
		t.cells[i], err = t.convert(i)
		if err != nil && t.Exact && severityOf(err) == lostValue {
			t.cells[i] = lost(err)
		}
		if err != nil && (fault == nil || severityOf(err) > severityOf(fault)) {
			fault = err
		}
	}
	return fault
}

func (t *tableDecoder) hasKey() bool {
	return !slices.ContainsFunc(t.keys, func(i int) bool { return t.cells[i].IsNull() })
}

// encodedKey returns the key under which the latest step stores the row.
func (t *tableDecoder) encodedKey() string {
	var key []byte
	for _, i := range t.keys {
		key = value.AppendKey(key, t.cells[i])
	}
	return asString(key)
}

// readKey converts the cells of the primary key. It takes missing key columns from the record's Kafka key.
func (t *tableDecoder) readKey(r *kgo.Record) error {
	t.keyIsRead = false
	if !t.hasKey() && r.Key != nil {
		if err := t.takeRecordKey(r); err != nil {
			return err
		}
	}
	for _, i := range t.keys {
		if t.cells[i].IsNull() {
			continue
		}
		var err error
		if t.cells[i], err = t.convert(i); err == nil {
			continue
		}
		switch {
		case severityOf(err) != lostValue:
			return err
		case t.Exact: // without its key, the change cannot be applied
			return faultf(ambiguousValue, "%v", err)
		}
		return faultf(invalidValue, "%v", err)
	}
	t.keyIsRead = true
	return nil
}

// takeRecordKey fills the missing key columns from the Kafka key: an object, the text of a Connect struct or, for a key
// of one column, the value itself.
func (t *tableDecoder) takeRecordKey(r *kgo.Record) error {
	alone := len(t.PrimaryKey) == 1
	// The column's kind tells the decoder how to read a binary key, such as the 8 bytes of LongSerializer.
	declared := value.Null
	if alone && len(t.keys) == 1 { // the key may also be a pseudo-column
		declared = t.columns[t.keys[0]].typ.Kind
	}
	p, err := t.payloads.Key(r, declared)
	if err != nil {
		return requireSchema(r, decode.KeyPart, err)
	}
	key := p.Value()
	for _, i := range t.keys {
		c := &t.columns[i]
		if !t.cells[i].IsNull() {
			continue
		}
		if key.Kind == value.Object {
			t.cells[i], _ = key.Member(c.Name, false)
		} else if text, found := structMember(key, c.Name, alone); found {
			t.cells[i] = text
		} else if alone {
			t.cells[i] = key
		}
		t.seen[i] = t.seen[i] || !t.cells[i].IsNull()
	}
	return nil
}

// checkDocumentKey fails at a tombstone of MongoDB's source in a table whose key is another field than _id. The row
// would otherwise stay. A field such as id need not equal _id, so the decoder does not guess.
func (t *tableDecoder) checkDocumentKey(r *kgo.Record) error {
	if t.Debezium { // a tombstone may only repeat a delete event
		return nil
	}
	p, _ := t.payloads.Key(r, value.Null) // readKey has reported its error
	if key := p.Value(); key.Kind == value.Object {
		if _, isDocument := key.Member("_id", true); isDocument {
			return faultf(ambiguousValue, "the key of the tombstone has the _id of a document, but not the table's "+
				"key (%s), so its row is unknown; declare _id as the primary key", strings.Join(t.PrimaryKey, ", "))
		}
	}
	return nil
}

// structMember returns a member of a struct that StringConverter has written, such as Struct{id=1,region=eu}.
func structMember(key value.Value, name string, alone bool) (value.Value, bool) {
	members, isStruct := strings.CutPrefix(key.S, "Struct{")
	if key.Kind != value.Text || !isStruct {
		return value.Value{}, false
	}
	_, text, found := strings.Cut(","+strings.TrimSuffix(members, "}"), ","+name+"=")
	// The format has no quoting. With only one member, a comma must be part of the value.
	if !alone {
		text, _, _ = strings.Cut(text, ",")
	}
	return value.Bytes(text), found
}
