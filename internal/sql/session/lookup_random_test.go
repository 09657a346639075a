package session_test

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/sql/index"
	"ottla.dev/ottla/internal/test/clienttest"
	"ottla.dev/ottla/internal/test/seed"
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/ottlatest"
)

// The kinds of relations with a key. Each has the columns a and b as its key, and n.
const (
	plainTable  = "table"
	changeTable = "changes"
	keyedView   = "view"
)

// history makes random changes to the topic of a relation, which is named r.
type history struct {
	*user
	random       *rand.Rand
	kind         string
	transactions *kgo.Client
	partitions   int32
	written      int
	intact       bool // no record is broken
	// homes, unless it is nil, keeps all records of a key in one partition.
	homes map[string]int32
}

func TestLookupsEqualScans(t *testing.T) {
	seeds := 3
	steps := 80
	kinds := []string{keyedView, plainTable, changeTable}
	if !suite.Full() {
		seeds = 1
		steps = 8
		kinds = kinds[:1]
	}
	for _, s := range seed.Each(seeds) {
		for _, kind := range kinds {
			t.Run(fmt.Sprint(kind, s), func(t *testing.T) {
				cluster := ottlatest.NewCluster(t, ottlatest.Property("transaction.state.log.num.partitions", "1"))
				indexed, scanning := newUsers(t, cluster, index.Config{})
				// A scan of a change table fails for the broken record of any key, and a lookup only for those that it reads.
				indexed.nullOnError = true
				scanning.nullOnError = true
				indexed.allowStale = true // the test writes the view in place of a runner
				scanning.allowStale = true
				h := &history{user: scanning, random: rand.New(rand.NewPCG(s, 0)), kind: kind}
				expect := indexed.expectLookup
				if kind != keyedView && s%2 == 0 {
					h.homes = map[string]int32{}
				} else if kind != keyedView { // a deleted row with records in two partitions needs a scan
					expect = indexed.expect
				}
				h.createTopic("input", 2)
				// The catalog comes first, because the first view would otherwise wait for a runner.
				h.expect("Created table input.", `CREATE TABLE input (x int)`)
				h.create()
				for range steps {
					h.step()
					for range 3 {
						text := "SELECT a, b, n FROM r WHERE " + h.condition()
						expect(scanning.query(text), text)
					}
					if t.Failed() {
						return
					}
				}
			})
		}
	}
}

// create creates the relation and its topic. No runner writes the view.
func (h *history) create() {
	h.partitions = 2
	clear(h.homes)
	const table = `CREATE TABLE r (b text, a bigint, n int, PRIMARY KEY (a, b))`
	switch h.kind {
	case keyedView:
		h.expect("Created materialized view r.", `CREATE MATERIALIZED VIEW r AS
			SELECT x AS a, _key::text AS b, count(*) AS n FROM (SELECT coalesce(x, 'none') AS x, _key FROM input)
			GROUP BY 1, 2`)
	case changeTable:
		h.createTopic("r", h.partitions)
		h.expect("Created table r.", table+` WITH (format = 'debezium', partial = 'true')`)
	default:
		h.createTopic("r", h.partitions)
		h.expect("Created table r.", table)
	}
	h.connect()
}

// connect replaces the producer, which then knows the topic as it is.
func (h *history) connect() {
	var err error
	h.transactions, err = h.Connect(kgo.TransactionalID("history"), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	h.must(nil, err)
	h.t.Cleanup(h.transactions.Close)
}

func (h *history) step() {
	ctx := h.t.Context()
	switch choice := h.random.IntN(30); {
	case choice == 0 && h.kind == keyedView:
		h.expect("Dropped materialized view r.", `DROP MATERIALIZED VIEW r`)
		h.create()
	case choice == 0:
		h.deleteTopic("r")
		h.partitions = 1
		clear(h.homes)
		h.createTopic("r", h.partitions)
		h.connect()
	case choice <= 2:
		h.partitions++
		updated, err := h.admin.UpdatePartitions(ctx, int(h.partitions), "r")
		h.must(nil, cmp.Or(err, updated.Error()))
		wait.Until(h.t, "the partition", func() bool {
			ends, _ := h.admin.ListEndOffsets(ctx, "r") // a failure is retried
			return len(ends["r"]) == int(h.partitions) && ends.Error() == nil
		})
		h.connect()
	case choice == 3:
		ends, err := h.admin.ListEndOffsets(ctx, "r")
		h.must(nil, err)
		var offsets kadm.Offsets
		offsets.AddOffset("r", 0, h.random.Int64N(ends["r"][0].Offset+1), -1)
		h.must(h.admin.DeleteRecords(ctx, offsets))
	}
	h.transact(kgo.TransactionEndTry(h.random.IntN(4) > 0))
}

// transact writes some records, and waits for the markers, so that a scan and a lookup find the same ones.
func (h *history) transact(end kgo.TransactionEndTry) {
	ctx := h.t.Context()
	var records []*kgo.Record
	for range 1 + h.random.IntN(12) {
		records = append(records, h.record())
	}
	h.must(nil, h.transactions.BeginTransaction())
	h.must(nil, h.transactions.ProduceSync(ctx, records...).FirstErr())
	h.must(nil, clienttest.End(ctx, h.transactions, end))
	wait.Until(h.t, "the markers", func() bool {
		stable, _ := h.admin.ListCommittedOffsets(ctx, "r") // a failure is retried
		for _, r := range records {
			if stable["r"][r.Partition].Offset <= r.Offset {
				return false
			}
		}
		return true
	})
}

func (h *history) pick(all ...string) string { return all[h.random.IntN(len(all))] }

// number has two neighbors that are the same double.
func (h *history) number() string {
	return h.pick("-1", "0", "1", "2", "9007199254740992", "9007199254740993")
}

func (h *history) text() string { return h.pick("", "x", "xy", "y") }

// record returns a change in any partition, with a timestamp that may be older than earlier ones.
func (h *history) record() *kgo.Record {
	h.written++
	a := h.number()
	if h.kind == keyedView && h.random.IntN(4) == 0 { // the column has no type
		a = h.pick(`"1"`, `"z"`, "1.5", "true", "null")
	}
	members := fmt.Sprintf(`"a":%s,"b":%q`, a, h.text())
	row := fmt.Sprintf(`{%s,"n":%d}`, members, h.written)
	r := &kgo.Record{
		Topic:     "r",
		Partition: h.random.Int32N(h.partitions),
		Key:       []byte("{" + members + "}"),
		Timestamp: time.Now().Truncate(time.Hour).Add(time.Duration(h.written-h.random.IntN(200)) * time.Millisecond),
	}
	if home, found := h.homes[members]; found {
		r.Partition = home
	} else if h.homes != nil {
		h.homes[members] = r.Partition
	}
	switch choice := h.random.IntN(40); {
	case choice < 8: // a tombstone
	case choice < 10 && h.kind != keyedView && !h.intact:
		r.Value = []byte(h.pick("[]", "{"+members+`,"n":"broken"}`))
	case h.kind != changeTable:
		r.Value = []byte(row)
	case choice == 10:
		r.Value = h.event("t", "null", "null")
	case choice < 15:
		r.Value = h.event("d", row, "null")
	case choice < 17: // the declared key changes, without the connector's knowing it
		r.Value = h.event("u", fmt.Sprintf(`{"a":%s,"b":%q}`, h.number(), h.text()), row)
	default:
		r.Value = h.event("u", "null", row)
	}
	return r
}

func (h *history) event(op, before, after string) []byte {
	return fmt.Appendf(nil, `{"op":%q,"before":%s,"after":%s,"source":{"lsn":%d,"ts_ms":%[4]d},"ts_ms":%[4]d}`,
		op, before, after, h.written)
}

// condition returns a condition that limits a.
func (h *history) condition() string {
	constant := func() string {
		return h.pick(h.number(), h.number(), "'"+h.number()+"'", "1.5", "1.0", "9007199254740993::float8", "NULL")
	}
	compare := func() string { return h.pick("=", "=", "<", "<=", ">", ">=") }
	parts := []string{h.pick(
		"a "+compare()+" "+constant(),
		constant()+" "+compare()+" a",
		"a BETWEEN "+constant()+" AND "+constant(),
		"a IN ("+constant()+", "+constant()+")",
		"a = ANY('{"+h.number()+","+h.number()+"}')",
		"(a = "+constant()+" OR a > "+constant()+")",
		fmt.Sprintf("(a, b) > (%s, '%s')", h.number(), h.text()),
	)}
	for range h.random.IntN(3) {
		parts = append(parts, h.pick("b "+compare()+" '"+h.text()+"'", "b IN ('x', '')", "n % 2 = 0", "a <> 0"))
	}
	return strings.Join(parts, " AND ")
}
