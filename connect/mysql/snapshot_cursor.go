package mysql

import "ottla.dev/ottla/connect/internal/cdc"

// cursor records how far the initial snapshot has read a table. It is stored in the offset, so that a restart continues
// after the last emitted row instead of reading all tables again.
//
// Tables are started in a fixed order, but several can be read at once, so an offset holds a linked list of cursors.
// Say the tables are a to e, and the list is b at key 70, c done, d at key 5. Then a is complete, because it precedes
// the head of the list, and e has not been started.
//
// A cursor is immutable once it is part of a position, because the worker encodes positions later, and lists share
// their tails.
type cursor struct {
	table   cdc.TableID
	columns string   // the key's columns, as in ORDER BY; empty if the table must be read from its start
	key     []string // the key of the last emitted row, as the server returned it
	done    bool     // that row was the table's last
	filters string   // a hash of the properties that select and order the tables
	// ahead starts a list of the cursors of later tables, which other connections have begun or finished.
	ahead *cursor
}

// of returns the cursor of a table from a list, or nil.
func (c *cursor) of(id cdc.TableID) *cursor {
	for c != nil && c.table != id {
		c = c.ahead
	}
	return c
}

// before returns a new list that consists of a copy of c, followed by ahead.
func (c cursor) before(ahead *cursor) *cursor {
	c.ahead = ahead
	return &c
}

// restarting returns a copy of the list in which a table is read again from its first row. A table that is done stays
// done.
func (c *cursor) restarting(id cdc.TableID) *cursor {
	switch {
	case c == nil:
		return nil
	case c.table == id && !c.done:
		return &cursor{table: id, filters: c.filters, ahead: c.ahead}
	}
	return c.before(c.ahead.restarting(id))
}

// storedCursor is the JSON form of a cursor. The key is stored as bytes, because a binary key need not be valid UTF-8.
type storedCursor struct {
	Database string        `json:"database"`
	Table    string        `json:"table"`
	Columns  string        `json:"columns,omitempty"`
	Key      [][]byte      `json:"key,omitempty"`
	Done     bool          `json:"done,omitempty"`
	Filters  string        `json:"filters"`
	Ahead    *storedCursor `json:"ahead,omitempty"`
}

func (c *cursor) stored() *storedCursor {
	if c == nil {
		return nil
	}
	s := &storedCursor{
		Database: c.table.Namespace,
		Table:    c.table.Name,
		Columns:  c.columns,
		Done:     c.done,
		Filters:  c.filters,
		Ahead:    c.ahead.stored(),
	}
	for _, value := range c.key {
		s.Key = append(s.Key, []byte(value))
	}
	return s
}

func (s *storedCursor) cursor() *cursor {
	if s == nil {
		return nil
	}
	c := &cursor{
		table:   cdc.TableID{Namespace: s.Database, Name: s.Table},
		columns: s.Columns,
		done:    s.Done,
		filters: s.Filters,
		ahead:   s.Ahead.cursor(),
	}
	for _, value := range s.Key {
		c.key = append(c.key, string(value))
	}
	return c
}

// cursors tracks the cursors of all tables during a snapshot, and builds the list for each row's offset. Consecutive
// rows usually belong to one table, so the list for the other tables is rebuilt only when the table changes.
type cursors struct {
	passed  *cursor                 // the cursor of the last table before pending; at first it names no table
	pending []cdc.TableID           // the remaining tables, in the snapshot's order
	byTable map[cdc.TableID]*cursor // the cursors of the pending tables that have been started

	latest cdc.TableID // the table of the last call of set
	others *cursor     // the list for the pending tables, apart from the first and latest
}

// set records the new cursor of a pending table, which must not have been done before. It returns the list for the
// offset.
func (s *cursors) set(c *cursor) *cursor {
	s.byTable[c.table] = c
	if c.table != s.latest {
		s.switchTo(c.table)
	}
	list := c.before(s.others)
	// A restart treats every table before the head as complete. So the head must be the first pending table, or if that
	// table has emitted nothing yet, its predecessor.
	switch first := s.byTable[s.pending[0]]; first {
	case c:
		return list
	case nil:
		return s.passed.before(list)
	default:
		return first.before(list)
	}
}

// switchTo removes the completed tables from the front of pending, and rebuilds others for the rows of a table.
func (s *cursors) switchTo(id cdc.TableID) {
	for first := s.byTable[s.pending[0]]; first != nil && first.done && first.table != id; {
		s.passed = first
		delete(s.byTable, first.table)
		s.pending = s.pending[1:]
		first = s.byTable[s.pending[0]]
	}
	s.latest = id
	s.others = nil
	for table, c := range s.byTable {
		if table != id && table != s.pending[0] {
			s.others = c.before(s.others)
		}
	}
}
