package sql

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/engine"
)

// This file tells an index (package index) under which key to file each record of a table. A lookup for id = 7 must
// return all records that decide that row, and the index knows nothing of formats. So a Filer decodes each record as a
// scan would: an upsert or a tombstone is filed under its primary key, and a truncate event is marked as needed by
// every lookup. If a record could make a lookup differ from a scan, the Filer rejects the whole topic, and queries scan
// it.

// Keep says which of the records with the same key and partition an index must keep.
type Keep int

// The values of Keep.
const (
	KeepNone Keep = iota
	// KeepLast keeps the last record, and also the record with the highest timestamp, which decides between partitions.
	KeepLast
	// KeepAll is for change events. Their order may differ from their offsets, and an event may inherit values from
	// earlier events.
	KeepAll
	// KeepBroken keeps the last broken record for each Reason, so that a query reports it.
	KeepBroken
)

// Filing is the place of a record in an index.
type Filing struct {
	Keep Keep
	// Key is nil for a record that every lookup needs. It is valid until the next call of File.
	Key    []byte
	Reason byte // of KeepBroken
	// OfTable means that Key is a primary key, whose records may have different keys or partitions.
	OfTable bool
}

// ErrNotIndexable means that a topic has a record with which an index could give wrong results.
var ErrNotIndexable = errors.New("its records cannot be indexed")

// A Filer finds the keys of records, with the decoder that a scan has. It is not safe for concurrent use.
type Filer struct {
	*keyed
	// Start may be nil. An index leaves out the records before it.
	Start *Start

	decoder *decoder
	exact   []eval // the key columns
	parts   []eval // see keyed.parts
	row     value.Row
	checker *keyChecker // nil for a view, whose rows are identified by the Kafka key

	key, fromValue []byte
}

// The places of two pseudo-columns in the layout of a filer.
const (
	filerEvent = iota
	filerFault
)

func newFiler(s *scan, q *Query) *Filer {
	narrow := *s
	narrow.layout = withColumns([]*column{{pseudo: eventColumn}, {pseudo: faultColumn}}, s.keyed.values...)
	f := &Filer{
		keyed:   s.keyed,
		Start:   s.emptied,
		decoder: newDecoder(&narrow, q.options.Registry),
		exact:   compiler{functions: q.functions, layout: narrow.layout}.all(s.keyed.values),
		parts:   compiler{functions: q.functions, layout: narrow.layout}.all(s.keyed.parts),
		row:     make(value.Row, len(narrow.layout)),
	}
	if s.table != nil {
		f.checker = newKeyChecker(q, s, s.keyed.values)
	}
	return f
}

// File returns the place of a record. The error wraps ErrNotIndexable or ErrRegistry.
func (f *Filer) File(r *kgo.Record) (Filing, error) {
	clear(f.row)
	f.decoder.decodeRecord(r, f.row)
	if err := f.decoder.failure; err != nil {
		return Filing{}, registryFailure(err)
	}
	if f.decoder.table == nil {
		return f.fileChangeOfView(r)
	}
	filing, err := f.fileRowOfTable(r)
	filing.OfTable = filing.Key != nil
	return filing, err
}

func notIndexable(r *kgo.Record, why string) error {
	return fmt.Errorf("%w: at partition %d, offset %d, %s", ErrNotIndexable, r.Partition, r.Offset, why)
}

// appendParts appends the parts of the decoded row, and reports whether none is NULL.
func (f *Filer) appendParts(dst []byte) (_ []byte, complete bool) {
	complete = true
	for _, part := range f.parts {
		v := part(f.row)
		complete = complete && !v.IsNull()
		dst = appendPart(dst, v)
	}
	return dst, complete
}

// fileChangeOfView takes the key columns from the record's key, because a tombstone has nothing else. A query's
// conditions test the record's value, so the two must agree.
func (f *Filer) fileChangeOfView(r *kgo.Record) (Filing, error) {
	// A scan skips a view's record without a key too.
	if r.Key == nil {
		return Filing{Keep: KeepNone}, nil
	}
	f.key = f.key[:0]
	members, _ := value.ParseJSON(asString(r.Key)) // NULL has no members
	for i, name := range f.names {
		v, _ := members.Member(name, true)
		// A view's key has a special form for JSON's null, to keep it apart from NULL.
		if v == value.Canonical(value.JSONNull()) {
			v = value.JSONNull()
		} else if !v.IsNull() {
			// The key is JSON without types, so a date, for example, is text there.
			if typed, err := value.CastTo(v, f.types[i].Unsized()); err == nil {
				v = typed
			}
		}
		f.key = appendPart(f.key, v)
	}
	f.fromValue, _ = f.appendParts(f.fromValue[:0])
	if r.Value != nil && !bytes.Equal(f.key, f.fromValue) {
		return Filing{}, notIndexable(r, "the record's key does not show the value or the type of a key column; "+
			"cast that column in the view's query")
	}
	f.key = append(f.key, identityMark)
	f.key = append(f.key, r.Key...)
	return Filing{Keep: KeepLast, Key: f.key}, nil
}

func (f *Filer) fileRowOfTable(r *kgo.Record) (Filing, error) {
	// The sortable parts round numbers to doubles, so the exact key follows them, to keep distinct rows apart.
	var complete bool
	f.key, complete = f.appendParts(f.key[:0])
	f.key = append(f.key, identityMark)
	identity := len(f.key)
	for _, part := range f.exact {
		f.key = value.AppendKey(f.key, part(f.row))
	}
	if err := f.checkRecordKey(r, f.key[identity:], complete); err != nil {
		return Filing{}, err
	}

	// The first byte of a fault is its severity. lostValue means that only one column is unusable, as with NaN. Such a
	// record is still a valid version of its row, and is filed like any other.
	if fault := f.row[filerFault]; !fault.IsNull() && severity(fault.S[0]) != lostValue {
		return f.fileBroken(r, severity(fault.S[0]), complete)
	}
	if f.decoder.table.Debezium {
		return f.fileChangeEvent(r, complete)
	}
	if !complete {
		return Filing{Keep: KeepNone}, nil
	}
	return Filing{Keep: KeepLast, Key: f.key}, nil
}

// checkRecordKey rejects a record whose Kafka key does not determine its primary key. Compaction could then remove one
// row's record because of another row's. An index does not read records again, so it would keep the removed row.
func (f *Filer) checkRecordKey(r *kgo.Record, primaryKey []byte, complete bool) error {
	isOfNoRow := !complete && (r.Key == nil || f.decoder.table.Debezium) // such as a truncate event
	// A tombstone needs no check, because its primary key has been read from the Kafka key.
	if isOfNoRow || r.Value == nil || f.checker.determines(r, primaryKey) {
		return nil
	}
	if err := f.checker.decoder.failure; err != nil {
		return registryFailure(err)
	}
	return notIndexable(r, "the record's key does not have the primary key of its row")
}

// fileBroken files a record that does not fit the table's columns. The index also keeps the key's previous row, which a
// query with null_on_error returns. A lookup can therefore return that row after compaction has removed it from the
// topic.
func (f *Filer) fileBroken(r *kgo.Record, level severity, hasKey bool) (Filing, error) {
	if level == harmless {
		return Filing{Keep: KeepNone}, nil
	}
	// The record's schema may be registered later, and the index would not decode it again.
	if _, err := f.decoder.payloads.Value(r); err != nil {
		return Filing{}, notIndexable(r, "the value cannot be decoded")
	}
	filing := Filing{Keep: KeepBroken, Reason: byte(level)}
	if hasKey && level != ambiguousValue { // an ambiguous value fails every query, so every lookup must get it
		filing.Key = f.key
	}
	return filing, nil
}

func (f *Filer) fileChangeEvent(r *kgo.Record, hasKey bool) (Filing, error) {
	e, err := engine.DecodeTableEvent(f.row[filerEvent].S)
	changesKey := e.FormerKey != "" && e.FormerKey != f.decoder.table.encodedKey()
	switch {
	case err != nil:
		return Filing{}, err
	case (e.Kind == engine.MoveTo || changesKey) && slices.ContainsFunc(f.decoder.table.cells, isUnavailable):
		// The missing value is in an event of the old key, which a lookup of the new key would not read.
		return Filing{}, notIndexable(r, "a row changed its key while a large (TOAST) value was unchanged")
	case e.Kind == engine.Truncate, e.Kind == engine.TruncatePartition, changesKey:
		// These events affect rows under other keys, so every lookup gets them.
		return Filing{Keep: KeepAll}, nil
	case !hasKey:
		return Filing{Keep: KeepNone}, nil
	}
	return Filing{Keep: KeepAll, Key: f.key}, nil
}
