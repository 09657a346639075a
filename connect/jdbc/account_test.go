package jdbc

import (
	"fmt"
	"maps"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/connect/postgres"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/internal/test/workertest"
	"ottla.dev/ottla/ottlatest"
)

// A copiedDatabase is two databases with the connectors "capture" and "copy" between them.
type copiedDatabase struct {
	*workertest.Worker
	from, to *db
}

// startCopy copies the tables, after it has run the statement schema in both databases.
func startCopy(t *testing.T, pg *testbed.Postgres, name, schema string, tables ...string) copiedDatabase {
	c := copiedDatabase{from: postgresServer(pg).open(t, name+"_from"), to: postgresServer(pg).open(t, name+"_to")}
	c.from.exec(schema)
	c.to.exec(schema)
	bootstrap := ottlatest.NewCluster(t).Bootstrap()[0]
	admin := kadm.NewClient(testbed.Client(t, bootstrap))
	for _, table := range tables {
		must(admin.CreateTopic(t.Context(), 1, 1, nil, "p.public."+table))
	}
	c.Worker = workertest.Start(t, testbed.WorkerProperties(bootstrap, "connect"), Plugins().With(postgres.Plugins()))
	c.Put("capture", props{
		"connector.class":    "PostgresConnector",
		"database.hostname":  pg.Host,
		"database.port":      pg.Port,
		"database.user":      testbed.PostgresUser,
		"database.password":  testbed.Password,
		"database.dbname":    c.from.name,
		"slot.name":          name,
		"topic.prefix":       "p",
		"table.include.list": "public." + strings.Join(tables, `,public\.`),
	})
	config := props{
		"connector.class":        "io.debezium.connector.jdbc.JdbcSinkConnector",
		"connection.url":         c.to.url,
		"topics.regex":           `p\.public\..*`,
		"collection.name.format": "${source.table}",
	}
	maps.Copy(config, replica())
	c.Put("copy", config)
	return c
}

func (c copiedDatabase) await(query, want string) {
	c.TB.Helper()
	wait.For(c.TB, query+" returns "+want, func() error {
		if got, err := c.to.rows(query); got != want {
			return fmt.Errorf("got %s (%v); %+v", got, err, c.Status("copy"))
		}
		return nil
	})
}

// wantStates verifies a connector, and compares the states of its tables.
func (c copiedDatabase) wantStates(connector string, repair bool, want string) {
	c.TB.Helper()
	result := c.Verify(connector, repair)
	var states []string
	for _, table := range result.Tables {
		states = append(states, table.Name()+" "+table.State)
	}
	if got := strings.Join(states, ", "); got != want {
		c.TB.Errorf(" got %s\nwant %s\n%+v", got, want, result)
	}
}

func verifyAccountsForEveryTable(t *testing.T, pg *testbed.Postgres) {
	c := startCopy(t, pg, "account", `CREATE TABLE clients (id int PRIMARY KEY);
		CREATE TABLE orders (id int PRIMARY KEY); CREATE TABLE refunds (id int PRIMARY KEY)`,
		"absent", "clients", "orders", "refunds")
	c.from.exec("INSERT INTO clients VALUES (1); INSERT INTO orders VALUES (1)")
	c.await("SELECT * FROM clients, orders", "1|1")
	c.wantStates("copy", false, "absent equal, clients equal, orders equal, refunds equal")

	// The empty topic's table has a row, and reading another table fails.
	c.to.exec("INSERT INTO refunds VALUES (1); DROP TABLE clients; CREATE VIEW clients AS SELECT id/0 id FROM orders")
	c.wantStates("copy", true, "refunds different, clients limited, absent equal, orders equal")

	c.from.exec("ALTER TABLE clients RENAME TO customers; INSERT INTO customers VALUES (2)")
	c.wantStates("capture", false,
		"public.absent limited, public.clients limited, public.orders equal, public.refunds equal")
}

func onlyTheTableOfABadRecordWaits(t *testing.T, pg *testbed.Postgres) {
	c := startCopy(t, pg, "held", `CREATE TABLE parent (id int PRIMARY KEY); CREATE TABLE other (id int PRIMARY KEY);
		CREATE TABLE child (id int PRIMARY KEY REFERENCES parent)`, "child", "other", "parent")
	awaitHeld := func(n int) {
		t.Helper()
		wait.For(t, "the topics are held", func() error {
			if status := c.Status("copy"); len(status.Held()) != n {
				return fmt.Errorf("got %+v", status)
			}
			return nil
		})
	}
	c.to.exec("ALTER TABLE parent ADD CONSTRAINT odd CHECK (id % 2 = 1)")
	c.from.exec("INSERT INTO parent SELECT generate_series(1, 5); INSERT INTO child SELECT generate_series(1, 5)")
	awaitHeld(2)
	c.from.exec("INSERT INTO other VALUES (1)")
	c.await("SELECT * FROM parent, child, other", "1|1|1")
	c.wantStates("copy", false, "child limited, parent limited, other equal")

	c.Do("POST", "/connectors/copy/skip", map[string]any{"topic": "p.public.parent", "all": true}, nil)
	c.Do("POST", "/connectors/copy/skip", map[string]any{"all": true}, nil)
	c.await("SELECT * FROM child ORDER BY id", "1 3 5")

	// A repair writes the rows that it can, also if it comes to a child before its parent.
	c.to.exec("ALTER TABLE parent DROP CONSTRAINT odd, ADD CONSTRAINT odd CHECK (id NOT IN (2, 6))")
	c.wantStates("copy", true, "child different, parent different, other equal")
	c.to.want("SELECT * FROM child ORDER BY id", "1 3 4 5")

	c.from.exec("INSERT INTO parent VALUES (6)")
	awaitHeld(1)
	c.to.exec("ALTER TABLE parent DROP CONSTRAINT odd")
	awaitHeld(0)
	c.wantStates("copy", true, "child equal, other equal, parent equal")
}
