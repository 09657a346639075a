package postgres

import (
	"fmt"
	"strings"
)

// The stream has the generated columns that a snapshot has, in the same places.
func computedColumns(d *database) {
	if d.pg.Version >= 18 { // the server sends them
		return
	}
	d.exec(`CREATE FUNCTION own(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT 1';
		CREATE DOMAIN positive AS int CHECK (own(VALUE) > 0);
		CREATE TABLE t (
			share numeric(4,1) GENERATED ALWAYS AS (CASE WHEN n = 0 THEN 0 ELSE 10.0 / n END) STORED,
			id int PRIMARY KEY,
			n int,
			label text NOT NULL GENERATED ALWAYS AS (upper("Name") || length(body)) STORED,
			"Name" text COLLATE "C",
			body text,
			called int GENERATED ALWAYS AS (own(n)) STORED,
			secret text,
			folded text GENERATED ALWAYS AS (lower(secret)) STORED,
			checked positive GENERATED ALWAYS AS (id) STORED);
		ALTER TABLE t ALTER body SET STORAGE EXTERNAL;
		INSERT INTO t (id, n, "Name", body) VALUES (1, 3, 'é a', repeat('x', 9000))`)
	d.config["column.truncate.to.1.chars"] = "public.t.body"
	d.config["column.exclude.list"] = "public.t.secret"
	if problem := d.problem(true, "records lack the generated columns"); !strings.Contains(problem,
		"columns public.t.called, public.t.folded, public.t.checked,") {
		d.Errorf("the warning is %s", problem)
	}
	offsets := d.oneByOne(nil, "t r [3.3, 1, 3, é A9000, é a, x] last")
	d.exec(`UPDATE t SET n = 0, "Name" = 'b'`) // the message lacks the body
	offsets = d.oneByOne(offsets, "t u [0.0, 1, 0, B9000, b, x]")
	d.exec(`INSERT INTO t (id, "Name", body) VALUES (2, '', '')`, "ALTER TABLE t REPLICA IDENTITY FULL",
		"UPDATE t SET n = 4 WHERE id = 2")
	d.oneByOne(offsets, "t c [null, 2, null, 0, , ]", "t u [null, 2, null, 0, , ] [2.5, 2, 4, 0, , ]")
}

// Each row of a batch gets its own values, also around a new definition of the table.
func computedInBatches(d *database) {
	const rows = 2*maxBatchRows + 100
	d.exec(`CREATE TABLE t (id int PRIMARY KEY, s text, label text GENERATED ALWAYS AS (s || id % 7) STORED);
		ALTER TABLE t REPLICA IDENTITY FULL; INSERT INTO t VALUES (0, 'a')`)
	offsets := d.oneByOne(nil, "t r [0, a, a0] last")
	d.exec(fmt.Sprintf("INSERT INTO t SELECT i, CASE WHEN i %% 2 = 0 THEN '' END FROM generate_series(1, %d) i", rows),
		"UPDATE t SET s = 'b' WHERE id = 1", "DELETE FROM t WHERE id = 2",
		"ALTER TABLE t ADD n int; INSERT INTO t (id, s, n) VALUES (-7, 'c', 1)")
	s := d.start(offsets)
	for i := 1; i < rows; i += 2 {
		d.expect(s, fmt.Sprintf("t c [%d, null, null]", i), fmt.Sprintf("t c [%d, , %d]", i+1, (i+1)%7))
	}
	d.expect(s, "t u [1, null, null] [1, b, b1]", "t d [2, , 2]")
	s.Next() // the tombstone
	d.expect(s, "t c [-7, c, c0, 1]")
}
