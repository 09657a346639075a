package sql

import (
	"slices"
	"strings"
	"unsafe"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/syntax"
	"ottla.dev/ottla/internal/text/rawjson"
)

// decoder turns Kafka records into the rows of a scan. For SELECT id, address.zip FROM orders, it validates the JSON of
// a record and extracts these two fields in one pass, without building the other fields. Package decode first converts
// formats such as Avro. A record that is no JSON object has NULL in its fields, and is noted for a warning or an error;
// see check_record.go.
//
// Each goroutine has its own decoder. Text in the rows points into the records, and the next call of decode reuses the
// rows.
type decoder struct {
	layout    []*column
	fields    []fieldSlot
	selector  *rawjson.Selector // finds the fields
	text      string            // the JSON that selector has read last
	byFolded  map[string][]int  // the indexes of the fields with one name, by rawjson.AppendFolded of it
	folded    []byte            // a buffer for such a name
	spelled   []fieldSlot       // the fields of the type json, which keep their exact text
	others    []int             // the indexes of the pseudo-columns and the whole record
	parses    bool              // the query reads fields or *
	decodes   bool              // the query reads the value in any form
	showsText bool              // see Options.ShowText
	payloads  *decode.Decoder
	legacy    bool          // the plan has version 1, which decodes no keys, envelopes or logical types
	nested    bool          // KindsHeader must be applied to the whole record, because the query reads * or members
	upserts   bool          // a tombstone deletes a row, and is no fault
	table     *tableDecoder // nil unless the scan reads a declared table with a key
	flat      *flatDecoder  // a shortcut for table, or nil

	selection *decode.Selection // a shortcut for Avro and Protobuf, or nil

	checked    bool // see scan.checked
	lists      bool // see scan.lists
	allowStale bool // without a registry, a record with a schema ID is only a bad record

	records []*kgo.Record // of the batch
	values  []value.Value
	batch   []Change
	bad     [badKinds]badRecords
	noted   []badRecord // of the batch, if checked is set
	failure error       // of the schema registry; it ends the query
}

// fieldSlot is a field that the query names, such as a.b.c.
type fieldSlot struct {
	index int           // in the layout
	name  string        // the first name of the path
	exact bool          // it was quoted, so its case must match
	rest  []syntax.Name // the other names of the path
	// top and path are the IDs in decoder.selector of the first name and of the whole path.
	top, path int
	seen      bool // a record had the field, so no warning is due
}

// advice returns a clause for the warning that no record had the field, or "".
func (f fieldSlot) advice() string {
	switch pseudo := "_" + strings.ToLower(f.name); {
	case slices.Contains(PseudoColumns(), pseudo):
		return "; did you mean " + pseudo + "?"
	case f.exact && len(f.rest) == 0:
		return "; double quotes are for exact names, and single quotes for text"
	}
	return ""
}

// The reasons why a record has no fields.
const (
	tombstone = iota
	notObject
	undecodable
	undecodableKey
	viewChange // not a fault of the record: it is a change of a view, but is read as a row
	badKinds   // the number of reasons
)

// badRecords counts the records with one kind of fault, and keeps the first as an example.
type badRecords struct {
	count     int64
	partition int32 // of the first one
	offset    int64
	cause     error
}

func newDecoder(s *scan, registry decode.Registry) *decoder {
	layout := s.layout
	d := &decoder{layout: layout, payloads: decode.New(registry, s.topic), legacy: !s.decodes, upserts: s.upserts}
	d.selector = rawjson.NewSelector()
	d.byFolded = map[string][]int{}
	if s.table != nil {
		d.payloads.CastsText = s.table.Debezium
		d.table = newTableDecoder(s.table, s.topic, d.payloads)
	}
	for i, c := range layout {
		d.nested = d.nested || s.nestedKinds && c.isField() && len(c.path) != 1
		if len(c.path) > 0 {
			d.addField(i, c)
		} else {
			d.others = append(d.others, i)
		}
	}
	for _, f := range d.fields {
		if layout[f.index].spelled.Known() {
			d.spelled = append(d.spelled, f)
		}
	}
	// A query that reads no field, such as count(*), has no reason to warn about the format of the values.
	d.parses = slices.ContainsFunc(layout, (*column).isField)
	d.decodes = d.parses || slices.ContainsFunc(layout, func(c *column) bool { return c.pseudo == "_value" })
	d.showsText = s.showsText || s.copies
	d.checked = s.checked && s.table == nil
	d.lists = s.lists
	if s.table != nil && !s.table.Debezium {
		d.flat = newFlatDecoder(d)
	}
	d.useSelection()
	return d
}

// addField adds the column at an index of the layout to d.fields.
func (d *decoder) addField(index int, c *column) {
	f := fieldSlot{index: index, name: c.path[0].Text, exact: c.path[0].Quoted, rest: c.path[1:], seen: c.optional}
	if d.table != nil { // its decoders find the members themselves
		d.fields = append(d.fields, f)
		return
	}
	f.top = d.selector.Add(rawjson.Root, f.name, !f.exact)
	f.path = f.top
	for _, name := range f.rest {
		f.path = d.selector.Add(f.path, name.Text, !name.Quoted)
	}
	if len(f.rest) == 0 {
		folded := string(rawjson.AppendFolded(nil, f.name))
		d.byFolded[folded] = append(d.byFolded[folded], len(d.fields))
	}
	d.fields = append(d.fields, f)
}

// asString returns bytes that are never modified as a string, without a copy.
func asString(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) } //nolint:gosec // see Fetch.Records

// decode leaves a row for each record in d.batch.
func (d *decoder) decode(records []*kgo.Record) {
	width := len(d.layout)
	d.records = records
	d.values = slices.Grow(d.values[:0], width*len(records))[:width*len(records)]
	d.batch = d.batch[:0]
	d.noted = d.noted[:0]
	clear(d.values)
	for i, r := range records {
		row := d.values[i*width : (i+1)*width : (i+1)*width]
		d.decodeRecord(r, row)
		if len(d.spelled) > 0 {
			d.restoreSpelling(r, row)
		}
		d.batch = append(d.batch, Change{Value: row})
	}
	if d.checked {
		d.keepWrittenDigits()
	}
}

func (d *decoder) note(kind int, r *kgo.Record, cause error) {
	if d.checked {
		d.noted = append(d.noted, badRecord{r, kind, cause})
	}
	b := &d.bad[kind]
	if b.count++; b.count == 1 {
		b.partition = r.Partition
		b.offset = r.Offset
		b.cause = cause
	}
}

// value decodes the value of a record. If that fails, it notes the bad record or the failure of the registry.
func (d *decoder) value(r *kgo.Record) (p decode.Payload, ok bool) {
	var err error
	if d.legacy {
		p, err = d.payloads.LegacyValue(r)
	} else {
		p, err = d.payloads.Value(r)
	}
	if err == nil {
		return p, true
	}
	if d.needsSchema(r) {
		err = requireSchema(r, decode.ValuePart, err)
	}
	// An unavailable registry says nothing about the record, so the query fails instead of reading NULL.
	if decode.IsTemporary(err) {
		d.failure = err
	} else {
		d.note(undecodable, r, err)
	}
	return p, false
}

// setFields sets the fields in the row, and reports whether the value is an object.
func (d *decoder) setFields(r *kgo.Record, p *decode.Payload, row value.Row) bool {
	isObject := d.extract(p.Text, p.Typed(), row) || p.QuoteNotFinite() && d.extract(p.Text, false, row)
	// A query can read payload from Kafka Connect's envelope even if the payload is a scalar, so that record is not
	// bad.
	namesEnvelope := p.Format == decode.Envelope && d.extractEnvelope(p.Wrapped, row)
	if !isObject && !namesEnvelope {
		d.note(notObject, r, nil)
	}
	return isObject
}

func (d *decoder) decodeRecord(r *kgo.Record, row value.Row) {
	// A declared table with a key has its own decoders, which also check the types of its columns.
	if d.flat != nil && d.flat.decodeRow(r, row) {
		return
	}
	if d.table != nil {
		d.table.decodeRow(d, r, row)
		return
	}
	var p decode.Payload
	ok := decode.IsPlainJSON(r)
	// Plain JSON is the usual case. Calling d.value would copy the large Payload struct twice.
	if ok {
		p.Format = decode.Plain
		p.Text = asString(r.Value)
	} else if d.selectRow(r, row) {
		return
	} else if d.decodes {
		p, ok = d.value(r)
	}
	isObject := false
	switch {
	// No warning is due here: d.value has noted its failure, the query reads no field, or the tombstone is a table's
	// delete.
	case !ok, !d.parses, r.Value == nil && d.upserts:
	case r.Value == nil:
		d.note(tombstone, r, nil)
	default:
		isObject = d.setFields(r, &p, row)
	}

	// If a query has written the record, a header names the types that JSON cannot express, such as timestamps.
	// restored is the whole record with these types, if the query needs it.
	var restored value.Value
	for i := range r.Headers {
		switch h := &r.Headers[i]; {
		case h.Key == KindsHeader && isObject && d.nested:
			restored = d.restoreNestedKinds(asString(h.Value), wholeRecord(&p), row)
		case h.Key == KindsHeader && isObject:
			d.restoreKinds(asString(h.Value), row)
		case h.Key == viewHeader && !d.upserts:
			d.note(viewChange, r, nil)
		}
	}

	// Set the pseudo-columns, and the column of *, which has no name.
	for _, i := range d.others {
		switch name := d.layout[i].pseudo; {
		case name == "" && !isObject && d.showsText:
			row[i] = d.pseudoValue(TextColumn, r, &p)
		case name != "" || !isObject:
			row[i] = d.pseudoValue(name, r, &p)
		case restored.IsNull():
			row[i] = wholeRecord(&p)
		default:
			row[i] = restored
		}
	}
}

// wholeRecord returns a payload that is known to be a valid object.
func wholeRecord(p *decode.Payload) value.Value {
	return value.Value{Kind: value.Object, S: p.Text[strings.IndexByte(p.Text, '{'):]}
}

// pseudoValue returns a pseudo-column of a record whose value is p.
func (d *decoder) pseudoValue(name string, r *kgo.Record, p *decode.Payload) value.Value {
	switch {
	case name == "_value" && p.Typed() && p.Format != decode.Envelope:
		// For a format such as Avro, _value shows JSON instead of the binary data.
		return value.String(asString(p.AppendJSON(nil)))
	case name == typedKeyColumn, name == "_key" && !d.legacy:
		return d.keyValue(name, r)
	}
	return pseudoValue(name, r)
}

// extract validates the JSON of a record and sets its fields in the row, in one pass. It reports whether the record is
// an object, and otherwise leaves the row as it is.
func (d *decoder) extract(text string, typed bool, row value.Row) bool {
	d.text = text
	if !d.selector.Read(text, typed) {
		return false
	}
	for i := range d.fields {
		f := &d.fields[i]
		member := d.selector.Found(f.path)
		found := member.Exists()
		if !found && typed && len(f.rest) > 0 && strings.Contains(text, value.TaggedDocument) {
			// The path may lead through an object that is written as a string, into which the selector does not look.
			row[f.index], found = memberAt(value.Selected(text, d.selector.Found(f.top)), f.rest)
		} else {
			row[f.index] = value.Selected(text, member)
		}
		f.seen = f.seen || found
	}
	return true
}

func pseudoValue(name string, r *kgo.Record) value.Value {
	switch name {
	case "_key":
		return bytesValue(r.Key)
	case "_value":
		return bytesValue(r.Value)
	case eventColumn:
		return eventValue(plainEvent(r))
	case deletedColumn:
		return value.Bool(r.Value == nil)
	case "_partition":
		return value.Int(int64(r.Partition))
	case "_offset":
		return value.Int(r.Offset)
	case "_timestamp":
		if ms := r.Timestamp.UnixMilli(); ms != -1 && value.ValidTime(ms) { // -1 means that there is none
			return value.Time(ms)
		}
	case "_headers":
		return headersValue(r.Headers)
	}
	return value.Value{}
}

func bytesValue(b []byte) value.Value {
	if b == nil {
		return value.Value{}
	}
	return value.Bytes(asString(b))
}

// headersValue returns the headers as a JSON object. If several have the same key, the last header wins.
func headersValue(headers []kgo.RecordHeader) value.Value {
	last := make(map[string]int, len(headers))
	for i, h := range headers {
		last[h.Key] = i
	}
	text := []byte{'{'}
	for i, h := range headers {
		if last[h.Key] != i {
			continue
		}
		if len(text) > 1 {
			text = append(text, ',')
		}
		text = value.AppendJSON(append(value.AppendJSON(text, value.Bytes(h.Key)), ':'), bytesValue(h.Value))
	}
	return value.Value{Kind: value.Object, S: asString(append(text, '}'))}
}
