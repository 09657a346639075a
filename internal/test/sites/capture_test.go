package sites_test

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/metadata/backupop"
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/testbed/mongobed"
)

// shops has a table of orders in each kind of database, which a connector with its default settings captures.
type shops struct {
	t        *testing.T
	postgres *testbed.Postgres
	mysql    *testbed.MySQL
	mongo    *mongobed.ReplicaSet
}

// captureShops returns when a site has the orders 1 and 2, and has stored the connectors' offsets.
func captureShops(t *testing.T, properties ...string) (shops, *site) {
	d := shops{t: t, postgres: testbed.StartPostgres(t), mysql: testbed.StartMySQL(t), mongo: mongobed.Start(t, 1)}
	d.exec("CREATE SCHEMA shop")
	d.exec("CREATE TABLE shop.orders (id int PRIMARY KEY)")
	d.insert(1)
	s := startSite(t, t.TempDir(), properties...)
	s.AwaitListener(t, s.at.Connect)
	for name, config := range map[string]map[string]string{
		"postgres": {
			"connector.class": "PostgresConnector", "plugin.name": "pgoutput", "database.dbname": "postgres",
			"database.hostname": d.postgres.Host, "database.port": d.postgres.Port,
			"database.user": testbed.PostgresUser, "database.password": testbed.Password,
		},
		"mysql": {
			"connector.class": "MySqlConnector", "database.server.id": "77", "database.include.list": "shop",
			"database.hostname": d.mysql.Host, "database.port": d.mysql.Port,
			"database.user": testbed.MySQLUser, "database.password": testbed.Password,
			"schema.history.internal.kafka.topic": "history",
		},
		"mongo": {"connector.class": "MongoDbConnector", "mongodb.connection.string": d.mongo.URI},
	} {
		config["topic.prefix"] = name
		s.rest(s.at.Connect).Put(name, config)
		testbed.Consume(t, s.Addr, name+".shop.orders", 1)
		table := name + "_orders"
		if name == "mongo" {
			table += " (id text PRIMARY KEY, document jsonb)"
		}
		s.run("sql", fmt.Sprintf("CREATE TABLE %s WITH (topic = '%s.shop.orders', format = 'debezium')", table, name))
	}
	s.awaitOrders("1")
	d.insert(2)
	s.awaitOrders("1 2")
	d.awaitSlot()
	return d, s
}

func (d shops) exec(statement string) {
	d.postgres.Exec("postgres", statement)
	d.mysql.Exec("", statement)
}

func (d shops) insert(id int) {
	d.exec(fmt.Sprintf("INSERT INTO shop.orders VALUES (%d)", id))
	_, err := d.mongo.Client.Database("shop").Collection("orders").InsertOne(d.t.Context(), map[string]int{"_id": id})
	must(d.t, err)
}

// awaitSlot waits until the PostgreSQL connector has confirmed all changes.
func (d shops) awaitSlot() {
	d.postgres.Exec("postgres", "SET statement_timeout = '1min'", `DO $$
		DECLARE written pg_lsn := pg_current_wal_flush_lsn();
		BEGIN
			WHILE (SELECT confirmed_flush_lsn < written FROM pg_replication_slots) LOOP PERFORM pg_sleep(0.1); END LOOP;
		END $$`)
}

// changeBeforeLoss replaces order 1 with order 3, which only a site that is about to be lost captures.
func (d shops) changeBeforeLoss(s *site) {
	d.exec("DELETE FROM shop.orders WHERE id = 1")
	_, err := d.mongo.Client.Database("shop").Collection("orders").DeleteOne(d.t.Context(), map[string]int{"_id": 1})
	must(d.t, err)
	d.insert(3)
	s.awaitOrders("2 3")
	d.awaitSlot()
	s.Kill()
}

func (d shops) checkRecovery(s *site) {
	s.awaitOrders("2 3")
	d.insert(4)
	s.awaitOrders("2 3 4")
	s.awaitParts(condition.Working, "", "connector postgres", "connector mysql", "connector mongo")
}

// awaitOrders waits until the change events of each database amount to some IDs.
func (s *site) awaitOrders(want string) {
	s.t.Helper()
	for _, prefix := range []string{"mysql", "mongo", "postgres"} {
		s.Await(s.t, "the orders "+want+" from "+prefix, func() error {
			out, err := s.try("sql", "-o", "csv", "SELECT id FROM "+prefix+"_orders ORDER BY 1")
			if err == nil && strings.Join(strings.Fields(out), " ") != "id "+want {
				err = fmt.Errorf("got %q", out)
			}
			return err
		})
	}
}

func TestCaptureReplacesTheChangesThatAFailoverLoses(t *testing.T) {
	suite.Slow(t)
	d, source := captureShops(t)
	standby := startSite(t, source.shared)
	standby.run("standby", "create", name, "--source", source.Addr, "--execute")
	standby.End(syscall.SIGTERM)
	d.changeBeforeLoss(source)
	testbed.StartNodes(t, standby.Node)
	standby.run("standby", "failover", name, "--to-checkpoint", "--no-save", "--execute")
	d.checkRecovery(standby)
}

func TestCaptureReplacesTheChangesThatARestoreLoses(t *testing.T) {
	suite.Slow(t)
	store := "file://" + t.TempDir()
	d, s := captureShops(t, "ottla.tier.url="+store, "ottla.backup.key=the passphrase of this test")
	_, err := backupop.Run(t.Context(), testbed.Client(t, s.Addr), nil)
	must(t, err)
	d.changeBeforeLoss(s)
	must(t, os.RemoveAll(s.Data))
	s.run(slices.Concat([]string{"restore", store, "--execute"}, s.Command[2:])...)
	testbed.StartNodes(t, s.Node)
	d.checkRecovery(s)
}
