// Package postgres captures the changes of a PostgreSQL database with logical replication. It has the configuration,
// records and offsets of Debezium's PostgreSQL connector.
//
// A task (task.go) first compares the configuration with the server's set-up. This check, called a review, also serves
// validation (validate.go). The task then takes a snapshot of the existing rows if necessary (snapshot.go), and turns
// the messages of the pgoutput plugin into records (stream.go). An offset can identify any record of the snapshot or
// the stream, so a task resumes exactly where it stopped. Rows in a signaling table request incremental snapshots,
// whose chunks are emitted between transactions (incremental.go). The large values that an update omits are read from
// the table (toast*.go).
//
// The stream has no DDL, so the offset also records the table and key behind each topic (topicmap.go). This map
// supplies the key of a change whose table has since been altered or dropped. Comparing the map with the catalog shows
// which tables were added or replaced and need a snapshot of their own (catalog_sync.go).
//
// One goroutine owns the task's state and emits all records. While it streams, a second goroutine confirms the stored
// position to the server; they share only that position. A parallel snapshot adds goroutines that only read and decode
// rows.
package postgres

import (
	_ "embed"
	"fmt"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/connect/internal/verify"
)

// The manual (doc.md) lists the main differences from Debezium. A comparison of the records also shows these:
//
//   - snapshot.mode=always streams the changes since the last run before its snapshot, so that deletes are not lost.
//   - A snapshot does not write the rows of partitions and inheriting tables to their parents' topics too.
//   - A null that was written before its column became NOT NULL stays null, in an optional field.
//   - Streamed values of the type name, and the placeholder of a bytea in base64, are not null.
//   - An array of a domain is an array of its base type. Debezium treats it as an unknown type.
//   - An array of bit is text. Debezium has a field for it that is always null.
//   - Columns of unknown types and generated columns are captured, unless the config says otherwise.
//   - A record with a value that its field cannot hold has the header __ottla.exact. In a NOT NULL column without a
//     default, where Debezium fails, the field has a zero.
//   - Logical messages are counted as "message" in the END record of a transaction.
//   - An incremental snapshot adds no rows to the signaling table, and does not continue after a move to or from
//     Debezium.
//   - An update has its unchanged large values, unless ottla.large.values=placeholder.
//   - A column that matches both a mask and a truncation is masked.
//
// The types of PostGIS and pgvector have not been compared with Debezium.

//go:embed doc.md
var doc string

// Plugins returns the PostgreSQL change-capture connector.
func Plugins() connect.Plugins {
	return connect.Plugins{Connectors: []connect.Connector{{
		Class:           "io.debezium.connector.postgresql.PostgresConnector",
		Title:           "PostgreSQL change capture",
		Doc:             doc,
		EarlierDefaults: earlierDefaults(),
		Config:          properties(),
		Source:          run,
		Connects:        true,
		Validate:        validate,
		Describe:        describeCaptured,
		Verify:          verify.Capture,
		Cutover:         openCutover,
		// With snapshot.mode=always or a custom snapshot query, a restart emits rows a second time.
		ExactlyOnce: func(cfg connect.Config) bool {
			return cfg.String("snapshot.mode") != "always" && cfg.String("snapshot.select.statement.overrides") == ""
		},
		CheckOffset:    checkOffset,
		PluginDefaults: cdc.PluginDefaults(),
		Leftovers:      leftovers,
	}}}
}

// leftovers describes the objects that remain in the database after the connector is deleted. A forgotten slot retains
// WAL and can fill the server's disk.
func leftovers(cfg connect.Config) string {
	if cfg.String("snapshot.mode") == "initial_only" || cfg.Bool("slot.drop.on.stop") {
		return ""
	}
	publication := quote(cfg.String("publication.name"))
	if !cfg.IsSet("publication.name") {
		publication = quote(withSuffix(cfg.String("slot.name"), ownSuffix)) + " or " + publication
	}
	// Suggest no DROP PUBLICATION, because the server does not show whether other connectors use the publication.
	return fmt.Sprintf("Publication %s remains, and retains no WAL; so does one whose name ends with "+insertsSuffix+
		", if it exists. "+
		"Other connectors may share it: "+
		"dropping it makes them fail until they get a new slot and a new snapshot. "+
		"Replication slot %s in database %s retains WAL until it is dropped. If no other connector will use the slot, run: %s",
		publication, cfg.String("slot.name"), cfg.String("database.dbname"),
		dropSlotSQL(cfg.String("slot.name")))
}
