package ddl

import (
	"cmp"
	"math"
	"slices"
	"strings"

	"ottla.dev/ottla/connect/internal/cdc"
)

// This file is the entry point for a statement from the binary log or the schema history. Statement.Class tells whether
// it is DDL, and Catalog.Apply turns it into a list of changes. RENAME TABLE a TO old, b TO a, for example, yields two
// changes, and the second has the replaced table a in Change.Old.
//
// Parsing and applying are separate steps. That keeps a statement that fails halfway from leaving half a table
// definition, and lets Replay apply the stored changes of the history without parsing them.

// Statement is a statement with the state of its session.
type Statement struct {
	SQL                string
	Database           string
	ServerCharset      string // character_set_server, if it is known
	NoBackslashEscapes bool
	// RealAsFloat is set if sql_mode makes REAL a name of FLOAT, instead of DOUBLE.
	RealAsFloat bool
	// Strict is set if sql_mode makes the server reject a value that does not fit its column.
	Strict bool
	// Printed is set if the server wrote the text, as for SHOW CREATE TABLE and CREATE TABLE … SELECT.
	Printed bool
}

// Class is the kind of a statement in the binary log.
type Class int

// The classes of statements.
const (
	Definition Class = iota // a statement for Catalog.Apply
	Irrelevant              // accounts, routines, views and maintenance, which are not published
	Data                    // a change to rows that was logged as a statement
)

// Class classifies a statement by its first words.
func (s Statement) Class() Class {
	const enough = 64 // for the longest start of CREATE VIEW, after some variables
	tokens, _ := scan(s.SQL, !s.NoBackslashEscapes, enough)
	p := &parser{Statement: s, tokens: tokens}
	p.skipVariables()
	switch {
	case p.sees("INSERT", "UPDATE", "DELETE", "REPLACE", "LOAD", "SELECT", "WITH", "DO"):
		return Data
	case p.done(), p.sees("GRANT", "REVOKE", "SAVEPOINT", "ANALYZE", "OPTIMIZE", "REPAIR"),
		p.accept("FLUSH", "RELAY"), p.accept("FLUSH", "PRIVILEGES"),
		p.accept("SET", "PASSWORD"): // must not be published, because it has the password's hash
		return Irrelevant
	case p.sees("CREATE", "ALTER", "DROP"):
		// Clauses such as DEFINER can precede the type of the object, so search for the first word that names a type.
		for ; !p.done() &&
			!p.sees("TABLE", "TABLES", "DATABASE", "SCHEMA", "INDEX", "EVENT", "TABLESPACE", "SERVER"); p.at++ {
			if p.sees("USER", "ROLE", "VIEW", "FUNCTION", "PROCEDURE", "TRIGGER", "TEMPORARY") {
				return Irrelevant
			}
		}
	}
	return Definition
}

// Kind is what a change does. The first three are named as in Debezium's events.
type Kind string

// The kinds of changes.
const (
	Create   Kind = "CREATE"
	Alter    Kind = "ALTER"
	Drop     Kind = "DROP"
	Truncate Kind = "TRUNCATE"
	Database Kind = "DATABASE" // creates, drops or selects a database, or sets variables
	Unknown  Kind = ""         // changes no known table
)

// Change is one effect of a statement.
type Change struct {
	Kind Kind
	// ID is the table. For the kinds Database and Unknown it has only a database.
	ID cdc.TableID
	// Previous is the former name of a renamed table.
	Previous cdc.TableID
	// Table is the new definition. It is nil after the renaming of a table that is not known.
	Table *Table
	// SQL is the part of the statement that concerns the change.
	SQL string
	// Like is set for CREATE TABLE a LIKE b if the catalog lacks b. It names b, and a gets no definition.
	Like cdc.TableID
	// Indexed is the new definition after a statement of the kind Unknown that changes only indexes.
	Indexed *Table

	// Old is the table that had the name ID before: an earlier version of Table, or another table that Table replaces.
	Old *Table
	// Names has the new name of each column of Old, or "" if it was dropped. It is nil unless Table is
	// a new version of Old.
	Names []string
	// Unlogged are the statement's effects on rows, for which the binary log has no row events.
	Unlogged []Unlogged
	// Altered is the table that ALTER TABLE names, even if it is not known.
	Altered cdc.TableID
	// DropsConstraint is set if Altered may have lost a foreign key.
	DropsConstraint bool

	dropsDatabase bool
}

// Drops reports whether the change drops a table, alone or with its database.
func (c Change) Drops(id cdc.TableID) bool {
	return c.Kind == Drop && c.ID == id || c.dropsDatabase && c.ID.Namespace == id.Namespace
}

// Concerns reports whether the change can affect the definition or the rows of a table.
func (c Change) Concerns(id cdc.TableID) bool {
	return c.ID == id || c.Previous == id || c.Altered == id || c.Drops(id) ||
		slices.ContainsFunc(c.Unlogged, func(u Unlogged) bool { return u.Table == id })
}

// Error is a statement that cannot be parsed, or that contradicts the catalog.
type Error struct {
	// Tables are the tables whose definitions the statement may have changed.
	Tables []cdc.TableID
	Cause  error
}

func (e *Error) Error() string { return e.Cause.Error() }

// Apply changes the catalog by a statement and returns at least one change. After an error the
// catalog is unchanged.
func (c *Catalog) Apply(s Statement) ([]Change, *Error) {
	changes, err := c.parse(s)
	if err != nil {
		return nil, err
	}
	for i := range changes {
		change := &changes[i]
		// A renamed table is looked up only now, because an earlier rename in the statement may have given it its name.
		if old := c.Table(change.Previous); old != nil && change.Table == nil {
			change.Table = old.copyAs(change.ID)
		}
		change.Old = c.Replay(*change)
		// Unwritten describes the name, whose topic keeps the records of a replaced table.
		if change.Old != nil && !change.Old.Unwritten {
			c.MarkWritten(change.ID)
		}
		for _, u := range change.Unlogged {
			if u.AddsRows {
				c.MarkWritten(u.Table)
			}
		}
	}
	return changes, nil
}

// parse returns the changes of a statement. Changes to databases take effect at once, while the caller must apply the
// changes to tables with Replay.
func (c *Catalog) parse(s Statement) ([]Change, *Error) {
	p := &parser{Statement: s, catalog: c}
	p.tokens, p.err = scan(s.SQL, !s.NoBackslashEscapes, math.MaxInt)
	for n := len(p.tokens); n > 0 && p.tokens[n-1].text == ";" && p.tokens[n-1].quote == 0; n-- {
		p.tokens = p.tokens[:n-1]
	}
	p.skipVariables()
	changes := p.statement()
	if p.err != nil {
		// Report the tables that the parser had identified, or else every known table that the statement mentions.
		e := &Error{Cause: p.err}
		for _, change := range changes {
			for _, id := range []cdc.TableID{change.Altered, change.Previous, change.ID} {
				if id.Name != "" && !slices.Contains(e.Tables, id) {
					e.Tables = append(e.Tables, id)
				}
			}
		}
		if e.Tables == nil {
			e.Tables = c.Targets(s)
		}
		return nil, e
	}
	// A statement without an effect still yields a change of the kind Unknown, so that the caller can publish it.
	if len(changes) == 0 {
		changes = []Change{{}}
	}
	for i := range changes {
		change := &changes[i]
		if change.Kind == Unknown {
			change.ID = cmp.Or(change.ID, cdc.TableID{Namespace: s.Database})
			change.SQL = strings.TrimSpace(s.SQL)
		}
		change.SQL = cmp.Or(change.SQL, p.text(0, len(p.tokens)))
	}
	return changes, nil
}

// Replay applies a change whose result is already known. It returns the value of Change.Old.
func (c *Catalog) Replay(change Change) (old *Table) {
	c.releaseName(change.Previous)
	switch {
	case change.Indexed != nil:
		c.Put(change.Indexed)
	case change.Table != nil:
		old = c.takeName(change.ID)
		c.Put(change.Table)
	case change.Kind == Drop:
		old = c.Table(change.ID)
		c.releaseName(change.ID)
	case change.Kind == Alter, change.Like.Name != "":
		// An unknown table has taken the name, so the name's old definition must not be used any longer.
		old = c.takeName(change.ID)
		c.Remove(change.ID)
	}
	return old
}

// skipVariables skips MariaDB's SET STATEMENT … FOR.
func (p *parser) skipVariables() {
	if p.accept("SET", "STATEMENT") {
		for !p.done() && !p.accept("FOR") {
			p.skip()
		}
	}
}

// rejectVersioning fails a statement that makes a table of MariaDB system-versioned. Its deletions
// are logged as updates, and the versions of a row share a key.
func (p *parser) rejectVersioning() {
	for ahead := p.ahead(); !ahead.done(); ahead.at++ {
		if ahead.accept("WITH", "SYSTEM", "VERSIONING") || ahead.accept("ADD", "SYSTEM", "VERSIONING") {
			p.fail("system-versioned tables are not supported")
		}
	}
}

// skipWait skips MariaDB's lock timeout.
func (p *parser) skipWait() {
	if !p.accept("NOWAIT") && p.accept("WAIT") {
		p.next()
	}
}

// Altered returns the table that an ALTER TABLE statement names first.
func (c *Catalog) Altered(s Statement) (id cdc.TableID, ok bool) {
	tokens, _ := scan(s.SQL, !s.NoBackslashEscapes, 6)
	p := &parser{Statement: s, catalog: c, tokens: tokens}
	if !p.accept("ALTER", "TABLE") {
		return id, false
	}
	return p.tableID(), p.err == nil
}

func (p *parser) statement() []Change {
	switch {
	case p.accept("CREATE"):
		return p.create()
	case p.accept("ALTER", "TABLE"), p.accept("ALTER", "ONLINE", "TABLE"):
		return p.alterTable(false)
	case p.accept("ALTER", "IGNORE", "TABLE"), p.accept("ALTER", "ONLINE", "IGNORE", "TABLE"):
		return p.alterTable(true)
	case p.accept("DROP", "TABLE"), p.accept("DROP", "TABLES"):
		return p.dropTables()
	case p.accept("RENAME", "TABLE"), p.accept("RENAME", "TABLES"):
		return p.renameTables()
	case p.accept("TRUNCATE"):
		p.accept("TABLE")
		return []Change{{Kind: Truncate, ID: p.tableID()}}
	case p.accept("DROP", "INDEX"):
		return p.dropIndexOn()
	case p.accept("ALTER", "DATABASE"), p.accept("ALTER", "SCHEMA"):
		// The name is optional, and defaults to the session's database.
		name := p.Database
		if !p.sees("DEFAULT", "CHARACTER", "CHARSET", "COLLATE", "ENCRYPTION", "READ") {
			name = p.name()
		}
		if charset := p.options(cmp.Or(p.ServerCharset, p.catalog.serverCharset)); charset != "" && p.err == nil {
			p.catalog.databases[p.catalog.fold(name)] = charset
		}
	case p.accept("DROP", "DATABASE"), p.accept("DROP", "SCHEMA"):
		p.accept("IF", "EXISTS")
		name := p.name()
		p.catalog.dropDatabase(name)
		return []Change{{Kind: Database, ID: cdc.TableID{Namespace: name}, dropsDatabase: true}}
	case p.accept("USE"):
		return []Change{{Kind: Database, ID: cdc.TableID{Namespace: p.name()}}}
	case p.accept("SET", "CHARACTER_SET_SERVER", "="):
		p.catalog.serverCharset = p.name()
		return []Change{{Kind: Database}}
	}
	return nil
}

// create reads a statement after the word CREATE.
func (p *parser) create() []Change {
	replaces := p.accept("OR", "REPLACE")
	switch {
	case p.accept("TABLE"):
		return p.createTable()
	case p.accept("DATABASE"), p.accept("SCHEMA"):
		return p.createDatabase(replaces)
	case p.sees("UNIQUE", "FULLTEXT", "SPATIAL", "VECTOR", "INDEX") && !p.accept("SPATIAL", "REFERENCE"):
		return p.createIndex(replaces)
	}
	return nil
}

func (c *Catalog) dropDatabase(name string) {
	delete(c.databases, c.fold(name))
	for id := range c.tables {
		if id.Namespace == c.fold(name) {
			c.releaseName(id)
		}
	}
}

// tableID reads a table's name in the form table, .table or database.table.
func (p *parser) tableID() cdc.TableID {
	p.accept(".")
	id := cdc.TableID{Namespace: p.Database, Name: p.name()}
	if p.accept(".") {
		id = cdc.TableID{Namespace: id.Name, Name: p.name()}
	}
	if p.catalog.nameCase == 1 { // the server stores names in lower case
		return p.catalog.Key(id)
	}
	return id
}

func (p *parser) createDatabase(replaces bool) []Change {
	conditional := p.accept("IF", "NOT", "EXISTS")
	name := p.name()
	if replaces {
		p.catalog.dropDatabase(name)
	}
	server := cmp.Or(p.ServerCharset, p.catalog.serverCharset)
	charset := cmp.Or(p.options(server), server)
	if key := p.catalog.fold(name); p.err == nil && (!conditional || p.catalog.databases[key] == "") {
		p.catalog.databases[key] = charset
	}
	return []Change{{Kind: Database, ID: cdc.TableID{Namespace: name}, dropsDatabase: replaces}}
}

// options reads the options of a database or table, and returns the character set that they name.
func (p *parser) options(inherited string) (charset string) {
	for !p.done() && !p.sees("PARTITION") {
		if p.sees("SELECT") {
			p.fail("the columns of CREATE TABLE … SELECT are not logged with binlog_format=STATEMENT")
		} else if !p.charsetOption(&charset, inherited) {
			p.skip()
		}
	}
	return charset
}

// charsetOption reads a CHARACTER SET or COLLATE clause, if one is next.
func (p *parser) charsetOption(charset *string, inherited string) bool {
	collation := p.accept("COLLATE")
	if !collation && !p.accept("CHARSET") && !p.accept("CHARACTER", "SET") && !p.accept("CHAR", "SET") {
		return false
	}
	p.accept("=")
	if p.accept("DEFAULT") {
		*charset = cmp.Or(*charset, inherited)
	} else {
		name := p.name()
		if !collation {
			*charset = name
		} else if *charset == "" && !strings.HasPrefix(strings.ToLower(name), "uca1400") {
			// A collation's name starts with its character set, as in latin1_bin. MariaDB's uca1400 collations are the
			// exception, and fit any Unicode character set.
			*charset, _, _ = strings.Cut(name, "_")
		}
	}
	return true
}

func (p *parser) createTable() []Change {
	conditional := p.accept("IF", "NOT", "EXISTS")
	id := p.tableID()
	if conditional && p.catalog.Table(id) != nil {
		return nil
	}
	if p.accept("LIKE") || p.accept("(", "LIKE") {
		like := p.tableID()
		if model := p.catalog.Table(like); model != nil {
			t := model.copyAs(id)
			t.Unwritten = true
			t.FormerColumns = nil
			return []Change{{Kind: Create, ID: id, Table: t}}
		}
		p.catalog.releaseName(id)
		return []Change{{ID: id, Like: like}}
	}
	p.rejectVersioning()
	inherited := p.catalog.charsetOf(id.Namespace)
	// A definition that the server has printed can belong to a table that already has rows.
	e := newEdit(p, &Table{ID: id, Charset: inherited, Unwritten: !p.Printed})
	p.list(e.element)
	e.charset = p.options(inherited)
	return []Change{{Kind: Create, ID: id, Table: e.change().Table}}
}

func (p *parser) dropTables() (changes []Change) {
	p.accept("IF", "EXISTS")
	prefix := p.prefix()
	for more := true; more; more = p.accept(",") {
		id := p.tableID()
		changes = append(changes, Change{Kind: Drop, ID: id, SQL: prefix + QuoteTable(id)})
	}
	return changes
}

// prefix returns the text from the first token up to the next one.
func (p *parser) prefix() string {
	if p.done() {
		return ""
	}
	return p.SQL[p.tokens[0].start:p.tokens[p.at].start]
}

func (p *parser) renameTables() (changes []Change) {
	p.accept("IF", "EXISTS")
	prefix := p.prefix()
	for more := true; more; more = p.accept(",") {
		start := p.at
		old := p.tableID()
		p.skipWait()
		p.expect("TO")
		id := p.tableID()
		changes = append(changes, Change{Kind: Alter, ID: id, Previous: old, SQL: prefix + p.text(start, p.at)})
	}
	return changes
}
