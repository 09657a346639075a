package postgres

import (
	"testing"

	"ottla.dev/ottla/connect"
)

func TestHiddenColumns(t *testing.T) {
	runInDatabases(t, map[string]func(*database){
		"hidden_rejected": rejectedHiding,
		"hidden_renamed":  renamedHiddenColumn,
	})
}

func rejectedHiding(d *database) {
	d.exec("CREATE TABLE people (email text PRIMARY KEY, pin int, note text)")
	for _, c := range []struct{ property, column, want string }{
		{"column.mask.with.5.chars", "email", "keys have its clear values"},
		{"column.mask.hash.SHA-256.with.salt.x", "email", "keys have its clear values"},
		{"column.truncate.to.2.chars", "email", "keys have its clear values"},
		{"column.exclude.list", "email", "keys have its clear values"},
		{"column.mask.with.5.chars", "pin", "only to character columns"},
		{
			"column.mask.with.5.chars",
			"note,public.people.nose",
			"expression 2 of column.mask.with.5.chars matches no column",
		},
		{"column.exclude.list", "nose", "matches no column"},
		{"column.include.list", "note", "column public.people.email, because the records' keys"},
		{"column.include.list", "email", ""},
		{"column.exclude.list", "pin", ""},
		{"column.mask.with.5.chars", "note", ""},
	} {
		d.config[c.property] = "public.people." + c.column
		if c.want != "" {
			d.problem(false, c.want)
			d.config["ottla.check.hidden.columns"] = "false"
		}
		if err := connect.Errors(d.problems()); err != nil {
			d.Errorf("%s for %s: %v", c.property, c.column, err)
		}
		delete(d.config, "ottla.check.hidden.columns")
		delete(d.config, c.property)
	}
}

// Only the table whose hidden values would be written stops.
func renamedHiddenColumn(d *database) {
	d.config["column.mask.with.1.chars"] = "public.(dropped|renamed|later).secret,public.moved.secret"
	d.exec(`CREATE TABLE dropped (id int PRIMARY KEY, secret text); INSERT INTO dropped VALUES (1, 'a');
		CREATE TABLE moved (id int PRIMARY KEY, secret text); INSERT INTO moved VALUES (1, 'a');
		CREATE TABLE renamed (id int PRIMARY KEY, secret text); INSERT INTO renamed VALUES (1, 'a')`)
	s := d.start(nil)
	for range 3 {
		s.Next()
	}
	offsets := d.stop(s)
	d.exec("ALTER TABLE renamed RENAME secret TO token; INSERT INTO renamed VALUES (2, 'b')",
		"ALTER TABLE moved RENAME TO elsewhere; INSERT INTO elsewhere VALUES (2, 'b')",
		"CREATE TABLE later (secret text PRIMARY KEY); INSERT INTO later VALUES ('b')",
		"ALTER TABLE dropped DROP secret; INSERT INTO dropped VALUES (2)")
	d.expect(d.start(offsets), "dropped c [2]")
	d.awaitWarning("the hidden column public.renamed.secret is gone")
	d.awaitWarning("does not hide column public.later.secret")
	d.awaitWarning("table public.moved was renamed")
}
