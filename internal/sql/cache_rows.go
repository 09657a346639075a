package sql

import (
	"cmp"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/data/value"
)

// This file has the in-memory form of a cached table. One query may still be reading a million rows while the next
// applies three new records, so the rows are copy-on-write: they are sorted by key and split into immutable chunks, and
// that update rewrites at most three chunks. A chunk is stored by column, so a query touches only the columns that it
// needs.

const (
	chunkRows = 1024
	// maxCachedText limits a value or a key, so that the offsets in the text of a vector fit into 32 bits.
	maxCachedText = 1 << 20
	// vectorOverhead is about the size of the struct vector.
	vectorOverhead = 128
)

// tableRows is one version of a cached table: the last record of each key, up to a mark in its topic. Tombstones are
// included, to check that a later record of the row has the same origin, that is, the same partition and Kafka key.
// Once the cache has a version, it is never modified.
type tableRows struct {
	chunks []*chunk // sorted by key, the order in which engine.CurrentRows emits the rows of a scan
	bytes  int64
	users  int // guarded by TableCache.mu

	mark             Mark
	offsets, records int64
	seen             []bool // for each column, whether any record had it; a query warns otherwise
}

func newTableRows() *tableRows { return &tableRows{users: 1} }

// A chunk has consecutive rows of a table, stored by column.
type chunk struct {
	rows    int
	columns []vector
	keys    vector
	bytes   int64
	owners  int // the number of tableRows that have it; guarded by TableCache.mu
}

// newChunk builds a chunk of len(scratch) rows. fill writes the values of one column into scratch. It is called for
// each of the width columns, and then with the index width for the encoded keys.
func newChunk(scratch []value.Value, width int, fill func(column int)) *chunk {
	k := &chunk{rows: len(scratch), columns: make([]vector, width+1)}
	for i := range k.columns {
		fill(i)
		k.columns[i] = newVector(scratch)
		k.bytes += k.columns[i].size()
	}
	k.keys = k.columns[width]
	return k
}

func (k *chunk) key(row int) string { return k.keys.at(row).S }

// A vector is a column of a chunk. Unlike a slice of values, it has no pointer for each row that the garbage collector
// must follow.
type vector struct {
	form    vectorForm
	shared  value.Value // the parts that all values have in common
	numbers []int64
	text    string
	starts  []uint32 // of each value in text, and then the end of text
}

// vectorForm says in which parts the values of a vector differ. Only these parts are stored for each row.
type vectorForm uint8

const (
	allEqual  vectorForm = iota
	inNumbers            // only in N
	inText               // only in S
	inAnyPart            // text has the stored form of each value
)

func formOf(values []value.Value) vectorForm {
	first := values[0]
	var numbers, texts bool
	for _, v := range values[1:] {
		numbers = numbers || v.N != first.N
		texts = texts || v.S != first.S
		// With N and S made equal, any remaining difference is in another part, such as the kind of a NULL among
		// numbers.
		v.N = first.N
		v.S = first.S
		if v != first || (numbers && texts) {
			return inAnyPart
		}
	}
	switch {
	case numbers:
		return inNumbers
	case texts:
		return inText
	}
	return allEqual
}

func newVector(values []value.Value) vector {
	v := vector{form: formOf(values), shared: values[0].Clone()}
	switch v.form {
	case inNumbers:
		v.numbers = make([]int64, len(values))
		for i := range values {
			v.numbers[i] = values[i].N
		}
	case inText:
		v.starts = make([]uint32, len(values)+1)
		for i := range values {
			v.starts[i+1] = v.starts[i] + uint32(len(values[i].S))
		}
		text := make([]byte, 0, v.starts[len(values)])
		for i := range values {
			text = append(text, values[i].S...)
		}
		v.text = asString(text)
	case inAnyPart:
		v.starts = make([]uint32, len(values)+1)
		var text []byte
		for i := range values {
			text = value.Append(text, values[i])
			v.starts[i+1] = uint32(len(text))
		}
		v.text = string(text) // without the spare capacity
	}
	return v
}

func (v *vector) size() int64 {
	return int64(vectorOverhead + len(v.shared.S) + 8*len(v.numbers) + len(v.text) + 4*len(v.starts))
}

func (v *vector) at(i int) value.Value {
	result := v.shared
	switch v.form {
	case inNumbers:
		result.N = v.numbers[i]
	case inText:
		result.S = v.text[v.starts[i]:v.starts[i+1]]
	case inAnyPart:
		result, _, _ = value.Decode(v.text[v.starts[i]:]) // newVector has encoded it
	}
	return result
}

// rowAt is a row of a chunk.
type rowAt struct {
	chunk *chunk
	row   int
}

func (r rowAt) value(column int) value.Value { return r.chunk.columns[column].at(r.row) }

// A pendingChange is a record that has yet to be applied.
type pendingChange struct {
	key        string
	chunk, row int32 // its place among the changes
}

// merger applies changes to the rows of a table.
type merger struct {
	origin  int      // the index of the column that has the results of originOf
	changes []*chunk // in the order of each partition
	// emit takes the next chunk of the result.
	emit func(*chunk) error

	current []rowAt // the rows that have not been emitted
	scratch []value.Value
}

// merge applies the changes to the old chunks, and emits the chunks of the new version in order.
func (m *merger) merge(old []*chunk) error {
	changes := m.sortedChanges()
	if len(old) == 0 {
		return m.rewrite(&chunk{}, changes)
	}
	for i, k := range old {
		// A chunk gets the changes whose keys lie before the first key of the next chunk.
		n := len(changes)
		if i+1 < len(old) {
			byKey := func(c pendingChange, key string) int { return strings.Compare(c.key, key) }
			n, _ = slices.BinarySearchFunc(changes, old[i+1].key(0), byKey)
		}
		var err error
		// An unchanged chunk is shared with the old version.
		if n == 0 {
			err = m.emit(k)
		} else {
			err = m.rewrite(k, changes[:n])
		}
		if err != nil {
			return err
		}
		changes = changes[n:]
	}
	return nil
}

// sortedChanges sorts the changes by key. The changes of one key keep their order, so that the last change wins.
func (m *merger) sortedChanges() []pendingChange {
	count := 0
	for _, k := range m.changes {
		count += k.rows
	}
	all := make([]pendingChange, 0, count)
	for i, k := range m.changes {
		for row := range k.rows {
			all = append(all, pendingChange{k.key(row), int32(i), int32(row)})
		}
	}
	slices.SortFunc(all, func(a, b pendingChange) int {
		if order := strings.Compare(a.key, b.key); order != 0 {
			return order
		}
		return cmp.Or(cmp.Compare(a.chunk, b.chunk), cmp.Compare(a.row, b.row))
	})
	return all
}

// rewrite merges sorted changes into the rows of one chunk, and emits the result as one or more chunks.
func (m *merger) rewrite(old *chunk, changes []pendingChange) error {
	next := 0 // the first row of old that is not in m.current
	for _, c := range changes {
		for ; next < old.rows && old.key(next) <= c.key; next++ {
			m.current = append(m.current, rowAt{chunk: old, row: next})
		}
		row := rowAt{chunk: m.changes[c.chunk], row: int(c.row)}
		if last := len(m.current) - 1; last >= 0 && m.current[last].chunk.key(m.current[last].row) == c.key {
			// The row's records differ in their partition or Kafka key. Compaction could then keep the older record and
			// remove the newer, which the cache would not notice.
			if m.current[last].value(m.origin) != row.value(m.origin) {
				return errNeedsScan
			}
			m.current[last] = row
			continue
		}
		m.current = append(m.current, row)
		// Half of the rows stay, so that the last chunk is not tiny.
		if len(m.current) >= 2*chunkRows {
			if err := m.flush(chunkRows); err != nil {
				return err
			}
		}
	}
	for ; next < old.rows; next++ {
		m.current = append(m.current, rowAt{chunk: old, row: next})
	}
	// Split the remaining rows evenly.
	for len(m.current) > 0 {
		pieces := (len(m.current) + chunkRows - 1) / chunkRows
		if err := m.flush(len(m.current) / pieces); err != nil {
			return err
		}
	}
	return nil
}

// flush emits the first n rows as a chunk.
func (m *merger) flush(n int) error {
	rows := m.current[:n]
	m.scratch = slices.Grow(m.scratch[:0], n)[:n]
	k := newChunk(m.scratch, len(rows[0].chunk.columns)-1, func(column int) {
		for i, r := range rows {
			m.scratch[i] = r.value(column)
		}
	})
	m.current = slices.Delete(m.current, 0, n)
	return m.emit(k)
}
