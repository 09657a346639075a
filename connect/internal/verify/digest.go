package verify

import (
	"bytes"
	"encoding/binary"
	"slices"

	"github.com/zeebo/xxh3"
)

// A Digest represents a row in a comparison, with one hash for each column. A column takes 13 bytes however large its
// value is, and a report can still name the columns that differ. Null columns are left out, so an old record that lacks
// a column equals a row with null in it. The zero value is an empty row.
type Digest struct{ cells []cell }

type cell struct {
	name  string // empty in a decoded digest
	id    uint32 // a hash of the name
	state cellState
	sum   uint64
}

type cellState byte

const (
	known   cellState = iota
	wrong             // differs from every value, and from null
	ignored           // is not compared
	unknown           // cannot be compared
)

const cellBytes = 4 + 1 + 8

func (d *Digest) add(name string, state cellState, sum uint64) {
	d.cells = append(d.cells, cell{name, uint32(xxh3.HashString(name)), state, sum})
}

// Reset empties the digest.
func (d *Digest) Reset() { d.cells = d.cells[:0] }

// Add adds a column whose value is not null, in a form that both sides have in common.
func (d *Digest) Add(column string, value []byte) { d.add(column, known, xxh3.Hash(value)) }

// AddText is Add for text.
func (d *Digest) AddText(column, value string) { d.add(column, known, xxh3.HashString(value)) }

// AddWrong adds a column of the topic whose value the table cannot have.
func (d *Digest) AddWrong(column string) { d.add(column, wrong, 0) }

// AddIgnored adds a column that the topic's row does not determine, so that any value in the table is accepted.
func (d *Digest) AddIgnored(column string) { d.add(column, ignored, 0) }

// AddUnknown adds a column whose value the topic should have, but lacks.
func (d *Digest) AddUnknown(column string) { d.add(column, unknown, 0) }

// append appends the cells in the order in which they were added. The checksum does not depend on that order.
func (d *Digest) append(dst []byte, seed uint64) (_ []byte, checksum uint64) {
	var sum uint64
	for _, c := range d.cells {
		dst = append(binary.BigEndian.AppendUint32(dst, c.id), byte(c.state))
		dst = binary.BigEndian.AppendUint64(dst, c.sum)
		sum += xxh3.Hash(dst[len(dst)-cellBytes:])
	}
	// Hash the sum together with the seed, which ties the values to the row's key.
	var both [16]byte
	binary.BigEndian.PutUint64(both[:], sum)
	binary.BigEndian.PutUint64(both[8:], seed)
	return dst, xxh3.Hash(both[:])
}

// sortCells returns an encoded digest in the order that compareDigests needs.
func sortCells(digest []byte) []byte {
	cells := slices.AppendSeq(make([][]byte, 0, len(digest)/cellBytes), slices.Chunk(digest, cellBytes))
	slices.SortFunc(cells, bytes.Compare)
	return slices.Concat(cells...)
}

func decodeCell(data []byte) cell {
	return cell{id: binary.BigEndian.Uint32(data), state: cellState(data[4]), sum: binary.BigEndian.Uint64(data[5:])}
}

// compareDigests merges two digests that sortCells has sorted. It returns the columns that differ, and whether any
// column could not be compared.
func compareDigests(table, topic []byte) (differing []uint32, hasUnknown bool) {
	for len(table) > 0 || len(topic) > 0 {
		// The table has a value in a column that is null or absent in the topic.
		if len(topic) == 0 || (len(table) > 0 && decodeCell(table).id < decodeCell(topic).id) {
			differing = append(differing, decodeCell(table).id)
			table = table[cellBytes:]
			continue
		}
		expected := decodeCell(topic)
		topic = topic[cellBytes:]
		equal := false
		if len(table) > 0 && decodeCell(table).id == expected.id {
			equal = decodeCell(table) == expected
			table = table[cellBytes:]
		}
		hasUnknown = hasUnknown || expected.state == unknown
		if !equal && (expected.state == known || expected.state == wrong) {
			differing = append(differing, expected.id)
		}
	}
	return differing, hasUnknown
}
