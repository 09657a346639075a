// Package pgcatalog presents topics, declared tables and views as PostgreSQL's system catalogs do. It has the rows
// of the relations in pg_catalog and information_schema, the functions that clients call to inspect them, and the
// OIDs of types. Package sql evaluates queries over these relations as it does any others.
//
// The relations have the columns of PostgreSQL 15. Those that describe objects which Ottla lacks, such as triggers,
// are empty. The columns of a topic come from its records, so they are requested only for the topics that a query
// asks about. docs/users/sql-postgres.md describes what a user sees.
//
// To run the main tests of this package:
//
//	go test ./internal/sql ./internal/sql/session
//	./test ./compat/pgclients
package pgcatalog

import (
	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/data/value"
)

// Table is a topic, a declared table or a view that the user may describe.
type Table struct {
	Name string
	// Schema and SQLName are set for a captured table, which may be listed with the name that it has in its database.
	Schema, SQLName string
	// Readable and Writable are the user's permissions on the topic.
	Readable, Writable bool
	// Keyed means that Describe may return a key.
	Keyed bool
	// Describe may read records. It is safe for concurrent use.
	Describe func() (Description, error)
	View     *View // nil for a topic or a declared table
}

// View is the definition of a view. Few queries need its parts, so they are computed on demand.
type View struct {
	Materialized bool
	Query        func() string
	Reads        func() []string // the names of the declared tables and views that the query reads
}

// Description is the shape of a table's rows.
type Description struct {
	Columns []Column
	Key     []string // the names of the columns of the primary key
}

// Column is a column of a table or of a relation of the catalog.
type Column struct {
	Name    string
	Type    value.Type
	NotNull bool
	// Schemas are those that a sample has for a column with members or elements.
	Schemas []*decode.Schema
}

// Session is the connection that a query belongs to. The zero value suits a caller without connections.
type Session struct {
	User, Database string
	PID            int
	// Setting returns a parameter of the connection, and SetSetting changes one. Either may be nil.
	Setting    func(name string) (string, bool)
	SetSetting func(name, value string) error
	// ExportSnapshot returns the name by which other connections can share the transaction's snapshot. It may be nil.
	ExportSnapshot func() string
	// Typed means that the client needs columns and types before it gets rows. A SELECT then reads a topic as the
	// table that the catalog shows.
	Typed bool
}
