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

// Keep says which records an index must keep of those with one key in one partition.
type Keep int

// The values of Keep.
const (
	KeepNone Keep = iota
	// KeepLast is the last record, and the one with the highest timestamp, which decides between partitions.
	KeepLast
	// KeepAll is for change events, whose order is not that of their offsets, and which inherit values.
	KeepAll
	// KeepBroken is the last record of those that the table skips for one reason, so that a query reports it.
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
	decoder *decoder
	parts   []eval // the key columns
	row     value.Row
	checker *keyChecker // nil for a view, whose key is that of its records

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
		decoder: newDecoder(&narrow, q.options.Registry),
		parts:   compiler{functions: q.functions, layout: narrow.layout}.all(s.keyed.values),
		row:     make(value.Row, len(narrow.layout)),
	}
	if s.table != nil {
		f.checker = newKeyChecker(q, s, s.keyed.values)
	}
	return f
}

// File returns the place of a record. The error is ErrNotIndexable, or that of the schema registry.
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

// fileChangeOfView takes the parts from the record's key, because a deletion has nothing else. Conditions test the
// value, so the two must agree.
func (f *Filer) fileChangeOfView(r *kgo.Record) (Filing, error) {
	if r.Key == nil {
		return Filing{Keep: KeepNone}, nil
	}
	f.key = f.key[:0]
	members, _ := value.ParseJSON(view(r.Key)) // NULL has no members
	for i, name := range f.names {
		v, _ := members.Member(name, true)
		if v == value.Canonical(value.JSONNull()) {
			v = value.JSONNull()
		} else if !v.IsNull() {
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
	var complete bool
	f.key, complete = f.appendParts(f.key[:0])
	f.key = append(f.key, identityMark)
	identity := len(f.key)
	for _, part := range f.parts {
		f.key = value.AppendKey(f.key, part(f.row))
	}
	if err := f.checkRecordKey(r, f.key[identity:], complete); err != nil {
		return Filing{}, err
	}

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

// checkRecordKey rejects a record that compaction could remove for one of another row, or the reverse. An index does
// not read records again, so it would keep the row.
func (f *Filer) checkRecordKey(r *kgo.Record, primaryKey []byte, complete bool) error {
	isOfNoRow := !complete && (r.Key == nil || f.decoder.table.Debezium) // such as a truncate event
	if isOfNoRow || r.Value == nil || f.checker.determines(r, primaryKey) {
		return nil
	}
	if err := f.checker.decoder.failure; err != nil {
		return registryFailure(err)
	}
	return notIndexable(r, "the record's key does not have the primary key of its row")
}

func (f *Filer) fileBroken(r *kgo.Record, level severity, hasKey bool) (Filing, error) {
	if level == harmless {
		return Filing{Keep: KeepNone}, nil
	}
	if _, err := f.decoder.payloads.Value(r); err != nil { // its schema may yet appear
		return Filing{}, notIndexable(r, "the value cannot be decoded")
	}
	filing := Filing{Keep: KeepBroken, Reason: byte(level)}
	if hasKey && level != ambiguousValue { // that fails every query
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
		return Filing{}, notIndexable(r, "a row changed its key while a large (TOAST) value was unchanged")
	case e.Kind == engine.Truncate, e.Kind == engine.TruncatePartition, changesKey:
		return Filing{Keep: KeepAll}, nil
	case !hasKey:
		return Filing{Keep: KeepNone}, nil
	}
	return Filing{Keep: KeepAll, Key: f.key}, nil
}
