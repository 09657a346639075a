package postgres

import (
	"maps"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/test/testbed"
)

// A table under a publication's EXCEPT is treated like a table that a list of tables lacks.
func TestExcept(t *testing.T) {
	pg := testbed.StartNewestPostgres(t)
	pg.RequireVersion(t, 19)
	runOn(t, pg, map[string]func(*database){
		"validation": exceptInValidation,
		"later":      laterExcept,
		"skipped":    skippedByExcept,
	})
}

const lacksTables = "lacks captured tables, so their changes are not sent"

func exceptInValidation(d *database) {
	d.exec(partitionedTable, "CREATE TABLE parent (id int PRIMARY KEY); CREATE TABLE keyless (n int)",
		"CREATE TABLE child (PRIMARY KEY (id)) INHERITS (parent)", "CREATE PUBLICATION validation FOR ALL TABLES")
	for _, c := range []struct{ except, captured, named string }{
		{"t", "public.child", ""},
		{"t", "public.t_a,public.t_b1", "public.t"},
		{"child", "public.parent,public.child", "public.child"},
		{"parent", "public.child", "public.child"},
		{"ONLY parent", "public.child", ""},
	} {
		// PostgreSQL accepts the updates of keyless, so validation must not warn about them.
		d.exec("ALTER PUBLICATION validation SET ALL TABLES EXCEPT (TABLE keyless, " + c.except + ")")
		d.config["table.include.list"] = c.captured
		if c.named == "" {
			if problems := d.problems(); problems != nil {
				d.Errorf("%+v: got the problems %+v", c, problems)
			}
			continue
		}
		message := d.problem(true, lacksTables)
		if strings.Count(message, "remove "+c.named+" from") != 1 || strings.Contains(message, "ADD TABLE") {
			d.Errorf("%+v: got the warning %s", c, message)
		}
	}
}

// A running task notices an EXCEPT, and reads the table again once it is published.
func laterExcept(d *database) {
	d.exec("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)", "CREATE PUBLICATION later FOR ALL TABLES")
	s := d.start(nil)
	d.expect(s, "t r [1] last")
	d.exec("ALTER PUBLICATION later SET ALL TABLES EXCEPT (TABLE t)", "UPDATE t SET id = 2")
	d.awaitWarning(lacksTables)
	d.awaitTopic(s, "t", func(topic topicState) bool { return topic.Member == 0 })
	d.exec("ALTER PUBLICATION later SET ALL TABLES")
	d.expect(s, "t t", "t r [2] last")
}

func skippedByExcept(d *database) {
	d.exec(partitionedTable, "CREATE TABLE good (id int PRIMARY KEY)",
		"CREATE PUBLICATION skipped FOR ALL TABLES EXCEPT (TABLE t) WITH (publish_via_partition_root)")
	maps.Copy(d.config, wholeDatabase(testbed.PostgresUser))
	tables := d.described()
	if !strings.HasPrefix(tables["t"].Skipped, "the publication lacks it; remove public.t from") ||
		tables["good"].Skipped != "" {
		d.Errorf("the tables are described as %+v", tables)
	}
}
