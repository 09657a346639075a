package postgres

import (
	"bytes"
	"encoding/binary"
	"errors"

	"ottla.dev/ottla/connect/internal/cdc"
)

// This file parses the binary messages of pgoutput, PostgreSQL's built-in logical decoding plugin. See "Logical
// Replication Message Formats" in the PostgreSQL manual. stream.receive dispatches on the message type.

// epochMicros is the start of PostgreSQL's timestamps, 2000-01-01, in Unix time.
const epochMicros = 946684800 * 1_000_000

// reader reads a message of protocol version 1. Returned slices point into the message. A read past the end returns
// zeros and makes check fail, so a caller can read all fields and test for an error once.
type reader struct {
	data    []byte
	invalid bool
}

func (r *reader) check() error {
	if r.invalid {
		return errors.New("malformed replication message")
	}
	return nil
}

func (r *reader) bytes(n int) []byte {
	if n < 0 || n > len(r.data) {
		r.invalid = true
		r.data = nil
		return make([]byte, 8) // enough zeros for the widest integer
	}
	b := r.data[:n:n]
	r.data = r.data[n:]
	return b
}

func (r *reader) byte() byte     { return r.bytes(1)[0] }
func (r *reader) uint16() int    { return int(binary.BigEndian.Uint16(r.bytes(2))) }
func (r *reader) uint32() uint32 { return binary.BigEndian.Uint32(r.bytes(4)) }
func (r *reader) lsn() lsn       { return lsn(binary.BigEndian.Uint64(r.bytes(8))) }
func (r *reader) micros() int64  { return int64(r.lsn()) + epochMicros }

func (r *reader) string() string {
	s := string(r.bytes(bytes.IndexByte(r.data, 0)))
	r.byte()
	return s
}

// keepaliveMessage is the kind that header returns for a keepalive. No message of pgoutput has it.
const keepaliveMessage = 'k'

// header reads the start of a message of the replication protocol, which is either a keepalive or WAL data that wraps
// one pgoutput message.
func (r *reader) header() (kind byte, at lsn) {
	kind = r.byte()
	at = r.lsn()
	if kind == keepaliveMessage && !r.invalid {
		return kind, at
	}
	r.bytes(16) // the end of the WAL and the server's clock
	return r.byte(), at
}

// begin reads the position of a transaction's commit record, its commit time and its ID.
func (r *reader) begin() (commit lsn, micros int64, xid uint32) {
	return r.lsn(), r.micros(), r.uint32()
}

// commit reads the end of a commit record.
func (r *reader) commit() lsn {
	r.bytes(9) // flags and the start of the commit record
	return r.lsn()
}

// truncates reports whether a TRUNCATE message names a table.
func (r *reader) truncates(oid uint32) bool {
	n := r.uint32()
	r.byte() // CASCADE and RESTART IDENTITY
	for i := uint32(0); i < n && !r.invalid; i++ {
		if r.uint32() == oid {
			return true
		}
	}
	return false
}

// operation returns the operation of an INSERT, UPDATE or DELETE message, and its name in offsets.
func operation(kind byte) (cdc.Op, string) {
	switch kind {
	case 'U':
		return cdc.Update, "UPDATE"
	case 'D':
		return cdc.Delete, "DELETE"
	}
	return cdc.Create, "INSERT"
}

// rows reads the rows of a change of t into the two buffers. before or after is nil if the change
// has no such row. part is the kind of the first: K for the old key, O for the old row, and N for the new row.
func (r *reader) rows(op cdc.Op, t *table, oldBuffer, newBuffer *tuple) (part byte, before, after *tuple) {
	n := len(t.columns) - len(t.relation.generator.results)
	if part = r.byte(); part != 'N' {
		before = oldBuffer
		r.tuple(before, n)
		if op == cdc.Update {
			r.byte() // the N before the new row
		}
	}
	if op != cdc.Delete {
		after = newBuffer
		r.tuple(after, n)
		if before != nil {
			after.fill(before)
		}
	}
	t.relation.generator.widen(before)
	t.relation.generator.widen(after)
	return part, before, after
}

// tuple is a row as text. A null or unchanged value is nil.
type tuple struct {
	values    [][]byte
	unchanged []int // the columns with TOASTed values that were not sent
}

// tuple reads a row of n columns into t.
func (r *reader) tuple(t *tuple, n int) {
	t.values = t.values[:0]
	t.unchanged = t.unchanged[:0]
	r.invalid = r.uint16() != n || r.invalid
	for i := range n {
		var value []byte
		// A value is text (t), an unchanged large value that the server omits (u), or null (n).
		switch r.byte() {
		case 't':
			value = r.bytes(int(r.uint32()))
		case 'u':
			t.unchanged = append(t.unchanged, i)
		case 'n':
		default:
			r.invalid = true
		}
		t.values = append(t.values, value)
	}
}

// relation reads the description of a table as it was when the following changes were made.
func (r *reader) relation() relation {
	rel := relation{oid: r.uint32(), id: cdc.TableID{Namespace: r.string(), Name: r.string()}, identity: r.byte()}
	for range r.uint16() {
		rel.columns = append(rel.columns, attribute{
			inIdentity: r.byte()&1 != 0,
			name:       r.string(),
			typ:        r.uint32(),
			typmod:     int(int32(r.uint32())),
		})
	}
	return rel
}
