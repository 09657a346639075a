package pipeline_test

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/test/process"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

// sqlCluster is a node, and the program that queries it.
type sqlCluster struct {
	*testing.T
	exe    string
	broker *testbed.Broker
	client *kgo.Client
}

func startSQLCluster(t *testing.T, partitions int32, topics ...string) *sqlCluster {
	testbed.Require(t)
	c := &sqlCluster{T: t, exe: testbed.Ottla(t)}
	c.broker = testbed.StartBroker(t, c.exe, "group.min.session.timeout.ms=1000", "group.initial.rebalance.delay.ms=0")
	var err error
	c.client, err = kgo.NewClient(kgo.SeedBrokers(c.broker.Addr), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	if err == nil {
		t.Cleanup(c.client.Close)
		_, err = kadm.NewClient(c.client).CreateTopics(t.Context(), partitions, 1, nil, topics...)
	}
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func (c *sqlCluster) command(args ...string) *exec.Cmd {
	return exec.Command(c.exe, slices.Concat([]string{"sql"}, args, []string{"-b", c.broker.Addr})...)
}

// rows returns the sorted lines of a statement's output.
func (c *sqlCluster) rows(statement string, flags ...string) ([]string, error) {
	var warnings strings.Builder
	cmd := c.command(append(flags, statement)...)
	cmd.Stderr = &warnings
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("%s: %w: %s", statement, err, &warnings)
	}
	return slices.Sorted(strings.Lines(string(out))), nil
}

func (c *sqlCluster) produce(records ...*kgo.Record) {
	if err := c.client.ProduceSync(c.Context(), records...).FirstErr(); err != nil {
		c.Fatal(err)
	}
}

// awaitRows waits until a query prints the lines.
func (c *sqlCluster) awaitRows(query string, want []string) {
	c.Helper()
	slices.Sort(want)
	wait.Within(c.T, testbed.Timeout, query, func() error {
		got, err := c.rows(query)
		if err == nil && !slices.Equal(got, want) {
			i := 0
			for i < min(len(got), len(want)) && got[i] == want[i] {
				i++
			}
			status, _ := c.rows("SHOW QUERIES")
			err = fmt.Errorf("%d rows, want %d; from row %d: got %q, want %q\n%s",
				len(got), len(want), i, got[i:min(i+2, len(got))], want[i:min(i+2, len(want))], status)
		}
		return err
	})
}

type queryStatus struct {
	Name, State        string
	Runners, Late, Bad int
}

func (c *sqlCluster) awaitQueries(what string, ok func(queryStatus) bool) {
	c.Helper()
	wait.Within(c.T, testbed.Timeout, what, func() error {
		lines, err := c.rows("SHOW QUERIES", "-o", "json")
		for _, line := range lines {
			var s queryStatus
			if err := json.Unmarshal([]byte(line), &s); err != nil || !ok(s) {
				return fmt.Errorf("the status is %s", line)
			}
		}
		return err
	})
}

const shopPartitions = 4

type order struct{ id, customer, total, at, paid int64 } // paid is 0 if there is no payment

// shop writes orders and payments that are up to 500 ms out of order, and computes the views from them.
type shop struct {
	*sqlCluster
	random *rand.Rand
	orders []order
}

func (s *shop) write(n int) {
	var records []*kgo.Record
	for range n {
		id := int64(len(s.orders))
		o := order{
			id:       id,
			customer: s.random.Int64N(3000),
			total:    s.random.Int64N(200) - 90,
			at:       1.7e12 + 10*id - s.random.Int64N(500),
		}
		records = append(records, &kgo.Record{
			Topic: "orders", Partition: s.random.Int32N(shopPartitions),
			Value: fmt.Appendf(nil, `{"id":%d,"customer":%d,"total":%d,"at":%d}`, o.id, o.customer, o.total, o.at),
		})
		if s.random.IntN(3) > 0 {
			o.paid = o.at + s.random.Int64N(400)
			records = append(records, &kgo.Record{
				Topic:     "payments",
				Partition: s.random.Int32N(shopPartitions),
				Value:     fmt.Appendf(nil, `{"id":%d,"at":%d}`, o.id, o.paid),
			})
		}
		s.orders = append(s.orders, o)
	}
	s.produce(records...)
}

// closeWindows moves the time of all partitions on, with records that the views filter out.
func (s *shop) closeWindows() {
	for p := range int32(2 * shopPartitions) {
		s.produce(&kgo.Record{
			Topic:     []string{"orders", "payments"}[p%2],
			Partition: p / 2,
			Value:     []byte(`{"id":-1,"at":1710000000000}`),
		})
	}
}

var shopViews = [][2]string{
	{"spent", `SELECT customer, count(*) AS n, sum(total) AS total FROM orders WHERE id >= 0 GROUP BY customer HAVING sum(total) > 0`},
	{"by_count", `SELECT n, count(*) AS customers, sum(total) AS total FROM spent GROUP BY n`},
	{"turnover", `SELECT extract(epoch FROM window_end)::bigint AS until, customer % 10 AS class, sum(total) AS total
		FROM HOP(orders, at, INTERVAL '5 seconds', INTERVAL '10 seconds') WHERE id >= 0 GROUP BY window_end, class`},
	{
		"paid",
		`SELECT o.id, p.at - o.at AS delay FROM orders o LEFT JOIN payments p ON p.id = o.id AND p.at BETWEEN o.at ` +
			`AND o.at + 300 WHERE o.id >= 0`,
	},
}

// expected computes the rows of the views without SQL.
func (s *shop) expected() map[string][]string {
	type sums struct{ n, total int64 }
	rows := map[string][]string{}
	spent := map[int64]sums{}
	byCount := map[int64]sums{}
	turnover := map[[2]int64]int64{}
	add := func(view, format string, a ...any) { rows[view] = append(rows[view], fmt.Sprintf(format+"\n", a...)) }
	for _, o := range s.orders {
		spent[o.customer] = sums{spent[o.customer].n + 1, spent[o.customer].total + o.total}
		for _, later := range []int64{5, 10} {
			turnover[[2]int64{o.at/5000*5 + later, o.customer % 10}] += o.total
		}
		if o.paid > 0 && o.paid-o.at <= 300 {
			add("paid", "%d\t%d", o.id, o.paid-o.at)
		} else {
			add("paid", "%d\tNULL", o.id)
		}
	}
	for customer, sum := range spent {
		if sum.total > 0 {
			add("spent", "%d\t%d\t%d", customer, sum.n, sum.total)
			byCount[sum.n] = sums{byCount[sum.n].n + 1, byCount[sum.n].total + sum.total}
		}
	}
	for n, sum := range byCount {
		add("by_count", "%d\t%d\t%d", n, sum.n, sum.total)
	}
	for key, total := range turnover {
		add("turnover", "%d\t%d\t%d", key[0], key[1], total)
	}
	return rows
}

// Three runners share four views: one that changes, one over that view, hopping windows and an outer
// interval join. Each fault strikes just after new input, as soon as some of its output has appeared.
func TestViewsThroughFaults(t *testing.T) {
	s := &shop{
		sqlCluster: startSQLCluster(t, shopPartitions, "orders", "payments"),
		random:     rand.New(rand.NewPCG(25, 4)),
	}
	var runners [3]*process.Process
	var dirs [3]string
	start := func(i int, keepState bool) {
		if !keepState {
			dirs[i] = t.TempDir()
		}
		runners[i] = testbed.Start(t, s.command("serve", "--state-dir", dirs[i], "--set", "session.timeout.ms=4000"))
	}
	for i := range runners {
		start(i, false)
	}
	s.write(5000)
	for _, v := range shopViews {
		testbed.Run(t, s.command(fmt.Sprintf("CREATE MATERIALIZED VIEW %s WITH (idle = 0, partitions = 3) AS %s",
			v[0], v[1])))
	}
	s.awaitQueries("three runners", func(q queryStatus) bool { return q.State == "running" && q.Runners == 3 })
	killBroker := func() {
		s.broker.Kill()
		s.broker.Start()
	}
	for _, fault := range []struct {
		name   string
		inject func()
	}{
		{"a runner, which restarts with its state", func() {
			runners[0].Kill()
			start(0, true)
		}},
		{"the broker", killBroker},
		{"a runner, which stays down", func() { runners[1].Kill() }},
		{
			"a runner and the broker; two runners start without state",
			func() {
				runners[2].Kill()
				killBroker()
				start(1, false)
				start(2, false)
			},
		},
		{"all runners", func() {
			for i := range runners {
				runners[i].Kill()
				start(i, i > 0)
			}
		}},
	} {
		before := int64(len(s.orders))
		s.write(20_000)
		at := s.broker.AwaitOffsets("paid", max(before+1000, s.broker.AwaitOffsets("paid", 0)+1))
		s.write(5000)
		fault.inject()
		t.Logf("kill -9 of %s, with the join's output at offset %d and %d orders", fault.name, at, len(s.orders))
	}
	s.write(5000)
	s.closeWindows()
	want := s.expected()
	for _, v := range shopViews {
		s.awaitRows("SELECT * FROM "+v[0], want[v[0]])
		t.Logf("%s: %d rows equal the batch computation over %d orders", v[0], len(want[v[0]]), len(s.orders))
	}
	s.awaitQueries("no late or bad records", func(q queryStatus) bool {
		return q.State == "running" && q.Late == 0 && q.Bad == 0
	})
}
