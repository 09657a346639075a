package engine

import (
	"cmp"
	"encoding/binary"
	"errors"
)

// This file decides which of two changes of a row is newer, and encodes changes for storage. Kafka's offsets alone
// cannot decide: the changes may be in different partitions, and a connector that restarts writes old changes again at
// higher offsets. The position in the database's log cannot always decide either, because snapshots and plain upserts
// have no useful position, and positions can start again after a failover. Version.after combines the two.

// Version locates a change of a table in its topic, and in the database that it comes from.
type Version struct {
	Partition int64
	Offset    int64
	Timestamp int64 // of the record
	Emitted   int64 // when the connector wrote the change, in nanoseconds; 0 if unknown
	Source    Position
}

// Position is a place in the log of a database. The zero value is unknown.
type Position struct {
	File        string
	Offset, Row int64
	Time        int64 // the time of the transaction, in nanoseconds
	Transaction int64
	// Table is a hash of the table's name. A topic can have the rows of several tables, and a truncation affects only
	// one.
	Table int64
	// Streamed is false for a row of a snapshot. The snapshot's position does not order the row among the changes,
	// because a transaction that commits after the snapshot may have written its changes before that position.
	Streamed bool
}

func (p Position) compare(other Position) int {
	return cmp.Or(
		cmp.Compare(len(p.File), len(other.File)), // a longer name is later, since the number in it can gain a digit
		cmp.Compare(p.File, other.File),
		cmp.Compare(p.Offset, other.Offset),
		cmp.Compare(p.Row, other.Row),
	)
}

// certainOrder compares two positions, and returns 0 unless their times confirm the order. Positions alone
// would reject all changes after a failover or a restore, which can make them start again from a lower value.
func (p Position) certainOrder(other Position) int {
	if !p.Streamed || !other.Streamed {
		return 0
	}
	order := p.compare(other)
	sameTransaction := p.Time == other.Time && p.File == other.File && p.Transaction == other.Transaction
	if sameTransaction || order == cmp.Compare(p.Time, other.Time) {
		return order
	}
	return 0
}

// after reports whether v is the later of two changes of a row.
func (v Version) after(other Version) bool {
	if order := v.Source.certainOrder(other.Source); order != 0 {
		return order > 0
	}

	// Otherwise the order of writing decides. That gives the right final row even after a connector's restart, because
	// a connector that repeats a change also repeats all later changes.
	if v.Partition == other.Partition {
		return v.Offset > other.Offset
	}
	// Between partitions only clocks remain. The further comparisons break ties, so that the result does not depend on
	// which change is read first.
	written := cmp.Compare(v.Timestamp, other.Timestamp)
	if v.Emitted != 0 && other.Emitted != 0 {
		written = cmp.Compare(v.Emitted, other.Emitted)
	}
	return cmp.Or(
		written,
		v.Source.compare(other.Source),
		cmp.Compare(v.Timestamp, other.Timestamp),
		cmp.Compare(v.Partition, other.Partition),
	) > 0
}

// EventKind is what an event does to a table. The numbers are stored.
type EventKind uint8

// The kinds of events.
const (
	// Upsert sets the row of a key.
	Upsert EventKind = iota
	// Delete removes the row of a key.
	Delete
	// Tombstone removes the row too, unless it only accompanies a Delete.
	Tombstone
	// MoveFrom is the Delete of a row whose key changes.
	MoveFrom
	// MoveTo is the Upsert of such a row under its new key. It has the same Position as its MoveFrom.
	MoveTo
	// Truncate removes all earlier rows.
	Truncate
	// TruncatePartition removes only the earlier rows that came from the event's own partition.
	TruncatePartition
)

// TableEvent describes a record of a table's topic.
type TableEvent struct {
	Kind    EventKind
	Version Version
	// FormerKey is a key whose row an Upsert removes, or "".
	FormerKey string
}

// Append appends the stored form of the event.
func (e TableEvent) Append(dst []byte) []byte {
	dst = binary.AppendVarint(dst, int64(e.Kind))
	dst = e.Version.append(dst)
	return appendTableText(dst, e.FormerKey)
}

// DecodeTableEvent is the reverse of TableEvent.Append.
func DecodeTableEvent(data string) (e TableEvent, err error) {
	r := tableReader{data: data}
	e.Kind = EventKind(r.number())
	e.Version = r.version()
	e.FormerKey = r.text()
	return e, r.err
}

// noPosition is the stored form of the zero Position. Every record that is not a change event has it, so it is written
// and recognized in one step.
const noPosition = "\x00\x00\x00\x00\x00\x00\x00"

func (v Version) append(dst []byte) []byte {
	for _, n := range [...]int64{v.Partition, v.Offset, v.Timestamp, v.Emitted} {
		dst = binary.AppendVarint(dst, n)
	}
	if v.Source == (Position{}) {
		return append(dst, noPosition...)
	}
	return v.Source.append(dst)
}

func (p Position) append(dst []byte) []byte {
	dst = appendTableText(dst, p.File)
	for _, n := range [...]int64{p.Offset, p.Row, p.Time, p.Transaction, p.Table} {
		dst = binary.AppendVarint(dst, n)
	}
	return appendBool(dst, p.Streamed)
}

func appendTableText(dst []byte, text string) []byte {
	dst = binary.AppendVarint(dst, int64(len(text)))
	return append(dst, text...)
}

func appendBool(dst []byte, b bool) []byte {
	if b {
		return binary.AppendVarint(dst, 1)
	}
	return binary.AppendVarint(dst, 0)
}

var errCorruptTable = errors.New("corrupt entry in the state of a table")

// tableReader reads zigzag varints and strings. After an error it returns zero values.
type tableReader struct {
	data string
	err  error
}

func (r *tableReader) fail() {
	r.data = ""
	r.err = errCorruptTable
}

func (r *tableReader) number() int64 {
	var n uint64
	for i := range min(len(r.data), binary.MaxVarintLen64) {
		n |= uint64(r.data[i]&0x7f) << (7 * i)
		if r.data[i] < 0x80 {
			r.data = r.data[i+1:]
			return int64(n>>1) ^ -int64(n&1)
		}
	}
	r.fail()
	return 0
}

func (r *tableReader) boolean() bool { return r.number() != 0 }

func (r *tableReader) text() string {
	size := r.number()
	if size < 0 || size > int64(len(r.data)) {
		r.fail()
		return ""
	}
	text := r.data[:size]
	r.data = r.data[size:]
	return text
}

func (r *tableReader) version() Version {
	v := Version{Partition: r.number(), Offset: r.number(), Timestamp: r.number(), Emitted: r.number()}
	if len(r.data) >= len(noPosition) && r.data[:len(noPosition)] == noPosition {
		r.data = r.data[len(noPosition):]
		return v
	}
	v.Source = Position{
		File:        r.text(),
		Offset:      r.number(),
		Row:         r.number(),
		Time:        r.number(),
		Transaction: r.number(),
		Table:       r.number(),
		Streamed:    r.boolean(),
	}
	return v
}
