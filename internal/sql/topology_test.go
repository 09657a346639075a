package sql_test

import (
	"fmt"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/engine/topology"
	"ottla.dev/ottla/internal/sql"
)

func TestAdviceAfterAnInputHasGotMorePartitions(t *testing.T) {
	data := topics{"t": keyedTopic(`1|{"n":1}`)}
	counts, err := planView(t, data, nil, "CREATE MATERIALIZED VIEW v AS SELECT n, count(*) AS c FROM t GROUP BY n")
	must(t, err)
	data["v"] = keyedTopic(`1|{"n":1,"c":1}`)
	total, err := planView(t, data, []sql.Table{counts.table}, "CREATE MATERIALIZED VIEW w AS SELECT sum(c) FROM v")
	must(t, err)
	grow := func(v view) error {
		plan, err := sql.DecodePlanWith(v.Plan, functionIndex)
		must(t, err)
		layout, err := topology.NewLayout("app", plan.Topology(sql.TaskOptions{}))
		must(t, err)
		before, err := layout.Resolve(func(topic string) int32 {
			if strings.HasPrefix(topic, "app-") {
				return 0
			}
			return 1
		})
		must(t, err)
		_, err = layout.Resolve(func(topic string) int32 {
			if topic == v.inputs[0] {
				return 4
			}
			return before.Topics[before.Index(topic)].Partitions
		})
		return err
	}
	// The rows of a topic pass an exchange before any state, but the rows of a view do not.
	must(t, grow(counts))
	if err := grow(total); !strings.Contains(fmt.Sprint(err), "drop the view v and the queries that read it") {
		t.Errorf("a view of a view: %v", err)
	}
}
