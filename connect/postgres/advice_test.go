package postgres

import (
	"fmt"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/test/wait"
)

func TestLeftoversDoNotDropThePublication(t *testing.T) {
	got := leftovers(settingsWith(t, "slot.name", "av").cfg)
	if strings.Contains(got, "DROP PUBLICATION") || !strings.Contains(got, "may share it") ||
		!strings.HasSuffix(got, "use the slot, run: "+dropSlotSQL("av")) {
		t.Errorf("got %s", got)
	}
}

// Neither the connector nor the SQL that it prints breaks the application's updates unannounced.
func keylessTables(d *database) {
	d.exec("CREATE TABLE orders (id int PRIMARY KEY); CREATE TABLE audit AS SELECT 1 AS n",
		"CREATE ROLE weak LOGIN REPLICATION PASSWORD 'weak'; GRANT SELECT ON orders, audit TO weak")
	d.problem(false, `add a primary key that is not deferrable, or run: ALTER TABLE "public"."audit"`)
	d.config["table.include.list"] = "public.orders"
	d.config[autocreateProperty] = "all_tables"
	p := d.problems()
	if len(p) == 0 || p[0].Warning ||
		!strings.Contains(p[0].Message, "not captured (public.audit); remove publication.autocreate.mode") {
		d.Fatalf("got the problems %+v", p)
	}
	d.fails(nil, "public.audit")

	d.config["database.user"] = "weak"
	d.config["database.password"] = "weak"
	d.config["table.include.list"] = ""
	if p := d.problems(); len(p) == 0 || p[0].Warning ||
		!strings.Contains(p[0].Message, "makes UPDATE and DELETE fail on public.audit") {
		d.Fatalf("got the problems %+v", p)
	}
	d.config["table.include.list"] = "public.orders"
	_, create, _ := strings.Cut(d.problem(false, `FOR TABLE "public"."orders"`), "superuser: ")
	d.exec(create, "UPDATE audit SET n = 2")
	d.config["table.include.list"] = "public.orders,public.audit"
	d.fix(d.problem(true, "lacks captured tables"))
	d.exec("UPDATE audit SET n = 3")
	d.config["table.include.list"] = "public.orders"
	d.config["publication.autocreate.mode"] = "filtered"
	if p := d.problems(); p != nil { // no other slot can need public.audit
		d.Fatalf("got the problems %+v", p)
	}
}

func staleWarnings(d *database) {
	d.config[unknownsProperty] = "false"
	d.exec("CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE gone (n int, q tsquery); INSERT INTO gone VALUES (1)",
		"CREATE PUBLICATION stale_warnings FOR TABLE t, gone")
	d.config["publication.autocreate.mode"] = "filtered"
	s := d.start(nil)
	d.expect(s, "gone r [1] last")
	d.exec("INSERT INTO t VALUES (1)")
	d.expect(s, "t c [1]")
	d.awaitWarning("PostgreSQL rejects UPDATE and DELETE")
	d.awaitWarning("column public.gone.q is left out")
	d.exec("DROP TABLE gone; CREATE TABLE later (id int)")
	wait.For(d, "only the new table has a warning", func() error {
		if warnings := d.host.Progress().Warnings; len(warnings) != 1 ||
			!strings.Contains(warnings[0], `ADD TABLE "public"."later"`) {
			return fmt.Errorf("the warnings are %q", warnings)
		}
		return nil
	})
	d.stop(s)
	d.exec(dropSlotSQL(d.name))
}
