package released_test

import (
	"maps"
	"net"
	"testing"

	"ottla.dev/ottla/connect/builtin"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/workertest"
)

// A capturedDatabase is a server with the table items, and the config of a connector that captures it.
type capturedDatabase struct {
	name    string // of the connector, and the prefix of its topics
	topic   string // of the table
	exec    func(statements ...string)
	capture map[string]string
	poll    map[string]string // the connection properties of a JDBC source
}

const createItems = "CREATE TABLE items (id int PRIMARY KEY, name varchar(20) NOT NULL)"

func startPostgres(t *testing.T) capturedDatabase {
	server := testbed.StartPostgres(t)
	server.Exec("postgres", "CREATE DATABASE shop")
	server.Exec("shop", createItems)
	return capturedDatabase{
		name:  "postgres",
		topic: "postgres.public.items",
		exec:  func(statements ...string) { server.Exec("shop", statements...) },
		capture: map[string]string{
			"connector.class":   "io.debezium.connector.postgresql.PostgresConnector",
			"database.hostname": server.Host,
			"database.port":     server.Port,
			"database.user":     testbed.PostgresUser,
			"database.password": testbed.Password,
			"database.dbname":   "shop",
			"topic.prefix":      "postgres",
		},
		poll: map[string]string{
			"connection.url":  "jdbc:postgresql://" + net.JoinHostPort(server.Host, server.Port) + "/shop",
			"connection.user": testbed.PostgresUser,
		},
	}
}

func startMySQL(t *testing.T, name string, options ...string) capturedDatabase {
	server := testbed.StartMySQL(t, options...)
	server.Exec("", "CREATE DATABASE shop")
	server.Exec("shop", createItems)
	return capturedDatabase{
		name:  name,
		topic: name + ".shop.items",
		exec:  func(statements ...string) { server.Exec("shop", statements...) },
		capture: map[string]string{
			"connector.class":                     "io.debezium.connector.mysql.MySqlConnector",
			"database.hostname":                   server.Host,
			"database.port":                       server.Port,
			"database.user":                       testbed.MySQLUser,
			"database.password":                   testbed.Password,
			"database.server.id":                  "5401",
			"database.include.list":               "shop",
			"schema.history.internal.kafka.topic": historyTopic,
			"topic.prefix":                        name,
		},
		poll: map[string]string{
			"connection.url":  "jdbc:mysql://" + net.JoinHostPort(server.Host, server.Port) + "/shop",
			"connection.user": testbed.MySQLUser,
		},
	}
}

// capturedDatabases returns, by the name of its connector, the function that starts each server.
func capturedDatabases() map[string]func(*testing.T) capturedDatabase {
	return map[string]func(*testing.T) capturedDatabase{
		"postgres": startPostgres,
		"mysql":    func(t *testing.T) capturedDatabase { return startMySQL(t, "mysql", "--gtid-mode=OFF") },
		"mysql-gtids": func(t *testing.T) capturedDatabase {
			return startMySQL(t, "mysql-gtids", "--gtid-mode=ON", "--enforce-gtid-consistency=ON")
		},
	}
}

// jdbcSource returns the config of a JDBC source of the table items, with additional properties.
func jdbcSource(properties ...map[string]string) map[string]string {
	config := map[string]string{
		"connector.class":          "io.confluent.connect.jdbc.JdbcSourceConnector",
		"incrementing.column.name": "id",
		"poll.interval.ms":         "100",
	}
	for _, more := range properties {
		maps.Copy(config, more)
	}
	return config
}

// startCapture has a worker take a snapshot, and then stream a change of the table's definition and a row.
func (db capturedDatabase) startCapture(t *testing.T, w testbed.REST, addr string) {
	db.exec("INSERT INTO items VALUES (1, 'one')")
	w.Put(db.name, db.capture)
	checkItems(t, addr, db.topic, "r 1 one")
	db.exec("ALTER TABLE items ADD COLUMN note varchar(20)", "INSERT INTO items VALUES (2, 'two', 'new column')")
	checkItems(t, addr, db.topic, "r 1 one", "c 2 two")
}

// The released worker captures and polls a database, and is killed. Today's worker continues with the
// changes that were made in between, and repeats nothing.
func TestCaptureHandover(t *testing.T) {
	testbed.Require(t)
	// 0.2.0 is the first release with database sources, and 0.3.0 is the last whose offsets lack the member "strict".
	for _, version := range []string{"0.2.0", "0.3.0", testbed.LatestRelease()} {
		t.Run(version, func(t *testing.T) { handOverCapture(t, testbed.OttlaAt(t, version)) })
	}
}

func handOverCapture(t *testing.T, released string) {
	for name, start := range capturedDatabases() {
		t.Run(name, func(t *testing.T) {
			db := start(t)
			addr, _ := newCluster(t)
			props := sourceWorkerProperties(addr)
			props["session.timeout.ms"] = "6000" // today's worker waits for that of the killed one
			old := testbed.StartWorker(t, released, props)
			db.startCapture(t, old.REST, addr)
			old.Put("poll", jdbcSource(db.poll, map[string]string{
				"connection.password": testbed.Password,
				"mode":                "incrementing",
				"topic.prefix":        "polled-",
			}))
			checkItems(t, addr, "polled-items", "1 one", "2 two")
			old.Kill()

			// Row 3 has three columns, and the table no longer does. Only MySQL's schema history has
			// the definition with which that row can be read.
			db.exec(
				"INSERT INTO items VALUES (3, 'three', 'last with a note')",
				"ALTER TABLE items DROP COLUMN note",
				"UPDATE items SET name = 'changed' WHERE id = 1",
			)
			workertest.Start(t, sourceWorkerProperties(addr), builtin.Plugins())
			want := []string{"r 1 one", "c 2 two", "c 3 three", "u 1 changed"}
			checkItems(t, addr, db.topic, want...)
			db.exec("INSERT INTO items VALUES (4, 'four')")
			checkItems(t, addr, db.topic, append(want, "c 4 four")...)
			checkItems(t, addr, "polled-items", "1 one", "2 two", "3 three", "4 four")
		})
	}
}
