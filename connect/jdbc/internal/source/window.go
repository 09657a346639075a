package source

import (
	"bytes"
	"cmp"
	"compress/flate"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"io"
	"slices"
	"time"
)

// Transactions do not commit in the order of their IDs and timestamps: the row 2 can appear after a poll has read the
// row 3. So a table's offset also has a window, the cursors of the rows that were read last. Each poll compares the
// window with the table, and reads the rows that the window lacks.
//
// The window must stay small, so its oldest rows leave it. A row leaves only if no open transaction can still add an
// earlier row (see writers.go). If the window is full and no row can leave, the table waits.

const (
	// maxWindowRows is the size at which rows must leave the window before another is read.
	maxWindowRows = 10_000
	// keptRows stay in the window even if no open transaction is known, because an application can choose an ID or a
	// timestamp before its transaction begins.
	keptRows = 5000
	// keptIdleRows replaces keptRows for a table that has had no new row for idleTime, to make its polls cheaper.
	keptIdleRows = 500
	idleTime     = 5 * time.Minute
	// maxWindowBytes limits the decompressed window of an offset.
	maxWindowBytes = 1 << 20
)

// A mark is a cursor in a compact form. The part that the mode does not use is 0.
type mark struct{ micros, id int64 }

func (c cursor) mark() (m mark) {
	if c.hasTime {
		m.micros = c.time.UnixMicro()
	}
	m.id = c.id
	return m
}

func (m mark) compare(other mark) int {
	return cmp.Or(cmp.Compare(m.micros, other.micros), cmp.Compare(m.id, other.id))
}

func (s *settings) cursorAt(m mark) cursor {
	c := cursor{hasID: s.incrementing, hasTime: s.timestamped, id: m.id}
	if c.hasTime {
		c.time = time.UnixMicro(m.micros).UTC()
	}
	return c
}

// A group is the rows that have the same cursor.
type group struct {
	mark
	rows int64
}

// exceeds reports whether a group in the table has a row that was not read with the group known. An ID identifies its
// row, even if a query's join repeats it.
func (s *settings) exceeds(g, known group) bool {
	return known.rows == 0 || !s.incrementing && g.rows > known.rows
}

// A window has the groups after floor that have been read, in ascending order. Its slices are shared with the positions
// that the worker has yet to commit, so their elements never change.
type window struct {
	floor cursor // the rows up to it are final
	// passed and ahead have the groups before and after the place at which a poll is reading. ahead is empty unless the
	// poll has gone back for a late row.
	passed, ahead []group
	rows          int64 // of all groups
}

func (w *window) groups() []group { return slices.Concat(w.passed, w.ahead) }

// reset replaces the groups.
func (w *window) reset(passed, ahead []group) {
	w.passed = passed
	w.ahead = ahead
	w.rows = 0
	for _, g := range w.groups() {
		w.rows += g.rows
	}
}

// passBefore passes the groups that are before a mark, and returns the group at the mark if it has been read.
func (w *window) passBefore(m mark) (known group) {
	for len(w.ahead) > 0 && w.ahead[0].compare(m) < 0 {
		w.passed = append(w.passed, w.ahead[0])
		w.ahead = w.ahead[1:]
	}
	if len(w.ahead) > 0 && w.ahead[0].mark == m {
		return w.ahead[0]
	}
	return group{}
}

// add notes a group that has been read. It replaces the group that passBefore has returned.
func (w *window) add(g group) {
	if known := w.passBefore(g.mark); known.rows > 0 {
		w.rows -= known.rows
		w.ahead = w.ahead[1:]
	}
	w.passed = append(w.passed, g)
	w.rows += g.rows
}

// dropOldest makes the oldest group final.
func (t *table) dropOldest() {
	w := &t.window
	w.floor = t.cursorAt(w.passed[0].mark)
	w.rows -= w.passed[0].rows
	w.passed = w.passed[1:]
}

// dropGapless drops the oldest IDs as far as no ID is missing among them, so most tables need no window.
func (t *table) dropGapless() {
	for w := &t.window; !t.timestamped && len(w.passed) > 0 && w.passed[0].id == w.floor.id+1; {
		t.dropOldest()
	}
}

// encode returns the groups as the base64 of a DEFLATE stream. Each group has three varints: the differences of its
// microseconds and its ID from those of the group before it, and its number of rows.
func (w *window) encode() string {
	var plain []byte
	var previous mark
	for _, g := range w.groups() {
		plain = binary.AppendVarint(plain, g.micros-previous.micros)
		plain = binary.AppendVarint(plain, g.id-previous.id)
		plain = binary.AppendVarint(plain, g.rows)
		previous = g.mark
	}
	var packed bytes.Buffer
	writer, _ := flate.NewWriter(&packed, flate.BestSpeed) // the level is valid
	_, _ = writer.Write(plain)                             // a buffer does not fail
	_ = writer.Close()
	return base64.RawStdEncoding.EncodeToString(packed.Bytes())
}

// decodeGroups is the reverse of encode.
func decodeGroups(text string) (groups []group, _ error) {
	packed, err := base64.RawStdEncoding.DecodeString(text)
	if err != nil {
		return nil, err
	}
	plain, err := io.ReadAll(io.LimitReader(flate.NewReader(bytes.NewReader(packed)), maxWindowBytes))
	if err != nil {
		return nil, err
	}
	var previous mark
	for r := bytes.NewReader(plain); r.Len() > 0; {
		micros, microsErr := binary.ReadVarint(r)
		id, idErr := binary.ReadVarint(r)
		rows, rowsErr := binary.ReadVarint(r)
		if err := cmp.Or(microsErr, idErr, rowsErr); err != nil {
			return nil, err
		}
		if rows <= 0 {
			return nil, errors.New("a group has no rows")
		}
		previous = mark{micros: previous.micros + micros, id: previous.id + id}
		groups = append(groups, group{mark: previous, rows: rows})
	}
	return groups, nil
}
