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

	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

// The README's commands run as written. Only the node's ports are replaced.
func TestReadmeFromTablesToFileAndView(t *testing.T) {
	testbed.Require(t)
	testbed.Program(t, "psql")
	exe := testbed.Ottla(t)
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

	blocks := readmeBlocks(t, "Import and export")
	commands := regexp.MustCompile(`\bottla (serve|connect) `).FindAllString(strings.Join(blocks, ""), -1)
	if len(blocks) != 2 || len(commands) != 3 {
		t.Fatalf("the README has %d commands in %d blocks, want 3 in 2", len(commands), len(blocks))
	}
	dir := t.TempDir()
	rest := testbed.FreeAddr(t)
	broker := testbed.FreeAddr(t)
	ownPort := strings.NewReplacer("127.0.0.1:5433", testbed.FreeAddr(t))
	shell := func(script string) *exec.Cmd {
		cmd := exec.Command("sh", "-ec", ownPort.Replace(script))
		cmd.Dir = dir
		cmd.Env = []string{
			"PATH=" + filepath.Dir(exe) + ":" + os.Getenv("PATH"), "HOME=" + dir, "OTTLA_CONNECT_URL=http://" + rest,
			"PGPORT=" + pg.Port, "PGUSER=" + testbed.PostgresUser, "PGPASSWORD=" + testbed.Password,
			"OTTLA_BOOTSTRAP_SERVER=" + broker,
		}
		return cmd
	}
	flags := append(testbed.NodeFlags(t, broker), "--set", "ottla.connect.listener="+rest)
	node := testbed.Start(t, shell(strings.Replace(
		blocks[0], "ottla serve", "exec ottla serve "+strings.Join(flags, " "), 1,
	)))
	node.Await(t, "the node is ready", func() error {
		if !strings.Contains(node.Output(), "ready after") {
			return fmt.Errorf("it printed %q", node.Output())
		}
		return nil
	})
	testbed.Run(t, shell(blocks[1]))

	file := filepath.Join(dir, "out", "orders.jsonl")
	awaitEvents(t, file, "r 1 tea", "r 2 Käse")
	if text, err := os.ReadFile(file); err != nil || !strings.Contains(string(text), `"price":"12.50","paid":null`) {
		t.Errorf("the file lacks a readable decimal and a null: %s (%v)", text, err)
	}
	process := readmeBlocks(t, "Process")
	awaitSpent := func(want string) {
		wait.Within(t, testbed.Timeout, "the view", func() error {
			got, err := shell(process[2]).Output() // psql
			if err == nil && !strings.Contains(string(got), want+"\n(1 row)") {
				err = fmt.Errorf("got %q, want %q", got, want)
			}
			return err
		})
	}
	testbed.Consume(t, broker, "shop.public.customers", 1)
	testbed.Run(t, shell(process[1]))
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
	if status := testbed.Run(t, shell("ottla connect status")); strings.Count(status, "RUNNING") < 2 {
		t.Errorf("ottla connect status printed:\n%s", status)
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

// readmeBlocks returns the shell blocks of a section of the README.
func readmeBlocks(t *testing.T, heading string) (blocks []string) {
	t.Helper()
	page, err := os.ReadFile("../../README.md")
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(page), "\n## "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n## ")
	for _, m := range regexp.MustCompile("(?s)```sh\n(.*?)```").FindAllStringSubmatch(section, -1) {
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
			var event *struct {
				Op            string
				Before, After *row
			}
			switch err := json.Unmarshal([]byte(line), &event); {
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
