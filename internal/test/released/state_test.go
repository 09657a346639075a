package released_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla"
	"ottla.dev/ottla/internal/cli"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/test/wait"
)

// state1Archive is the archive of test data in version 1 of the formats of stream processing and of
// persistent SQL queries. The application of runShop and a SQL runner were killed after they had
// processed some of their input, and the rest is waiting. The processed orders and payments are
// deleted, so the right results cannot come from starting again. Under killed/ the archive has:
//
//	server.properties, data/   the node, with the inputs, results, changelogs, catalog and offsets
//	streams/, sql/             the state directories
//	local.json                 the changelog offsets up to which the state directories are complete
const state1Archive = "testdata/state1.tar.gz"

// A resultTopic is an output of the application or a view, with its content once all input is processed.
type resultTopic struct {
	name string
	// query defines the view. It is empty for an output of the application.
	query string
	// isTable is set if only the last value of each key counts.
	isTable bool
	want    []string
}

// shopResults follows from shopInput. Order 8 is late for all windows.
func shopResults() []resultTopic {
	return []resultTopic{
		{name: "app-totals", isTable: true, want: []string{"ann 95", "bob 81", "cy 40", "dee 2"}},
		{name: "app-residents", isTable: true, want: []string{"Lima 1", "Oslo 3", "Rome 0"}},
		{
			name: "app-minutes",
			want: []string{"ann 00:00 10", "ann 01:00 85", "bob 00:00 20", "bob 01:00 60", "cy 01:00 40"},
		},
		{name: "app-visits", want: []string{"ann 00:05 1", "ann 01:05 3", "bob 00:10 1", "bob 01:30 1", "cy 01:10 1"}},
		{name: "app-paid", want: []string{
			"order 1 payment 1", "order 2 unpaid", "order 3 payment 3", "order 4 payment 4", "order 5 payment 3",
			"order 5 payment 5", "order 6 unpaid", "order 7 payment 5", "order 8 unpaid", "order 9 payment 9",
		}},
		{name: "app-shipped", want: []string{
			"order 1 to Oslo", "order 2 to Rome", "order 3 to Oslo", "order 4 to Oslo", "order 5 to Oslo",
			"order 6 to Oslo", "order 7 to Oslo", "order 8 to Rome", "order 9 to Lima",
		}},
		{
			name: "app-reminders",
			want: []string{"ann began with order 1", "bob began with order 2", "cy began with order 4"},
		},
	}
}

// viewResults follows from shopInput. Order 8 is late for all windows.
func viewResults() []resultTopic {
	return []resultTopic{
		{
			name:    "spent",
			query:   "SELECT customer, sum(total), count(DISTINCT total) AS n, max(total) FROM orders GROUP BY customer",
			isTable: true,
			want: []string{
				`{"customer":"ann"} {"customer":"ann","sum":95,"n":4,"max":50}`,
				`{"customer":"bob"} {"customer":"bob","sum":81,"n":3,"max":60}`,
				`{"customer":"cy"} {"customer":"cy","sum":40,"n":1,"max":40}`,
				`{"customer":"dee"} {"customer":"dee","sum":2,"n":1,"max":2}`,
			},
		},
		{
			name:  "buyers",
			query: "SELECT DISTINCT customer FROM orders",
			want:  []string{`{"customer":"ann"}`, `{"customer":"bob"}`, `{"customer":"cy"}`, `{"customer":"dee"}`},
		},
		{
			name: "minutes",
			query: `SELECT to_char(window_end, 'MI:SS') AS t, sum(total)
				FROM TUMBLE(orders, _timestamp, INTERVAL '1 minute') GROUP BY window_end`,
			want: []string{`{"t":"01:00","sum":30}`, `{"t":"02:00","sum":185}`},
		},
		{
			name: "hops",
			query: `SELECT to_char(window_end, 'MI:SS') AS t, count(*) AS n
				FROM HOP(orders, _timestamp, INTERVAL '1 minute', INTERVAL '2 minutes') WHERE id <> 8 GROUP BY window_end`,
			want: []string{`{"t":"01:00","n":2}`, `{"t":"02:00","n":7}`, `{"t":"03:00","n":5}`},
		},
		{
			name: "visits",
			query: `SELECT customer, to_char(window_start, 'MI:SS') AS t, count(*) AS n
				FROM SESSION(orders, _timestamp, INTERVAL '30 seconds', customer) GROUP BY customer, window_start`,
			want: []string{
				`{"customer":"ann","t":"00:05","n":1}`, `{"customer":"ann","t":"01:05","n":3}`,
				`{"customer":"bob","t":"00:10","n":1}`, `{"customer":"bob","t":"01:30","n":1}`,
				`{"customer":"cy","t":"01:10","n":1}`,
			},
		},
		{
			name: "paid",
			query: `SELECT o.id, p.order_id FROM orders o LEFT JOIN payments p ON o.id = p.order_id
				AND p._timestamp BETWEEN o._timestamp AND o._timestamp + INTERVAL '35 seconds'`,
			want: []string{
				`{"id":1,"order_id":1}`, `{"id":2,"order_id":null}`, `{"id":3,"order_id":3}`, `{"id":4,"order_id":4}`,
				`{"id":5,"order_id":5}`, `{"id":6,"order_id":null}`, `{"id":7,"order_id":null}`,
				`{"id":8,"order_id":null}`, `{"id":9,"order_id":9}`,
			},
		},
		{
			name:    "cities", // joins another view with a declared table, so the rows of both sides change
			query:   "SELECT a.city, sum(s.sum) FROM spent s JOIN addresses a ON s.customer = a.name GROUP BY a.city",
			isTable: true,
			want:    []string{`{"city":"Lima"} {"city":"Lima","sum":2}`, `{"city":"Oslo"} {"city":"Oslo","sum":216}`},
		},
		{
			name:    "largest",
			query:   "SELECT id, total FROM orders ORDER BY total DESC LIMIT 3",
			isTable: true,
			want: []string{
				`{"id":4,"total":40,"_3":1} {"id":4,"total":40}`,
				`{"id":5,"total":50,"_3":1} {"id":5,"total":50}`,
				`{"id":6,"total":60,"_3":1} {"id":6,"total":60}`,
			},
		},
	}
}

func TestStreamState1Continues(t *testing.T) {
	withAndWithoutLocalState(t, "streams", func(t *testing.T, c *client, addr, stateDir string) {
		stop := inBackground(t, func(ctx context.Context) error { return runShop(ctx, addr, stateDir) })
		c.awaitResults(shopResults(), stop)
	})
}

func TestViews1Continue(t *testing.T) {
	withAndWithoutLocalState(t, "sql", func(t *testing.T, c *client, addr, stateDir string) {
		stop := inBackground(t, func(ctx context.Context) error {
			host := newHost()
			host.Args = runnerArgs(addr, stateDir)
			host.Out = t.Output()
			host.Err = t.Output()
			if code := cli.RunContext(ctx, host); code != 0 {
				return fmt.Errorf("the runner exits with code %d", code)
			}
			return nil
		})
		c.awaitResults(viewResults(), stop)
	})
}

// runnerArgs returns the arguments with which ottla runs the views. No record needs a schema registry.
func runnerArgs(addr, stateDir string) []string {
	return []string{
		"sql", "serve", "-b", addr, "--state-dir", stateDir, "--log-level", "warn", "--set", "session.timeout.ms=6000",
	}
}

// withAndWithoutLocalState calls resume on two copies of the test data. One lacks the state directory.
// The other lacks the changelog records that the state directory covers, so each of the two forms of
// the state must be read correctly.
func withAndWithoutLocalState(t *testing.T, stateDir string, resume func(t *testing.T, c *client, addr, dir string)) {
	t.Run("from the changelogs", func(t *testing.T) {
		dir, _ := extract(t, state1Archive, "killed")
		addr := serveData(t, dir)
		check(t, os.RemoveAll(filepath.Join(dir, stateDir)))
		resume(t, newClient(t, kgo.SeedBrokers(addr)), addr, filepath.Join(dir, stateDir))
	})
	t.Run("from the state directory", func(t *testing.T) {
		dir, _ := extract(t, state1Archive, "killed")
		addr := serveData(t, dir)
		c := newClient(t, kgo.SeedBrokers(addr))
		var local partitionOffsets
		check(t, json.Unmarshal(readFile(t, filepath.Join(dir, "local.json")), &local))
		c.trimChangelogs(local)
		resume(t, c, addr, filepath.Join(dir, stateDir))
	})
}

// serveData starts a node with the server.properties and the data in dir, and returns its address.
func serveData(t *testing.T, dir string) string {
	t.Helper()
	props, err := config.ParseProperties(readFile(t, filepath.Join(dir, "server.properties")))
	check(t, err)
	props["log.dirs"] = filepath.Join(dir, "data")
	props["listeners"] = "PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0"
	props["ottla.http.listener"] = "127.0.0.1:0"
	log := slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn}))
	n, err := ottla.Open(t.Context(), ottla.Config{Properties: props, Log: log})
	check(t, err)
	t.Cleanup(func() { check(t, n.Close(context.Background())) })
	return n.Addr("PLAINTEXT")
}

// partitionOffsets has offsets by topic and partition.
type partitionOffsets map[string]map[int32]int64

// trimChangelogs deletes the records before the given offsets. A topic that is only compacted does
// not allow that, so its policy changes.
func (c *client) trimChangelogs(before partitionOffsets) {
	c.t.Helper()
	policy := []kadm.AlterConfig{{Name: "cleanup.policy", Value: new("compact,delete")}}
	_, err := c.adm.AlterTopicConfigs(c.ctx, policy, slices.Collect(maps.Keys(before))...)
	check(c.t, err)
	var offsets kadm.Offsets
	for topic, partitions := range before {
		for partition, offset := range partitions {
			offsets.Add(kadm.Offset{Topic: topic, Partition: partition, At: offset})
		}
	}
	c.deleteRecords(offsets)
}

func (c *client) deleteRecords(before kadm.Offsets) {
	c.t.Helper()
	wait.For(c.t, "the deletion of records", func() error {
		deleted, err := c.adm.DeleteRecords(c.ctx, before)
		return errors.Join(err, deleted.Error())
	})
}

// inBackground calls run, and returns a function that cancels its context and waits for it. An error
// of run fails the test.
func inBackground(t *testing.T, run func(context.Context) error) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		if err := run(ctx); err != nil {
			t.Error(err)
		}
	})
	stop = func() {
		cancel()
		running.Wait()
	}
	t.Cleanup(stop)
	return stop
}

// awaitResults waits until all topics have their content. It then stops their writer, and checks that
// nothing has followed.
func (c *client) awaitResults(topics []resultTopic, stop func()) {
	c.t.Helper()
	compare := func() (err error) {
		for _, topic := range topics {
			if got := c.rows(topic); !slices.Equal(got, topic.want) {
				err = errors.Join(err, fmt.Errorf("%s has\n  %s\nwant\n  %s",
					topic.name, strings.Join(got, "\n  "), strings.Join(topic.want, "\n  ")))
			}
		}
		return err
	}
	wait.For(c.t, "the results", compare)
	stop()
	check(c.t, compare())
}

// rows returns the committed content of a topic. It is sorted, because several tasks write it.
func (c *client) rows(topic resultTopic) (rows []string) {
	c.t.Helper()
	table := map[string][]byte{}
	for _, r := range c.committedRecords(topic.name) {
		if topic.isTable {
			table[string(r.Key)] = r.Value
		} else {
			rows = append(rows, string(r.Value))
		}
	}
	for key, value := range table {
		if value != nil {
			rows = append(rows, key+" "+string(value))
		}
	}
	slices.Sort(rows)
	return rows
}

// committedRecords returns the data records of a topic up to the last stable offsets.
func (c *client) committedRecords(topic string) (records []*kgo.Record) {
	c.t.Helper()
	var stable kadm.ListedOffsets
	wait.For(c.t, "the offsets", func() (err error) { // retry until the partitions have leaders
		stable, err = c.adm.ListCommittedOffsets(c.ctx, topic)
		return errors.Join(err, stable.Error())
	})
	for _, p := range slices.Sorted(maps.Keys(stable[topic])) {
		records = append(records, c.read(topic, p, 0, stable[topic][p].Offset, kgo.ReadCommitted())...)
	}
	return slices.DeleteFunc(records, func(r *kgo.Record) bool { return r.Attrs.IsControl() })
}
