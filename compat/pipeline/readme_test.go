// Package pipeline_test runs whole pipelines as users do: the ottla program in processes of its own,
// between real databases or under SQL queries.
package pipeline_test

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/test/process"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

// A reader follows the README in one directory. Only the ports differ from the page.
type reader struct {
	*testing.T
	dir  string
	env  []string
	at   testbed.Addresses
	node *process.Process
}

func newReader(t *testing.T, exe string, env ...string) *reader {
	r := &reader{T: t, dir: t.TempDir(), at: testbed.FreeAddresses(t)}
	r.env = slices.Concat(env, r.at.Env(), []string{
		"PATH=" + filepath.Dir(exe) + ":" + os.Getenv("PATH"), "HOME=" + r.dir,
	})
	return r
}

func (r *reader) shell(script string) *exec.Cmd {
	cmd := exec.Command("sh", "-ec", strings.ReplaceAll(script, "127.0.0.1:5433", r.at.Postgres))
	cmd.Dir = r.dir
	cmd.Env = r.env
	return cmd
}

// serveLine matches a block's last line if it starts a node without flags.
var serveLine = regexp.MustCompile(`(?m)^(go run \./cmd/)?ottla serve\n\z`)

// run runs a block. One that starts a node first stops the previous one, as the text before it says.
func (r *reader) run(block string) string {
	r.Helper()
	if !serveLine.MatchString(block) {
		return testbed.Run(r.T, r.shell(block))
	}
	r.stop()
	serve := "exec ottla serve " + strings.Join(r.at.Flags(r.T), " ")
	r.node = testbed.Start(r.T, r.shell(serveLine.ReplaceAllLiteralString(block, serve)))
	awaitReady(r.T, r.node)
	return ""
}

func (r *reader) stop() {
	if r.node != nil {
		r.node.End(os.Interrupt)
		r.node = nil
	}
}

// await repeats a script until it prints a text.
func (r *reader) await(script, want string) {
	r.Helper()
	wait.For(r.T, script, r.node.WhileRunning(func() error {
		got, err := r.shell(script).CombinedOutput()
		if err != nil || !strings.Contains(string(got), want) {
			return fmt.Errorf("got %q (%v), want %q", got, err, want)
		}
		return nil
	}))
}

// slotHasAll gives yes once PostgreSQL may discard all changes, so that a restored connector cannot read them again.
const slotHasAll = "SELECT 'yes' FROM pg_replication_slots WHERE confirmed_flush_lsn >= pg_current_wal_lsn()"

// All blocks of the README run in order, except those that install and test Ottla. A check follows each section.
func TestSmokeReadme(t *testing.T) {
	testbed.Require(t)
	testbed.Program(t, "psql")
	pg := testbed.StartPostgres(t)
	pg.Exec("postgres", "CREATE DATABASE shop")
	pg.Exec(
		"shop",
		"CREATE TABLE orders (id int PRIMARY KEY, item text, price numeric(6,2), paid timestamptz DEFAULT now(), customer int)",
		"INSERT INTO orders VALUES (1, 'tea', 12.5, NULL, 7), (2, 'Käse', 0.1, NULL, 7)",
		"CREATE TABLE customers (id int PRIMARY KEY, name text)",
		"INSERT INTO customers VALUES (7, 'Ann')",
		"CREATE TABLE keyless AS SELECT 1 AS n",
	)
	login := []string{"PGPORT=" + pg.Port, "PGUSER=" + testbed.PostgresUser, "PGPASSWORD=" + testbed.Password}
	r := newReader(t, testbed.Ottla(t), login...)
	file := filepath.Join(r.dir, "ottla-files", "orders.jsonl")
	psql := readmeBlocks(t, "Process")[2]
	awaitSpent := func(row string) { r.await(psql, row+"\n(1 row)") }
	expect := func(printed, want string) {
		if !strings.Contains(printed, want) {
			t.Errorf("the commands printed %q, want %q", printed, want)
		}
	}
	checks := map[string]func(printed string){
		"Write and read": func(printed string) { expect(printed, "Hello, Kafka\n") },
		"Store":          func(printed string) { expect(printed, "Hello, Kafka\n") },
		"Import and export": func(string) {
			awaitEvents(t, file, "r 1 tea", "r 2 Käse")
			text, _ := os.ReadFile(file)
			expect(string(text), `"paid":null`)
			expect(r.run("ottla sql 'SELECT price FROM orders WHERE id = 1'"), "12.50\n")
			testbed.Consume(t, r.at.Broker, "shop.public.customers", 1)
		},
		"Process": func(string) {
			awaitSpent(" Ann  | 12.60")
			pg.Exec("shop", "UPDATE keyless SET n = 2") // fails if the table is published
			pg.Exec(
				"shop",
				"INSERT INTO orders VALUES (3, 'rice', 0.2, NULL, 7)",
				"UPDATE customers SET name = 'Anna'",
				"UPDATE orders SET item = 'coffee' WHERE id = 1",
				"DELETE FROM orders WHERE id = 2",
			)
			awaitEvents(t, file, "r 1 tea", "r 2 Käse", "c 3 rice", "u 1 coffee", "d 2 ", "tombstone")
			awaitSpent(" Anna | 12.70")
		},
		"Analyze": func(printed string) { expect(printed, "is up to date: 2 rows") },
		"Back up and restore": func(string) {
			awaitSpent(" Anne | 12.70")

			// Everything goes on, although no command has used SQL or the catalog since the restore.
			pg.Exec("shop", "INSERT INTO orders VALUES (4, 'salt', 1, NULL, 7)")
			awaitSpent(" Anne | 13.70")
			r.await("cat "+file, `"item":"salt"`)
			expect(r.run(readmeBlocks(t, "Analyze")[0]), "is up to date: 3 rows")
			if status := r.run("ottla connect status"); strings.Count(status, "RUNNING") < 3 {
				t.Errorf("ottla connect status printed:\n%s", status)
			}
			r.run("ottla cluster backup")
			r.await("ottla cluster health", "")
		},
	}

	var starts []string
	for _, heading := range readmeHeadings(t) {
		if heading == "Install" || heading == "Test" {
			continue
		}
		var printed string
		for _, block := range readmeBlocks(t, heading) {
			if strings.Contains(block, "ottla serve") && !serveLine.MatchString(block) {
				t.Fatalf("the README starts a node with flags:\n%s", block)
			}
			if serveLine.MatchString(block) {
				starts = append(starts, heading)
			}
			if strings.Contains(block, "storage restore") { // the backup lacks this change
				pg.Exec("shop", "UPDATE customers SET name = 'Anne'")
				awaitSpent(" Anne | 12.70")
				r.await(`psql -h localhost shop -Atc "`+slotHasAll+`"`, "yes")
				r.stop()
			}
			printed += r.run(block)
		}
		if check := checks[heading]; check != nil {
			check(printed)
			delete(checks, heading)
		}
	}
	if want := []string{"Run", "Back up and restore"}; !slices.Equal(starts, want) || len(checks) > 0 {
		t.Errorf("a node starts in the sections %q, want %q; %d checks have no section", starts, want, len(checks))
	}
}

func TestReadmeQuery(t *testing.T) {
	testbed.Require(t)
	exe := testbed.Ottla(t)
	broker := testbed.StartBroker(t, exe)
	minute := time.Now().UTC().Truncate(time.Minute).Add(-time.Hour)
	for _, second := range []time.Duration{0, 59, 60} {
		testbed.Produce(t, broker.Addr, &kgo.Record{
			Topic:     "hello",
			Value:     []byte("Hello, Kafka"),
			Timestamp: minute.Add(second * time.Second),
		})
	}
	query := exec.Command("sh", "-ec", readmeBlocks(t, "Process")[0])
	query.Env = []string{"PATH=" + filepath.Dir(exe), "HOME=" + t.TempDir(), "OTTLA_BOOTSTRAP_SERVER=" + broker.Addr}
	query.Stderr = t.Output() // has a warning, because the values are not JSON
	rows, err := query.Output()
	if err != nil {
		t.Fatal(err)
	}
	got := slices.Sorted(strings.Lines(string(rows)))
	const layout = "2006-01-02T15:04:05.000Z"
	want := []string{minute.Format(layout) + "\t2\n", minute.Add(time.Minute).Format(layout) + "\t1\n"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func readme(t *testing.T) string {
	t.Helper()
	page, err := os.ReadFile("../../README.md")
	if err != nil {
		t.Fatal(err)
	}
	return string(page)
}

func readmeHeadings(t *testing.T) (headings []string) {
	t.Helper()
	for _, m := range regexp.MustCompile(`(?m)^## (.*)$`).FindAllStringSubmatch(readme(t), -1) {
		headings = append(headings, m[1])
	}
	return headings
}

// readmeBlocks returns the code blocks of a section of the README.
func readmeBlocks(t *testing.T, heading string) (blocks []string) {
	t.Helper()
	_, section, _ := strings.Cut(readme(t), "\n## "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n## ")
	for _, m := range regexp.MustCompile("(?s)```[a-z]*\n(.*?)```").FindAllStringSubmatch(section, -1) {
		blocks = append(blocks, m[1])
	}
	return blocks
}

// awaitEvents waits until the file holds exactly these change events.
func awaitEvents(t *testing.T, file string, want ...string) {
	t.Helper()
	type row struct {
		ID   int
		Item string
	}
	wait.Within(t, testbed.Timeout, "the events in "+file, func() error {
		text, err := os.ReadFile(file)
		if err != nil {
			return err
		}
		var got []string
		for line := range strings.Lines(string(text)) {
			var record struct {
				Payload *struct {
					Op            string
					Before, After *row
				}
			}
			err := json.Unmarshal([]byte(line), &record)
			switch event := record.Payload; {
			case err != nil:
				return err
			case event == nil:
				got = append(got, "tombstone")
			case event.After != nil:
				got = append(got, fmt.Sprint(event.Op, " ", event.After.ID, " ", event.After.Item))
			case event.Before != nil:
				got = append(got, fmt.Sprint(event.Op, " ", event.Before.ID, " ", event.Before.Item))
			}
		}
		if strings.Join(got, "\n") != strings.Join(want, "\n") {
			return fmt.Errorf("got %q, want %q", got, want)
		}
		return nil
	})
}
