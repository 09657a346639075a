// Package postgres captures the changes of a PostgreSQL database with logical replication. It has
// the configuration, records and offsets of Debezium's PostgreSQL connector.
//
// A review compares the configuration with the server's set-up, both for validation and when a task
// starts. The task then takes a snapshot if it needs one, and a stream turns the messages of the
// pgoutput plugin into records. An offset identifies any record of either, so a task resumes
// exactly where it stopped. Signals in the stream request incremental snapshots, whose chunks go
// between its transactions.
//
// The stream has no DDL. So an offset also has a topic map of the table and key behind each topic. It
// gives late changes their key, and a comparison with the catalog shows which tables were added or
// replaced and need a snapshot of their own.
//
// One goroutine does all of this. While it streams, a second one confirms the stored position to
// the server; they share only that position.
package postgres

import (
	_ "embed"
	"fmt"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/connect/internal/verify"
)

//go:embed doc.md
var doc string

// Plugins returns the PostgreSQL change-capture connector.
func Plugins() connect.Plugins {
	return connect.Plugins{Connectors: []connect.Connector{{
		Class:    "io.debezium.connector.postgresql.PostgresConnector",
		Title:    "PostgreSQL change capture",
		Doc:      doc,
		Config:   properties(),
		Source:   run,
		Connects: true,
		Validate: validate,
		Describe: describeCaptured,
		Verify:   verify.Capture,
		// With these, a restart reads rows again.
		ExactlyOnce: func(cfg connect.Config) bool {
			return cfg.String("snapshot.mode") != "always" && cfg.String("snapshot.select.statement.overrides") == ""
		},
		CheckOffset:    checkOffset,
		PluginDefaults: cdc.PluginDefaults(),
		Leftovers:      leftovers,
	}}}
}

func leftovers(cfg connect.Config) string {
	if cfg.String("snapshot.mode") == "initial_only" || cfg.Bool("slot.drop.on.stop") {
		return ""
	}
	// No statement for the publication: nothing on the server shows who else uses it.
	return fmt.Sprintf(
		"Publication %s remains, and retains no WAL; so does one whose name ends with "+insertsSuffix+
			", if it exists. "+
			"Other connectors may share it: "+
			"dropping it makes them fail until they get a new slot and a new snapshot. "+
			"Replication slot %s in database %s retains WAL until it is dropped. If no other connector will use the slot, run: %s",
		quote(cfg.String("publication.name")),
		cfg.String("slot.name"),
		cfg.String("database.dbname"),
		dropSlotSQL(cfg.String("slot.name")),
	)
}
