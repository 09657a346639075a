package sql_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/test/seed"
)

// capturedChange is a change in the log of a simulated database.
type capturedChange struct {
	op          string
	id          int
	after       string
	header      string
	lsn, commit int
}

type capturedRow struct {
	n    int
	text string
}

// capture simulates a table and the connector that writes its changes to a topic.
type capture struct {
	*rand.Rand
	rows map[int]capturedRow
	log  []capturedChange

	partitions      [][]*kgo.Record
	inUse           int  // the number of partitions that the topic has so far
	grows           bool // it gets more
	movesValues     bool // a key change leaves the large value out
	tombstones      bool // a delete has one
	copiesTruncates bool // to each partition, as Ottla's connector does
	clock           int  // in microseconds
}

// change applies a random statement to the table.
func (c *capture) change(step int) {
	const keys = 8
	id := c.IntN(keys)
	other := c.IntN(keys)
	row, exists := c.rows[id]
	_, otherExists := c.rows[other]
	add := func(op string, id int, text, header string) {
		after := "null"
		if text != "" {
			after = fmt.Sprintf(`{"id":%d,"n":%d,"text":%q}`, id, step, text)
		}
		c.log = append(c.log, capturedChange{
			op:     op,
			id:     id,
			after:  after,
			header: header,
			lsn:    100 + step,
			commit: step / 2,
		})
	}
	const unchanged = "__debezium_unavailable_value"
	text := fmt.Sprint("text ", step)
	switch choice := c.IntN(40); {
	case choice == 0:
		clear(c.rows)
		add("t", 0, "", "")
	case !exists:
		c.rows[id] = capturedRow{step, text}
		add("c", id, text, "")
	case choice < 8:
		delete(c.rows, id)
		add("d", id, "", "")
	case choice < 24 && !otherExists:
		delete(c.rows, id)
		c.rows[other] = capturedRow{step, row.text}
		add("d", id, "", "__debezium.newkey")
		if c.movesValues {
			add("c", other, unchanged, "__debezium.oldkey")
		} else {
			add("c", other, row.text, "__debezium.oldkey")
		}
	case choice < 34:
		c.rows[id] = capturedRow{step, row.text}
		add("u", id, unchanged, "")
	default:
		c.rows[id] = capturedRow{step, text}
		add("u", id, text, "")
	}
}

func (c *capture) write(partition int, key, v []byte, header string) {
	c.clock += 300 // so several records have the same timestamp
	r := &kgo.Record{
		Key:       key,
		Value:     v,
		Partition: int32(partition),
		Offset:    int64(len(c.partitions[partition])),
		Timestamp: time.UnixMilli(int64(c.clock / 1000)),
	}
	if header != "" {
		r.Headers = []kgo.RecordHeader{{Key: header}}
	}
	c.partitions[partition] = append(c.partitions[partition], r)
}

func (c *capture) emit(change capturedChange) {
	v := fmt.Appendf(nil, `{"after":%s,"source":{"ts_us":%d,"txId":%[2]d,"lsn":%d},"op":%q,"ts_us":%d}`,
		change.after, change.commit, change.lsn, change.op, c.clock+1)
	switch {
	case change.op == "t" && c.copiesTruncates:
		for partition := range c.inUse {
			c.write(partition, nil, v, "__ottla.partitions")
		}
	case change.op == "t":
		c.write(c.IntN(c.inUse), nil, v, "")
	default:
		key := fmt.Appendf(nil, `{"id":%d}`, change.id)
		c.write(change.id%c.inUse, key, v, change.header)
		if change.op == "d" && c.tombstones {
			c.write(change.id%c.inUse, key, nil, change.header)
		}
	}
}

// snapshot emits the current rows.
func (c *capture) snapshot(step int) {
	for _, id := range slices.Sorted(maps.Keys(c.rows)) {
		after := fmt.Sprintf(`{"id":%d,"n":%d,"text":%q}`, id, c.rows[id].n, c.rows[id].text)
		c.emit(capturedChange{op: "r", id: id, after: after, lsn: 100 + step, commit: step})
	}
}

// expectRowsOrAdvice lets a query fail if it cannot follow a large value across a key change and added partitions.
func expectRowsOrAdvice(t *testing.T, data topics, table sql.Table, want string) {
	t.Helper()
	got, err := setup{tables: []sql.Table{table}}.run(t, data, `SELECT * FROM t ORDER BY id`)
	if err == nil && got.String() != want || err != nil && !strings.Contains(err.Error(), "incremental snapshot") {
		t.Errorf("got %v and %v\nwant %s", got, err, want)
	}
}

// records returns the topic in an order in which a consumer may read it.
func (c *capture) records() (all []*kgo.Record) {
	left := slices.Clone(c.partitions)
	longestRun := []int{1, 10, 1000}[c.IntN(3)]
	for slices.ContainsFunc(left, func(records []*kgo.Record) bool { return len(records) > 0 }) {
		p := c.IntN(len(left))
		n := min(1+c.IntN(longestRun), len(left[p]))
		all = append(all, left[p][:n]...)
		left[p] = left[p][n:]
	}
	return all
}

// TestChangeTableEqualsItsSource covers deletes, key changes, truncations, unchanged TOAST values, restarts of the
// connector and added partitions together, with partitions that are read at different speeds.
func TestChangeTableEqualsItsSource(t *testing.T) {
	const steps = 60
	for _, s := range seed.Each(30) {
		c := &capture{Rand: rand.New(rand.NewPCG(s, 3)), rows: map[int]capturedRow{}}
		c.partitions = make([][]*kgo.Record, 3)
		c.inUse = 1 + c.IntN(3)
		c.tombstones = c.IntN(2) == 0
		c.copiesTruncates = c.IntN(2) == 0
		restarts := c.IntN(2) == 0
		c.grows = c.IntN(2) == 0
		c.movesValues = !c.grows || s%4 > 0
		for step := range steps {
			c.change(step)
		}
		for next := 0; next < len(c.log); next++ {
			if restarts && c.IntN(20) == 0 {
				next = max(0, next-c.IntN(10))
			}
			if c.grows && c.IntN(30) == 0 {
				c.inUse = min(c.inUse+1, len(c.partitions))
			}
			c.emit(c.log[next])
		}

		var want []string
		for _, id := range slices.Sorted(maps.Keys(c.rows)) {
			want = append(want, fmt.Sprintf("%d %d %q", id, c.rows[id].n, c.rows[id].text))
		}
		data := topics{"t": c.records()}
		table, _, err := createTable(t, data, `CREATE TABLE t (id int, n int, text text) WITH (format = 'debezium')`)
		must(t, err)
		if c.grows && c.movesValues {
			expectRowsOrAdvice(t, data, table, strings.Join(want, "; "))
			c.snapshot(steps)
			data["t"] = c.records()
		}
		if got, _ := tableRows(t, data, table, `SELECT * FROM t`, c.Rand); got != strings.Join(want, "; ") {
			t.Errorf("seed %d (restarts %t, grows %t, copies %t):\n got %s\nwant %s",
				s, restarts, c.grows, c.copiesTruncates, got, strings.Join(want, "; "))
		}
	}
}
