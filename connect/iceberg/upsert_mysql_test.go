package iceberg

import (
	"testing"

	"ottla.dev/ottla/connect/mysql"
	"ottla.dev/ottla/internal/test/testbed"
)

func TestOldRowsOfMySQLGetTheValuesOfAddedColumns(t *testing.T) {
	server := testbed.StartMySQL(t)
	server.Exec("", "CREATE DATABASE db", "CREATE TABLE db.t (id INT PRIMARY KEY)", "INSERT INTO db.t VALUES (1)")
	w := startWorker(t, mysql.Plugins())
	w.Put("source", map[string]string{
		"connector.class":    "io.debezium.connector.mysql.MySqlConnector",
		"database.hostname":  server.Host,
		"database.port":      server.Port,
		"database.user":      testbed.MySQLUser,
		"database.password":  testbed.Password,
		"database.server.id": "77",
		"topic.prefix":       "shop",
		"ottla.repair.mode":  "manual",

		"schema.history.internal.kafka.topic":             "history",
		"schema.history.internal.kafka.bootstrap.servers": w.bootstrap,
	})
	w.Put("lake", sinkProperties(
		"connector.class=org.apache.iceberg.connect.IcebergSinkConnector",
		"topics=shop.db.t",
		upsertProperty+"=true",
		intervalProperty+"=0",
	))
	w.awaitLive("[1]")
	server.Exec("db",
		"ALTER TABLE t ADD a INT DEFAULT 7, ADD b INT, ADD c VARCHAR(9) NOT NULL DEFAULT 'open'",
		"ALTER TABLE t ALTER a SET DEFAULT 8, ALTER b SET DEFAULT 9, ALTER c DROP DEFAULT",
		"INSERT INTO t (id, c) VALUES (2, 'paid')",
		"ALTER TABLE t ADD d INT",
		"UPDATE t SET d = 1 WHERE id = 2",
	)
	w.awaitLive("[1 7 <nil> open <nil>]", "[2 8 9 paid 1]")
	server.Exec("db", "ALTER TABLE t ADD e INT AS (id + 1) STORED", "UPDATE t SET d = 2 WHERE id = 2")
	w.awaitFailure("lake", "are unknown")
}
