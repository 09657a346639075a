package jdbc

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

func convergenceTests() map[string]func(*db) {
	return map[string]func(*db){
		"replayed": uniqueValueAfterACrash, "swapped": swappedValues, "waiting": indexThatTheSourceLacks,
		"moved": newKeyWithALargeValue, "random": randomReplays, "generated": generatedKey,
		"shards": truncationOfASharedTable, "rivals": sourcesWithTheSameKey, "racing": sourcesThatStartTogether,
		"key_changed": changedPrimaryKey, "key_dump": changedPrimaryKeyOfADump, "key_shard": changedPrimaryKeyOfAShard,
		"target_dropped": droppedTable, "target_problems": problemsOfATarget, "key_uuid": textKeyBecomesUUID,
	}
}

// settles waits until a query has a result, and no row waits.
func (w *writer) settles(query, want string) {
	w.Helper()
	wait.For(w.TB, "the table has converged", func() error {
		got := must(w.rows(query))
		if warnings := w.host.Progress().Warnings; got != want || len(warnings) > 0 {
			return fmt.Errorf("got %s with the warnings %q, want %s", got, warnings, want)
		}
		return nil
	})
}

func (d *db) createUsers() topic {
	d.exec("CREATE TABLE t (id bigint PRIMARY KEY, email varchar(9) UNIQUE, body text NOT NULL)")
	return capturedTopic("t",
		field("id", connect.TypeInt64), field("email", connect.TypeString), required("body", connect.TypeString))
}

const allRows = "SELECT * FROM t ORDER BY id"

func uniqueValueAfterACrash(d *db) {
	t := d.createUsers()
	records := []connect.Record{t.event("c", 1, "a", "x"), t.event("d", 1, nil, ""), t.event("c", 2, "a", "y")}
	w := d.sink(debeziumSink, replica(), props{"schema.evolution": "none"})
	other := w.restart()
	other.put(records...)
	w.put(records...)
	w.settles(allRows, "2|a|y")

	// The partition moves to another task while a row waits. That row must not return when its value is free.
	w.put(records[0])
	other.put(records[1], t.event("u", 2, "b", "y"))
	w.crash().settles(allRows, "2|b|y")
}

// Compaction has removed the steps by which two rows have swapped a value.
func swappedValues(d *db) {
	t := d.createUsers()
	d.exec("ALTER TABLE t ADD note text", "INSERT INTO t VALUES (1, 'a', 'é', 'own'), (2, 'b', 'y', NULL)",
		"INSERT INTO t VALUES (3, 'c', 'z', NULL), (4, 'd', 'z', NULL)")
	w := d.sink(debeziumSink, replica())
	w.put(t.event("u", 1, "b", placeholder), t.event("u", 3, "d", "blocked"))
	w.put(t.event("u", 2, "a", "new"))
	w.crash().wantStatus("1 row waits")
	d.want(allRows, "1|b|é|own 2|a|new|NULL 3|c|z|NULL 4|d|z|NULL")
}

func indexThatTheSourceLacks(d *db) {
	t := d.createUsers()
	d.exec("INSERT INTO t VALUES (9, 'a', 'own')")
	w := d.sink(debeziumSink, replica(), asCopy())
	w.put(t.event("c", 1, "a", "x"), t.event("u", 1, "a", placeholder), t.event("c", 2, "b", "y"))
	w = w.crash()
	w.wantStatus("1 row waits", "drop the index")
	d.want(allRows, "2|b|y 9|a|own")
	d.exec("DELETE FROM t WHERE id = 9")
	w.settles(allRows, "1|a|x 2|b|y")

	w.put(t.event("c", 3, "a", "z"))
	w = w.crash()
	_, remedy, _ := strings.Cut(w.host.Progress().Warnings[0], "run: ")
	d.exec(remedy)
	w.settles(allRows, "1|a|x 2|b|y")

	w = d.sink(debeziumSink, replica(), props{"errors.tolerance": "all", "errors.deadletterqueue.topic.name": "bad"})
	d.wantError(w.try(t.event("c", 3, "a", "z")), "offset 0")
}

func newKeyWithALargeValue(d *db) {
	t := d.createUsers()
	w := d.sink(debeziumSink, replica())
	w.put(t.event("c", 1, "a", "large"), t.event("c", 2, "b", "old"))
	records := slices.Concat([]connect.Record{t.event("d", 2, nil, "")}, t.rekey(7, 1, 2, "a", placeholder),
		[]connect.Record{t.event("c", 1, "c", "next")})
	for _, r := range records {
		w = w.crash()
		w.put(r)
	}
	d.want(allRows, "1|c|next 2|a|large")
	w.put(records...) // the old key now has another row
	d.want(allRows, "1|c|next 2|a|large")
	w.wantLoss("", "")

	w.put(t.rekey(8, 5, 6, "e", placeholder)...)
	w.wantLoss("unchanged", "may be missing")
	w.put(t.event("r", 6, "e", "read"))
	w.wantLoss("", "")
}

// A userTable makes the events of random changes that respect the constraints of createUsers.
type userTable struct {
	topic
	random *rand.Rand
	rows   map[int][2]string // the email and the body
	log    []connect.Record
}

func (u *userTable) step() {
	const keys = 8
	id := u.random.IntN(keys)
	otherID := u.random.IntN(keys)
	row, exists := u.rows[id]
	other, otherExists := u.rows[otherID]
	fresh := [2]string{fmt.Sprint("e", u.random.IntN(keys)), fmt.Sprint("b", len(u.log))}
	isFree := !slices.ContainsFunc(slices.Collect(maps.Values(u.rows)), func(r [2]string) bool {
		return r[0] == fresh[0]
	})
	write := func(op string, id int, row [2]string, body string) {
		u.rows[id] = row
		u.log = append(u.log, u.event(op, id, row[0], body))
	}
	switch choice := u.random.IntN(100); {
	case choice == 0:
		clear(u.rows)
		u.log = append(u.log, u.event("t", nil, nil, nil))
	case !exists && isFree:
		write("c", id, fresh, fresh[1])
	case !exists:
	case choice < 20:
		delete(u.rows, id)
		u.log = append(u.log, u.event("d", id, nil, ""), u.tombstone(id))
	case choice < 35 && isFree:
		write("u", id, fresh, fresh[1])
	case choice < 70 && isFree:
		write("u", id, [2]string{fresh[0], row[1]}, placeholder)
	case otherExists:
		write("u", id, [2]string{other[0], row[1]}, placeholder)
		write("u", otherID, [2]string{row[0], other[1]}, placeholder)
	default:
		delete(u.rows, id)
		u.rows[otherID] = row
		u.log = append(u.log, u.rekey(len(u.log), id, otherID, row[0], placeholder)...)
	}
}

// randomReplays delivers events in batches of any size, and goes back to an earlier event after each crash.
func randomReplays(d *db) {
	const rounds = 12
	u := &userTable{topic: d.createUsers(), random: rand.New(rand.NewPCG(1, 0)), rows: map[int][2]string{}}
	w := d.sink(debeziumSink, replica(), props{"truncate.enabled": "true"})
	next := 0
	for range rounds {
		for range 20 {
			u.step()
		}
		for crashes := 0; next < len(u.log); {
			end := min(len(u.log), next+1+u.random.IntN(12))
			w.put(u.log[next:end]...)
			next = end
			if crashes < 2 && u.random.IntN(3) == 0 {
				crashes++
				w = w.crash()
				next = max(0, next-u.random.IntN(30))
			}
		}
		var want []string
		for _, id := range slices.Sorted(maps.Keys(u.rows)) {
			want = append(want, fmt.Sprintf("%d|%s|%s", id, u.rows[id][0], u.rows[id][1]))
		}
		w.wantLoss("", "")
		w = w.crash() // a new task retries at once
		w.wantStatus()
		d.want(allRows, strings.Join(want, " "))
	}
}

func generatedKey(d *db) {
	d.exec("CREATE TABLE t (n bigint, id bigint GENERATED ALWAYS AS (n * 2) STORED, name text, UNIQUE (id))")
	t := newTopic("t", field("id", connect.TypeInt64), field("n", connect.TypeInt64), field("name", connect.TypeString))
	d.sink(debeziumSink, replica()).
		put(t.event("c", 2, 1, "a"), t.event("c", 4, 2, "b"), t.event("u", 2, 1, "c"), t.event("d", 4, nil, nil))
	d.want(allRows, "1|2|c")
}

func identityColumns(d *db) {
	const identity = "bigint GENERATED ALWAYS AS IDENTITY"
	d.exec("CREATE TABLE t (id " + identity + " PRIMARY KEY, n " + identity + ", name text)")
	t := newTopic("t", field("id", connect.TypeInt64), field("n", connect.TypeInt64), field("name", connect.TypeString))
	w := d.sink(debeziumSink, replica())
	w.put(t.event("c", 5, 7, "a"), t.event("u", 5, 7, "b"), t.event("u", 5, 7, placeholder))
	d.want(allRows, "5|7|b")
	w.put(t.event("u", 5, 8, placeholder))
	w.settles(allRows, "5|8|b")
}

func otherConstraints(d *db) {
	t := people("t")
	for _, constraint := range []string{
		"ALTER TABLE t ADD EXCLUDE USING gist (name WITH &&)",
		"ALTER TABLE t ADD UNIQUE (name) DEFERRABLE INITIALLY DEFERRED",
		"CREATE UNIQUE INDEX ON t (lower(name)) WHERE id > 0",
	} {
		d.exec("CREATE TABLE t (id bigint PRIMARY KEY, name int4range)", constraint)
		w := d.sink(debeziumSink, replica())
		w.put(t.event("c", 1, "[1,2)"), t.event("c", 2, "[3,4)"), t.event("u", 1, "[3,4)"))
		w.put(t.event("u", 2, "[1,2)"))
		w.settles(allRows, "1|[3,4) 2|[1,2)")
		d.exec("DROP TABLE t")
	}
}

func withoutTheStateTable(d *db) {
	t := d.createUsers()
	d.exec("CREATE USER limited PASSWORD '"+testbed.Password+"'", "GRANT ALL ON t TO limited",
		"REVOKE CREATE ON SCHEMA public FROM PUBLIC")
	d.url = strings.Replace(d.url, "user="+testbed.PostgresUser, "user=limited", 1)
	w := d.sink(debeziumSink, replica())
	w.put(t.event("c", 2, "a", "y"))
	records := []connect.Record{t.event("c", 1, "a", "x"), t.event("d", 1, nil, "")}
	_, remedy, _ := strings.Cut(fmt.Sprint(w.try(records...)), "creates: ")
	d.exec(remedy)
	w.put(records[1])
	w.wantStatus("may not write")
	d.exec("GRANT ALL ON ottla_sink_state TO limited")
	w.put(records...)
	w.settles(allRows, "2|a|y")
}

// fromShard returns an event of the table "docs" of a server.
func fromShard(server, op string, id any) connect.Record {
	t := capturedTopic(server, people("").value.Fields...)
	return withSource(withSource(t.event(op, id, server), "name", server), "table", "docs")
}

func (d *db) shardSink(extra ...props) *writer {
	into := props{"collection.name.format": "t", "truncate.enabled": "true"}
	return d.sink(debeziumSink, append(extra, replica(), into)...)
}

func (w *writer) wantShared(part string) {
	w.Helper()
	if got := fmt.Sprint(w.Losses); !strings.Contains(got, part) {
		w.Errorf("got the losses %s, want %q", got, part)
	}
	clear(w.Losses)
}

func truncationOfASharedTable(d *db) {
	w := d.shardSink()
	other := d.shardSink()
	w.put(fromShard("shop", "r", 1), fromShard("shop", "r", 2), fromShard("shop", "d", 2))
	for range 2 {
		w.put(fromShard("branch", "r", 3), fromShard("shop", "r", 1))
		other.put(fromShard("depot", "c", 2))
	}
	w.wantLoss("", "")
	w = w.crash()
	w.put(fromShard("branch", "c", 4), fromShard("branch", "t", nil), fromShard("branch", "c", 5))
	d.want(allRows, "1|shop 2|depot 5|branch")
	w.put(fromShard("shop", "t", nil))
	d.want(allRows, "2|depot 5|branch")
	w.wantLoss("", "")
	other.wantLoss("", "")

	other.logStart = 1
	d.wantError(other.try(fromShard("depot", "t", nil)), "several source tables")
	d.want(allRows, "2|depot 5|branch")

	d.exec("DROP TABLE t") // the next source has the table to itself
	other.put(fromShard("fresh", "r", 1), fromShard("fresh", "t", nil))
	d.want(allRows, "")
}

func sourcesWithTheSameKey(d *db) {
	shop := d.shardSink()
	branch := d.shardSink()
	shop.put(fromShard("shop", "r", 1))
	branch.put(fromShard("branch", "r", 1), fromShard("branch", "r", 2))
	branch.wantShared("docs of branch have overwritten rows of docs of shop")
	shop.put(fromShard("shop", "c", 2))
	shop.wantShared("docs of shop have overwritten")
	shop.put(fromShard("shop", "d", 1), people("shop").tombstone(1))
	shop.wantShared("was skipped")
	shop.put(fromShard("shop", "c", 3), fromShard("depot", "c", 3))
	shop.wantShared("docs of depot have overwritten")
	d.want(allRows, "1|branch 2|shop 3|depot")

	merging := d.shardSink(props{"ottla.merge.equal.keys": "true"})
	merging.put(fromShard("branch", "c", 3))
	merging.wantLoss("", "")

	unwrapped := func(name string) connect.Record {
		t := people(name)
		t.key.Name = name + ".Key"
		return t.row(1, name)
	}
	flat := d.sink(confluentSink, upserts(), props{"table.name.format": "flat"})
	flat.put(unwrapped("a"))
	flat.put(unwrapped("b"))
	flat.wantShared("rows of b have overwritten rows of a")
}

func sourcesThatStartTogether(d *db) {
	writers := []*writer{d.shardSink(), d.shardSink()}
	var wg sync.WaitGroup
	for i, w := range writers {
		wg.Go(func() {
			if err := w.try(fromShard(fmt.Sprint("shard", i), "r", 1)); err != nil {
				d.Error(err)
			}
		})
	}
	wg.Wait()
	if len(writers[0].Losses)+len(writers[1].Losses) != 1 {
		d.Errorf("got the losses %v and %v, want one", writers[0].Losses, writers[1].Losses)
	}
}
