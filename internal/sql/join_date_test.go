package sql_test

import (
	"fmt"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/engine/driver"
)

// The planner does not know that a field of a topic is a date, to which an integer adds days.
func TestJoinBoundOfDatesInDays(t *testing.T) {
	var values []string
	for _, day := range []int{10, 12, 20} {
		field := `{"field":"day","type":"int32","name":"io.debezium.time.Date"},` + idField
		values = append(values, withSchema(field, fmt.Sprintf(`{"id":%d,"day":%[1]d}`, day)))
	}
	data := topics{"t": jsonTopic(values...)}
	const pairs = `SELECT a.id, b.id AS other FROM t a JOIN t b ON `
	const inDays = pairs + `b.day BETWEEN a.day + 1 AND a.day + 3`
	const typed = pairs + `b.day::date BETWEEN a.day::date + 1 AND a.day::date + 3`
	for _, text := range []string{
		inDays,
		typed,
		pairs + `b.day > a.day + INTERVAL '1 day' AND b.day <= a.day + 3`,
		pairs + `b.day BETWEEN a.day::date + 1 AND a.day::date + 3`,
		pairs + `b.day::timestamp BETWEEN a.day + 1 AND a.day + 3`,
	} {
		if got := (setup{}).must(t, data, text); got.String() != "10 12" {
			t.Errorf("%s\ngot %q", text, got)
		}
	}

	const remedy = "cast both with ::date"
	if _, err := (setup{follow: true}).run(t, data, inDays); !strings.Contains(fmt.Sprint(err), remedy) {
		t.Errorf("with --follow: got %v", err)
	}
	v, err := planView(t, data, nil, "CREATE MATERIALIZED VIEW v AS "+inDays)
	must(t, err)
	d := v.start(t, driver.Config{})
	write(t, d, "t", data["t"][0])
	if err := d.Commit(); !strings.Contains(fmt.Sprint(err), remedy) {
		t.Errorf("as a view: got %v", err)
	}
	checkViewMatchesQuery(t, data, nil, typed)
}
