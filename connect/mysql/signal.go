package mysql

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/connect/internal/incremental"
	"ottla.dev/ottla/connect/mysql/internal/ddl"
)

// This file implements Debezium's signaling table. To start an incremental snapshot, a user inserts a row with the type
// execute-snapshot and the data {"data-collections": ["shop.orders"]} into the table that signal.data.collection names.
// The task does not poll that table. The insert arrives through the binary log like any other, so a signal has a
// definite position in the stream. incremental.Receiver interprets the row.

const (
	signalProperty    = "signal.data.collection"
	watermarkProperty = "incremental.snapshot.watermarking.strategy"
)

func signalProperties() connect.ConfigDef {
	const neverWrites = "Accepted for Debezium's configurations. A snapshot never writes to the server."
	return append(incremental.Properties("DATABASE"),
		connect.Property{
			Name:    "read.only",
			Type:    connect.PropertyBoolean,
			Default: "false",
			Doc:     neverWrites,
		},
		connect.Property{
			Name:    watermarkProperty,
			Default: "insert_insert",
			Values:  []string{"insert_insert", "insert_delete"},
			Doc:     neverWrites,
		})
}

// parseSignalTables reads signal.data.collection.
func (s *settings) parseSignalTables() (problems []connect.Problem) {
	for _, name := range s.cfg.List(signalProperty) {
		database, table, _ := strings.Cut(strings.NewReplacer("`", "", `"`, "").Replace(name), ".")
		s.signalTables = append(s.signalTables, cdc.TableID{Namespace: database, Name: table})
		var message string
		switch {
		case database == "" || table == "":
			message = fmt.Sprintf("invalid name %q: it must have the form DATABASE.TABLE", name)
		case s.onlyDatabases && !s.databases.Match(database):
			message = fmt.Sprintf("the schema history would lack %s, because of store.only.captured.databases.ddl; "+
				"let the database filters select %s", name, database)
		default:
			continue
		}
		problems = append(problems, connect.Problem{Property: signalProperty, Message: message})
	}
	return problems
}

func (s *settings) isSignalTable(id cdc.TableID) bool { return slices.Contains(s.signalTables, id) }

// checkSignals warns about each signaling table that does not exist, or that the user cannot see.
func (in *inspection) checkSignals() {
	if len(in.signalTables) == 0 {
		return
	}
	existing, err := in.conn.listTables(in.isSignalTable)
	if err != nil { // checkTables reports it
		return
	}
	for _, id := range in.signalTables {
		if !slices.ContainsFunc(existing, func(t listedTable) bool { return t.id == id }) {
			in.warn(signalProperty, "table %s does not exist or the user cannot see it, so no signal can be sent; "+
				"run: CREATE TABLE %s (id varchar(42) PRIMARY KEY, type varchar(32) NOT NULL, data varchar(2048));",
				id, ddl.QuoteTable(id))
		}
	}
}

// signal acts on a new row of a signaling table. at is the row's place in its transaction.
func (s *stream) signal(ctx context.Context, t *table, row []any, at progress) error {
	if slices.ContainsFunc(t.fields, func(f *field) bool { return !f.used }) {
		s.warn(fmt.Sprintf("the signals in %s are ignored, because the column filters leave out its columns", t.ID))
		return nil
	}
	texts := make([]string, len(row))
	for i, value := range row {
		if binary, ok := value.([]byte); ok {
			texts[i] = string(binary)
		} else if value != nil {
			texts[i] = fmt.Sprint(value)
		}
	}
	receiver := incremental.Receiver{
		Captured: func() ([]cdc.TableID, error) { return s.capturedTables(ctx) },
		Warn:     s.warn,
		Log:      s.env.Log,
	}
	next, valid, err := receiver.Receive(s.requests, t.ID, texts)
	if !valid {
		return err
	}
	// Store the new requests together with a position after the signal's row. Every offset then has either both or
	// neither, so a restart neither loses nor repeats the signal.
	s.requests = next
	s.within(progress{event: at.event, row: at.row + 1})
	s.chunks.held = nil      // the signal may have stopped the chunk's snapshot
	s.reported = time.Time{} // update the status at the next tick
	return nil
}

// capturedTables lists the captured tables that currently exist on the server.
func (t *task) capturedTables(ctx context.Context) (ids []cdc.TableID, err error) {
	c, err := t.session(ctx)
	if err != nil {
		return nil, err
	}
	tables, err := c.listTables(t.captures)
	for _, l := range tables {
		ids = append(ids, l.id)
	}
	return ids, err
}
