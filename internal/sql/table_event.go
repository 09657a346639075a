package sql

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/data/change"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/engine"
)

// This file translates records to engine.TableEvent, so that the operator that keeps a table's rows need not know any
// connector's format. Headers matter here. When a primary key changes from 1 to 2, Debezium writes a delete of 1 and a
// create of 2, each with a header that names the other key. They become MoveFrom and MoveTo, so that the new row can
// inherit the large values that the create omits as unchanged.

// sourcePosition returns the position of a change event in its database's log, which orders events across partitions
// and restarts of the connector.
func sourcePosition(s *change.Source) engine.Position {
	return engine.Position{
		File:        s.File,
		Offset:      s.Offset,
		Row:         s.Row,
		Transaction: s.Transaction,
		Time:        s.Time,
		Table:       s.TableHash,
		// A snapshot's position does not order its rows among the changes.
		Streamed: s.Offset != 0 && !s.InSnapshot,
	}
}

// eventKind returns what the operation of a change event does to a table.
func eventKind(op change.Op, r *kgo.Record) engine.EventKind {
	switch {
	case op == change.Truncate && hasHeader(r, change.PartitionsHeader):
		// This header means that each partition has its own copy of the truncate event.
		return engine.TruncatePartition
	case op == change.Truncate:
		return engine.Truncate
	case op == change.Delete && hasHeader(r, change.NewKeyHeader):
		return engine.MoveFrom
	case op == change.Delete:
		return engine.Delete
	case hasHeader(r, change.OldKeyHeader):
		return engine.MoveTo
	}
	return engine.Upsert
}

// documentColumns returns the columns of a table of MongoDB's change events.
func documentColumns() []TableColumn {
	return []TableColumn{{Name: "id", Type: "text"}, {Name: DocumentColumn, Type: "jsonb"}}
}

// keepsDocuments reports whether the table's columns are the key of MongoDB's events, and DocumentColumn.
func (f *rowFormat) keepsDocuments() bool {
	return len(f.Columns) == 2 && f.Columns[0].Name == "id" && f.Columns[1].Name == DocumentColumn
}

// isCollection reports whether a table, which may be nil, has MongoDB's change events. A captured SQL table can have
// the same columns, but they are inferred.
func (f *rowFormat) isCollection() bool {
	return f != nil && f.Debezium && !f.Inferred && f.keepsDocuments()
}

// documentRow returns a row whose DocumentColumn is a document. Without a schema, an event has that as JSON text.
func documentRow(document value.Value) value.Value {
	if document.Kind == value.Text {
		document, _ = value.ParseJSON(change.DocumentJSON(document.S))
	}
	if document.Kind != value.Object {
		return value.Value{}
	}
	return value.Value{Kind: value.Object, S: `{"` + DocumentColumn + `":` + document.S + "}"}
}

func hasHeader(r *kgo.Record, name string) bool {
	return slices.ContainsFunc(r.Headers, func(h kgo.RecordHeader) bool { return h.Key == name })
}

// plainEvent returns the event of a record that sets a row, or that is a tombstone.
func plainEvent(r *kgo.Record) engine.TableEvent {
	e := engine.TableEvent{
		Kind:    engine.Upsert,
		Version: engine.Version{Partition: int64(r.Partition), Offset: r.Offset, Timestamp: r.Timestamp.UnixMilli()},
	}
	if r.Value == nil {
		e.Kind = engine.Tombstone
	}
	return e
}

// eventValue encodes an event for eventColumn, the hidden column that carries it with its row to the table's operator.
func eventValue(e engine.TableEvent) value.Value {
	const usualSize = 64
	return value.Binary(asString(e.Append(make([]byte, 0, usualSize))))
}
