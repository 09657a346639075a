package session_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/restclient"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/catalog"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/ottlatest"
)

const (
	idField    = `{"field":"id","type":"int32"}`
	keySchema  = `{"type":"struct","fields":[` + idField + `]}`
	nameSchema = `{"type":"struct","fields":[` + idField + `,{"field":"name","type":"string","optional":true}]}`
)

// A fakeCapture stands for a connector of PostgreSQL. The only row of each table has the table's name.
type fakeCapture struct {
	*user
	restclient.Capture
}

func (u *user) newCapture(connector string) *fakeCapture {
	return &fakeCapture{u, restclient.Capture{Connector: connector, Needs: map[string]restclient.TableNeed{}}}
}

// add returns the table's topic.
func (c *fakeCapture) add(schema, table string) string {
	c.t.Helper()
	t := restclient.CapturedTable{
		Name: schema + "." + table, Schema: schema, Table: table, Database: c.Connector + "db",
		Key: []byte(keySchema), Row: []byte(nameSchema),
		Topic: c.Connector + "." + schema + "." + strings.ReplaceAll(table, " ", "-"),
	}
	c.must(c.admin.CreateTopic(c.t.Context(), 1, -1, nil, t.Topic))
	wait.Until(c.t, "the topic", func() bool { return c.query(`SELECT count(*) FROM "`+t.Topic+`"`) == "0" })
	event := fmt.Appendf(nil, `{"before":null,"after":{"id":1,"name":%q},"op":"r","source":{}}`, c.Connector+"."+t.Name)
	record := &kgo.Record{Topic: t.Topic, Key: []byte(`{"id":1}`), Value: event}
	c.must(nil, c.client.ProduceSync(c.t.Context(), record).FirstErr())

	c.Tables = append(c.Tables, t)
	c.Needs[t.Topic] = restclient.TableFollowed
	for i, a := range c.Tables {
		for _, b := range c.Tables {
			if b.Schema == "public" && b.Table == a.Table {
				c.Tables[i].Unqualified = b.Schema
			}
		}
	}
	return t.Topic
}

// declare checks the names of the tables that DeclareCaptured creates.
func (c *fakeCapture) declare(want string) {
	c.t.Helper()
	declared, err := c.DeclareCaptured(c.t.Context(), c.Capture, sql.Options{}, nil)
	c.must(nil, err)
	var names []string
	for _, t := range declared {
		c.must(nil, t.Err)
		if t.Created {
			names = append(names, t.Name)
		}
	}
	if got := strings.Join(names, " "); got != want {
		c.t.Fatalf("created the tables %q, want %q", got, want)
	}
}

// storeAsReleased writes an entry without the fields that release 1.0.0 lacks.
func (u *user) storeAsReleased(name string) {
	u.t.Helper()
	entries, err := u.Entries(u.t.Context())
	u.must(nil, err)
	for _, e := range entries {
		if e.Name == name {
			e.KeepsName = false
			for i := range e.Reads {
				e.Reads[i].Written = ""
			}
			u.must(catalog.Write(u.t.Context(), u.Connect, e, false))
		}
	}
}

// expectWarning checks that the warnings of a query contain a text, or that there are none.
func (u *user) expectWarning(want, query string) {
	u.t.Helper()
	if got := u.warnings(query); !strings.Contains(got, want) || want == "" && got != "" {
		u.t.Errorf("%s: got the warnings %q, want %q", query, got, want)
	}
}

func TestANameMeansTheTableThatItMeansInTheDatabase(t *testing.T) {
	u := newUser(t, ottlatest.NewCluster(t).Bootstrap())
	shop := u.newCapture("shop")
	shop.add("archive", "orders")
	shop.add("public", "Orders")
	shop.add("public", "a b")
	shop.add("public", "a_b")
	shop.add("public", "orders")
	shop.add("sales", "leads")
	shop.declare("archive_orders shop_Orders shop_a_b a_b orders leads")
	u.expect("Created view v.", `CREATE VIEW v AS SELECT name FROM public.orders`)

	for name, want := range map[string]string{
		`orders`: "public.orders", `Orders`: "public.orders", `public.ORDERS`: "public.orders",
		`"Orders"`: "public.Orders", `public."Orders"`: "public.Orders", `"a b"`: "public.a b", `a_b`: "public.a_b",
		`archive.orders`: "archive.orders", `ottla.archive.orders`: "archive.orders",
		`shopdb.archive.orders`: "archive.orders", `public.archive_orders`: "archive.orders",
		`shop.orders`: "public.orders", `sales.leads`: "sales.leads", `leads`: "sales.leads",
	} {
		u.expect("shop."+want, "SELECT name FROM "+name)
		u.expectWarning("", "SELECT name FROM "+name)
	}
	u.expect("error 42P01: ", `SELECT name FROM sales.orders`)
	u.expect("error 42P01: ", `SELECT name FROM archive.leads`)
	u.expect("error 42P01: ", `SELECT name FROM other.v`)
	u.expectWarning("which is sales.leads", `SELECT name FROM public.leads`)
	u.expect("id|integer|true\nname|text|false", `DESCRIBE archive.orders`)
	u.expect("shop.public.orders|shop.archive.orders",
		`SELECT (SELECT public.orders.name FROM archive.orders), (SELECT archive.orders.name FROM archive.orders)
		FROM public.orders`)
	const both = ` FROM public.orders JOIN archive.orders ON public.orders.id = archive.orders.id`
	u.expect("1|shop.archive.orders|1|shop.public.orders", `SELECT archive.orders.*, ottla.public.orders.*`+both)
	u.expect("error 42P09: ", `SELECT orders.name`+both)
	u.expect("error 42P09: ", `SELECT orders.*`+both)
	u.expect("error 42P01: ", `SELECT sales.orders.* FROM archive.orders`)
	u.expect("archive|orders\npublic|orders", `SELECT nspname, relname FROM pg_class c
		JOIN pg_namespace n ON n.oid = relnamespace WHERE relname = 'orders'`)
	u.expect("archive.orders", `SELECT 'archive.orders'::regclass`)

	shop.add("west", "leads")
	shop.declare("shop_leads")
	u.expectWarning("write shop.west.leads", `SELECT name FROM leads`)
	u.expectWarning("", `SELECT name FROM sales.leads`)

	crm := u.newCapture("crm")
	crm.add("public", "orders")
	crm.declare("crm_orders")
	if got := u.query(`SELECT * FROM public.orders`); !strings.Contains(got, "crm.public.orders, shop.public.orders") {
		t.Errorf("the name of two tables gives %s", got)
	}
	u.expect("crm.public.orders", `SELECT name FROM crm.public.orders`)
	u.expect("shop.public.orders", `SELECT name FROM orders`)
	u.expectWarning("write crm.public.orders", `SELECT name FROM orders`)
	u.expect("shop.public.orders", `SELECT name FROM public.v`)
	u.expect("archive\nshop", `SELECT schemaname FROM pg_tables WHERE tablename = 'orders'`)
}

func TestATableGivesUpItsNameForALaterTable(t *testing.T) {
	u := newUser(t, ottlatest.NewCluster(t).Bootstrap())
	shop := u.newCapture("shop")
	shop.add("archive", "orders")
	shop.declare("orders")
	u.expect("Created view v.", `CREATE VIEW v AS SELECT name FROM orders`)

	shop.add("public", "orders")
	shop.declare("orders")
	u.expect("shop.public.orders", `SELECT name FROM orders`)
	u.expect("shop.archive.orders", `SELECT name FROM archive_orders`)
	u.expect("shop.archive.orders", `SELECT name FROM v`) // as in PostgreSQL

	u.expect("Dropped table orders.", `DROP TABLE orders`)
	shop.declare("")
	u.expect("error 42P01: ", `SELECT name FROM orders`)
	shop.Needs["shop.public.orders"] = restclient.TableRequested
	shop.declare("orders")
}

func TestACatalogOfAnEarlierReleaseIsCorrected(t *testing.T) {
	cluster := ottlatest.NewCluster(t)
	u := newUser(t, cluster.Bootstrap())
	shop := u.newCapture("shop")
	shop.Adopted = true
	shop.add("public", "dropped")
	archive := shop.add("archive", "orders")
	public := shop.add("public", "orders")
	shop.declare("") // it looks like a capture without SQL

	// A table with a chosen name is not renamed, so the views read it as they did in the earlier release.
	const create = `CREATE TABLE %s (id int PRIMARY KEY, name text) WITH (topic = '%s', format = 'debezium')`
	u.expect("Created table orders.", fmt.Sprintf(create, "orders", archive))
	u.expect("Created table shop_orders.", fmt.Sprintf(create, "shop_orders", public))
	startRunner(t, cluster)
	later := sql.Options{Now: time.Now().Add(time.Minute)}
	u.queryWith(t.Context(), later, `CREATE VIEW plain AS SELECT name FROM orders`)
	u.queryWith(t.Context(), later, `CREATE VIEW two AS SELECT name FROM orders UNION SELECT name FROM shop_orders`)
	u.queryWith(t.Context(), later, `CREATE MATERIALIZED VIEW kept AS SELECT id, name FROM orders`)
	u.expect("1|shop.archive.orders", `SELECT * FROM kept`)
	for _, name := range []string{"plain", "two", "kept", "orders"} {
		u.storeAsReleased(name)
	}

	check := func() {
		t.Helper()
		for _, name := range []string{"orders", "public.orders", "shop_orders", "plain"} {
			u.expect("shop.public.orders", "SELECT name FROM "+name)
		}
		u.expect("shop.archive.orders", `SELECT name FROM archive.orders`)
		u.expect("shop.archive.orders\nshop.public.orders", `SELECT name FROM two`)
		wait.Until(t, "the error", func() bool {
			return strings.Contains(u.query(`SELECT * FROM kept`), "orders means public.orders; run REFRESH")
		})
	}
	check()
	shop.declare("")
	check()
	u.expect("Rebuilt materialized view kept.", `REFRESH MATERIALIZED VIEW kept`)
	u.expect("1|shop.public.orders", `SELECT * FROM kept`)

	shop.add("public", "later")
	shop.declare("later")
}
