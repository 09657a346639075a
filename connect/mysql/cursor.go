package mysql

import "ottla.dev/ottla/connect/internal/cdc"

// cursor is the last row that a snapshot has emitted from a table. In an offset, all tables before that one are done.
// It never changes once a position has it.
type cursor struct {
	table   cdc.TableID
	columns string   // of the key, as in ORDER BY; empty if the table must be read from its start
	key     []string // as the server returned it
	done    bool     // it is the table's last row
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

// before returns a copy of the cursor at the start of another list.
func (c cursor) before(ahead *cursor) *cursor {
	c.ahead = ahead
	return &c
}

// restarting returns the list in which a table is read again from its first row, unless it is done.
func (c *cursor) restarting(id cdc.TableID) *cursor {
	switch {
	case c == nil:
		return nil
	case c.table == id && !c.done:
		return &cursor{table: id, filters: c.filters, ahead: c.ahead}
	}
	return c.before(c.ahead.restarting(id))
}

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

// cursors combines the cursors of a snapshot's tables into that of its offset.
type cursors struct {
	passed  *cursor                 // of the last table before pending, or with no table
	pending []cdc.TableID           // in the snapshot's order
	byTable map[cdc.TableID]*cursor // of the pending tables that have one

	latest cdc.TableID // the table of the last call of set
	others *cursor     // the list for the pending tables, apart from the first and latest
}

// set notes the cursor of a pending table that was not done, and returns the cursor for the offset.
func (s *cursors) set(c *cursor) *cursor {
	s.byTable[c.table] = c
	if c.table != s.latest {
		s.switchTo(c.table)
	}
	list := c.before(s.others)
	switch first := s.byTable[s.pending[0]]; first {
	case c:
		return list
	case nil:
		return s.passed.before(list)
	default:
		return first.before(list)
	}
}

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
