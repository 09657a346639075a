package company_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"ottla.dev/ottla/internal/test/testbed"
)

const (
	// orderIDs bounds the table, so that its compacted topic and the state of the view stop growing.
	orderIDs   = 1000
	tableQuery = "SELECT id, customer, amount FROM orders"
	viewQuery  = "SELECT customer, count(*) AS orders, sum(amount) AS total FROM orders GROUP BY customer"
)

// A database is the PostgreSQL database shop, whose table is captured for a view and for a sink to the database replica.
type database struct {
	*soak
	shop, replica *pgx.Conn
	random        *rand.Rand
	transactions  atomic.Int64
}

func (s *soak) captureDatabase() *database {
	server := testbed.StartPostgres(s.t)
	connect := func(name string) *pgx.Conn {
		server.Exec("postgres", "CREATE DATABASE "+name)
		conn, err := pgx.Connect(s.t.Context(), server.URL(name))
		check(s.t, err)
		s.t.Cleanup(func() { _ = conn.Close(context.Background()) })
		return conn
	}
	db := &database{soak: s, shop: connect("shop"), replica: connect("replica"), random: rand.New(rand.NewPCG(1, 1))}
	server.Exec("shop", "CREATE TABLE orders (id int PRIMARY KEY, customer int NOT NULL, amount int NOT NULL)",
		fmt.Sprintf("INSERT INTO orders SELECT i, i %% 50, i FROM generate_series(1, %d) i", orderIDs))
	s.prod.run("connect", "capture", server.URL("shop"), "orders", "--to", server.URL("replica"))
	s.prod.run("sql", "CREATE MATERIALIZED VIEW totals AS "+viewQuery)
	return db
}

func (db *database) start(load *tasks) { load.every(time.Second, db.transact) }

// change commits a transaction, in a test that has not called start.
func (db *database) change() { check(db.t, db.transact()) }

func (db *database) transact() error {
	var transaction pgx.Batch
	for range 3 {
		transaction.Queue("INSERT INTO orders VALUES ($1, $2, $3) "+
			"ON CONFLICT (id) DO UPDATE SET customer = $2, amount = $3",
			db.random.IntN(orderIDs), db.random.IntN(50), db.random.IntN(1000))
	}
	transaction.Queue("DELETE FROM orders WHERE id = $1", db.random.IntN(orderIDs))
	db.transactions.Add(1)
	return db.shop.SendBatch(db.t.Context(), &transaction).Close()
}

// rows returns a query's result as `ottla sql` prints it in a pipe.
func (db *database) rows(conn *pgx.Conn, query string) (text string) {
	db.t.Helper()
	const asText = `SELECT string_agg(translate(r::text, ',()', E'\t') || E'\n', '' ORDER BY r) FROM (%s) r`
	check(db.t, conn.QueryRow(db.t.Context(), fmt.Sprintf(asText, query)).Scan(&text))
	return text
}

// awaitCopies waits until the view and the target equal the database, which must not change meanwhile. It returns the
// view's rows.
func (db *database) awaitCopies() string {
	want := db.rows(db.shop, viewQuery)
	db.prod.eventually(func() error {
		got, err := db.prod.try("sql", "SELECT * FROM totals ORDER BY customer")
		if err != nil {
			return err
		}
		if got != want {
			return fmt.Errorf("the view has\n%s\nbut PostgreSQL computes\n%s", got, want)
		}
		if db.rows(db.replica, tableQuery) != db.rows(db.shop, tableQuery) {
			return fmt.Errorf("%s differs between the source and the target", tableQuery)
		}
		return nil
	})
	return want
}

// verify runs when the load has stopped.
func (db *database) verify() {
	db.figure("database transactions", db.transactions.Load())
	db.figure("rows of the view that equal PostgreSQL's", strings.Count(db.awaitCopies(), "\n"))

	rows := strings.Count(db.rows(db.shop, tableQuery), "\n")
	for _, connector := range []string{"shop", "shop-to-replica"} {
		out := db.prod.run("connect", "verify", connector, "-o", "json")
		tables, err := decodeRows[struct{ Equal int }](out)
		check(db.t, err)
		if len(tables) == 0 || tables[0].Equal != rows {
			db.t.Fatalf("connect verify %s: want %d equal rows, got %s", connector, rows, out)
		}
		db.figure("connect verify "+connector, fmt.Sprint(rows, " rows are equal"))
	}
}
