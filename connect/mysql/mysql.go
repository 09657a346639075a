package mysql

import (
	_ "embed"
	"fmt"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/connect/internal/verify"
)

// The manuals (doc.md, mariadb.md) list the main differences from Debezium. A comparison of the records also shows
// these:
//
//   - Debezium writes the rows of an XA transaction when it is prepared. If Debezium takes over while a transaction is
//     prepared, it repeats the records since then.
//   - Years before 100 are kept, and the default of a TIMESTAMP column is read as UTC instead of in the worker's time
//     zone.
//   - A table's character set also follows COLLATE and ALTER TABLE. Text in the character set binary is always bytes.
//   - In the stream, backslash escapes in ENUM and SET labels are resolved, and a negative TIME within JSON is correct.
//   - For MariaDB, comments are not copied into schemas, rows of an incremental snapshot have no source.gtid, and a DDL
//     statement has no BEGIN and END records.

//go:embed doc.md
var doc string

//go:embed mariadb.md
var mariaDBDoc string

// Plugins returns the change-capture connectors for MySQL and MariaDB.
func Plugins() connect.Plugins {
	return connect.Plugins{Connectors: []connect.Connector{
		newConnector(mySQLClass, "MySQL change capture", doc, properties()),
		newConnector(mariaDBClass, "MariaDB change capture", mariaDBDoc, mariaDBProperties()),
	}}
}

func newConnector(class, title, manual string, def connect.ConfigDef) connect.Connector {
	return connect.Connector{
		Class:           class,
		Title:           title,
		Doc:             manual,
		EarlierDefaults: earlierDefaults(def),
		Config:          def,
		Source:          run,
		Connects:        true,
		Validate:        validate,
		Describe:        describeCaptured,
		Verify:          verify.Capture,
		Cutover:         openCutover,
		// Three settings rule out exactly-once delivery. With the mode always or a custom SELECT, a restart reads rows
		// again. Without a lock, the stream can repeat changes that the snapshot saw.
		ExactlyOnce: func(cfg connect.Config) bool {
			return cfg.String("snapshot.mode") != "always" && cfg.String("snapshot.select.statement.overrides") == "" &&
				cfg.String("snapshot.locking.mode") != "none"
		},
		CheckOffset:    checkOffset,
		PluginDefaults: cdc.PluginDefaults(),
		Leftovers: func(cfg connect.Config) string {
			topic := cfg.String(historyPrefix + "kafka.topic")
			return fmt.Sprintf(
				"The schema history topic %s is kept for ever. If no connector will resume from this one's offset, "+
					"run: ottla topic delete %s", topic, topic)
		},
	}
}
