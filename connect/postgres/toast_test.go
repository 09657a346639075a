package postgres

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/internal/data/change"
)

func TestLargeValues(t *testing.T) {
	runInDatabases(t, map[string]func(*database){
		"toast_exact":   exactLargeValues,
		"toast_behind":  largeValuesFarBehind,
		"toast_denied":  unreadableLargeValues,
		"toast_altered": alteredLargeValues,
		"toast_random":  randomLargeValues,
	})
}

// startDocs creates a table with two large columns and one row, and returns the offsets after its snapshot. A large
// value repeats one letter, and the key needs escapes in a query.
func (d *database) startDocs() connecttest.Offsets {
	d.config["ottla.repair.mode"] = "auto"
	d.exec(`CREATE TABLE docs (id int, n int, a text, b text, tenant text DEFAULT 'it''s\', PRIMARY KEY (tenant, id));
		ALTER TABLE docs ALTER a SET STORAGE EXTERNAL, ALTER b SET STORAGE EXTERNAL; CREATE TABLE other (id int PRIMARY KEY, pad text);
		CREATE FUNCTION big(text) RETURNS text LANGUAGE sql AS 'SELECT repeat($1, 3000)';
		INSERT INTO docs VALUES (1, 0, big('a'), big('b'))`)
	s := d.start(nil)
	d.expectDocs(s, "r 1 0 a b")
	return d.stop(s)
}

// nextDoc describes the next event of docs, with the first letter of each large value. A placeholder starts with _.
func nextDoc(s *connecttest.Source) string {
	for {
		r := s.Next()
		v, _ := r.Value.(*connect.Struct)
		if v == nil || !strings.HasSuffix(r.Topic, ".docs") {
			continue
		}
		row, _ := v.Get("after").(*connect.Struct)
		if row == nil {
			return fmt.Sprint(v.Get("op"))
		}
		text := fmt.Sprintf("%s %d %d %.1s %.1s", v.Get("op"), row.Values[0], row.Values[1], row.Values[2],
			row.Values[3])
		if slices.ContainsFunc(r.Headers, func(h connect.Header) bool { return h.Name == change.ReadingHeader }) {
			text += " followed"
		}
		return text + when(r.NeedsHistory, " history")
	}
}

func (d *database) expectDocs(s *connecttest.Source, want ...string) {
	d.Helper()
	for _, w := range want {
		if got := nextDoc(s); got != w {
			d.Fatalf("got the record %q, want %q", got, w)
		}
	}
}

func exactLargeValues(d *database) {
	offsets := d.startDocs()
	// All statements of a step have run before the task starts, so the table has only their last result.
	for _, step := range []struct{ statements, want []string }{
		{[]string{"UPDATE docs SET n = 1", "UPDATE docs SET n = 2"}, []string{"u 1 1 a b", "u 1 2 a b"}},
		{[]string{"BEGIN; SAVEPOINT s; UPDATE docs SET n = 3; COMMIT"}, []string{"u 1 3 a b"}},
		{
			[]string{"UPDATE docs SET n = 4", "UPDATE docs SET a = big('c')"},
			[]string{"u 1 4 _ _ followed", "u 1 4 c b"},
		},
		{[]string{"UPDATE docs SET n = 5; UPDATE docs SET b = big('d')"}, []string{"u 1 5 _ _ followed", "u 1 5 c d"}},
		{[]string{"UPDATE docs SET id = 2", "UPDATE docs SET n = 6"}, []string{"d", "c 2 5 c d", "u 2 6 c d"}},
		{
			[]string{"UPDATE docs SET n = 7; DELETE FROM docs; INSERT INTO docs VALUES (2, 7, big('e'), big('f'))"},
			[]string{"u 2 7 _ _ followed", "d", "c 2 7 e f"},
		},
		{
			[]string{"UPDATE docs SET n = 8; TRUNCATE docs; INSERT INTO docs VALUES (2, 8, big('g'), big('h'))"},
			[]string{"u 2 8 _ _ followed", "t", "c 2 8 g h"},
		},
	} {
		d.exec(step.statements...)
		s := d.start(offsets)
		d.expectDocs(s, step.want...)
		offsets = d.stop(s)
	}
	d.config[cdc.LargeValuesProperty] = "placeholder"
	d.exec("UPDATE docs SET n = 9")
	d.expectDocs(d.start(offsets), "u 2 9 _ _")
}

// The stream cannot read ahead as far as its query, so the xmin of a subtransaction proves nothing.
func largeValuesFarBehind(d *database) {
	offsets := d.startDocs()
	fill := fmt.Sprintf("INSERT INTO other SELECT generate_series(1, 24), repeat('x', %d); TRUNCATE other",
		maxAheadBytes/16)
	d.exec("UPDATE docs SET n = 1; " + fill)
	s := d.start(offsets)
	d.expectDocs(s, "u 1 1 a b")
	offsets = d.stop(s)

	d.exec("BEGIN; SAVEPOINT s; UPDATE docs SET n = 2; COMMIT", fill)
	s = d.start(offsets)
	d.expectDocs(s, "u 1 2 _ _ followed", "r 1 2 a b")
	offsets = d.stop(s)

	// The xmin is that of the first update, but the value is that of the second.
	d.exec("UPDATE docs SET n = 3; " + fill + "; UPDATE docs SET a = big('c')")
	s = d.start(offsets)
	d.expectDocs(s, "u 1 3 _ _ followed", "u 1 3 c b")
	offsets = d.stop(s)

	// The task forgets the key when it stops, and repairs the table.
	d.exec("BEGIN; SAVEPOINT s; UPDATE docs SET n = 4; COMMIT", fill)
	s = d.start(offsets)
	d.expectDocs(s, "u 1 4 _ _ followed")
	d.expectDocs(d.start(d.stop(s)), "r 1 4 c b")
}

func unreadableLargeValues(d *database) {
	offsets := d.startDocs()
	d.exec("CREATE ROLE blind LOGIN REPLICATION PASSWORD 'blind'; UPDATE docs SET n = 1")
	d.config["database.user"] = "blind"
	d.config["database.password"] = "blind"
	d.expectDocs(d.start(offsets), "u 1 1 _ _ history")
	d.awaitWarning("lack their unchanged large values")
}

// The columns have swapped their names since the update.
func alteredLargeValues(d *database) {
	offsets := d.startDocs()
	d.exec(
		"UPDATE docs SET n = 1",
		"ALTER TABLE docs RENAME a TO c; ALTER TABLE docs RENAME b TO a; ALTER TABLE docs RENAME c TO b",
	)
	d.expectDocs(d.start(offsets), "u 1 1 _ _ followed", "r 1 1 a b")
}

// The task runs beside the writer. No record has another value than its change had, and each key ends with a whole row.
func randomLargeValues(d *database) {
	const rows = 4
	const changes = 300
	s := d.start(d.startDocs())
	random := rand.New(rand.NewPCG(1, 2))
	letters := slices.Repeat([]byte("a"), rows+1)
	var statements, want []string
	d.exec(fmt.Sprintf("INSERT INTO docs SELECT i, 0, big('a'), big('b') FROM generate_series(2, %d) i", rows))
	for range rows - 1 {
		nextDoc(s)
	}
	for n := 1; n <= changes; n++ {
		id := 1 + random.IntN(rows)
		set := ""
		if random.IntN(5) == 0 {
			letters[id] = byte('a' + random.IntN(26))
			set = fmt.Sprintf(", a = big('%c')", letters[id])
		}
		update := fmt.Sprintf("%sUPDATE docs SET n = %d%s WHERE id = %d;",
			when(random.IntN(3) == 0, "SAVEPOINT s; "), n, set, id)
		statements = append(statements, "BEGIN; "+update+when(random.IntN(2) == 0 || n == changes, " COMMIT"))
		want = append(want, fmt.Sprintf("u %d %d %c b", id, n, letters[id]))
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		d.exec(statements...)
	}()
	defer func() { <-done }()
	incomplete := map[string]bool{}
	for len(want) > 0 || len(incomplete) > 0 {
		got := strings.Fields(nextDoc(s))
		delete(incomplete, got[1])
		if got[0] == "r" {
			continue
		}
		for i, field := range strings.Fields(want[0]) {
			if got[i] == "_" {
				incomplete[got[1]] = true
			} else if got[i] != field {
				d.Fatalf("got %v, want %s", got, want[0])
			}
		}
		want = want[1:]
	}
}
