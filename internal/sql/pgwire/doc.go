// Package pgwire serves Ottla's SQL over version 3.0 of the PostgreSQL protocol. docs/users/sql-postgres.md describes
// what a client sees.
//
// Each connection has one goroutine, which reads a message, handles it and writes the responses. A statement runs in
// a session of package session that is logged in to the brokers as the connection's user, so the brokers enforce ACLs
// and quotas, and this package has no permissions of its own.
//
// As in PostgreSQL, a statement is a parsed command, and a portal is a statement with its parameters. A cursor is a
// portal with a name. A query whose rows are all wanted runs on the connection's goroutine. One that must pause between
// messages runs as a stream, on a goroutine that blocks until its rows are taken. Either way a client that does not
// read stops only its own query, and no result is buffered.
//
// The rows of a transaction wait in a session.Transaction until its commit. Changes to tables and views cannot be
// undone, and a rollback says so; see transaction.go.
package pgwire
