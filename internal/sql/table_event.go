package sql

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/zeebo/xxh3"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/engine"
)

// The headers of change events.
const (
	// newKeyHeader and oldKeyHeader mark the delete and the create event of a row whose key changes.
	newKeyHeader = "__debezium.newkey"
	oldKeyHeader = "__debezium.oldkey"
	// truncateCopyHeader marks a truncate event of which each partition has a copy.
	truncateCopyHeader = "__ottla.partitions"
)

// changeEvent is the value of a record of Debezium.
type changeEvent struct {
	op            string
	before, after value.Value
	source        value.Value
	emitted       int64 // in nanoseconds; 0 if unknown
}

// readChangeEvent reads the members of a value, and reports whether they are those of a change event.
func readChangeEvent(members value.Items) (e changeEvent, ok bool) {
	for members.Next() {
		switch name := members.Name(); name {
		case "op":
			e.op = members.Value().S
		case "before":
			e.before = members.Value()
		case "after":
			e.after = members.Value()
		case "source":
			e.source = members.Value()
		case "ts_ms", "ts_us", "ts_ns":
			e.emitted = max(e.emitted, nanoseconds(name, members.Value())) // the most precise is the highest
		}
	}
	hasObject := e.before.Kind == value.Object || e.after.Kind == value.Object || e.source.Kind == value.Object
	return e, members.Valid() && len(e.op) == 1 && (hasObject || e.op == "t")
}

// nanoseconds converts the member ts_ms, ts_us or ts_ns.
func nanoseconds(name string, v value.Value) int64 {
	switch name {
	case "ts_ms":
		return integerOf(v) * int64(time.Millisecond)
	case "ts_us":
		return integerOf(v) * int64(time.Microsecond)
	}
	return integerOf(v)
}

// integerOf returns 0 for what is no integer.
func integerOf(v value.Value) int64 {
	switch v.Kind {
	case value.Bigint:
		return v.N
	case value.Text:
		n, _ := strconv.ParseInt(v.S, 10, 64)
		return n
	}
	return 0
}

// origin returns the type of the event's connector, such as "mysql", and its position in the database.
func (e changeEvent) origin() (connector string, p engine.Position) {
	if e.source.Kind != value.Object {
		return "", p
	}
	inSnapshot := e.op == "r"
	for it := e.source.Items(); it.Next(); {
		switch name := it.Name(); name {
		case "connector":
			connector = it.Value().S
		case "lsn", "pos":
			p.Offset = integerOf(it.Value())
		case "file":
			p.File = it.Value().S
		case "row":
			p.Row = integerOf(it.Value())
		case "txId":
			p.Transaction = integerOf(it.Value())
		case "ts_ms", "ts_us", "ts_ns":
			p.Time = max(p.Time, nanoseconds(name, it.Value()))
		case "db", "schema", "table":
			p.Table ^= int64(xxh3.HashStringSeed(it.Value().S, xxh3.HashString(name)))
		case "snapshot":
			v := it.Value()
			inSnapshot = inSnapshot || v.IsTrue() || v.Kind == value.Text && v.S != "false"
		case "sequence":
			// The truncate event that starts a snapshot has no other mark than that no commit precedes it.
			inSnapshot = inSnapshot || e.op == "t" && strings.HasPrefix(it.Value().S, "[null")
		}
	}
	p.Streamed = p.Offset != 0 && !inSnapshot
	return connector, p
}

// kind returns what the event does to a table, or an error if that is unknown.
func (e changeEvent) kind(r *kgo.Record) (engine.EventKind, error) {
	switch e.op {
	case "r", "c", "u":
		if e.after.Kind != value.Object {
			return 0, faultf(malformed, "the change event has no row in after")
		}
		if hasHeader(r, oldKeyHeader) {
			return engine.MoveTo, nil
		}
		return engine.Upsert, nil
	case "d":
		if hasHeader(r, newKeyHeader) {
			return engine.MoveFrom, nil
		}
		return engine.Delete, nil
	case "t":
		if hasHeader(r, truncateCopyHeader) {
			return engine.TruncatePartition, nil
		}
		return engine.Truncate, nil
	}
	return 0, faultf(malformed, "the change event has the unknown op %q", e.op)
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

// eventValue returns the value of eventColumn.
func eventValue(e engine.TableEvent) value.Value {
	const usualSize = 64
	return value.Binary(view(e.Append(make([]byte, 0, usualSize))))
}
