package sql_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

// Each query reads a part of itself twice, and that part may keep any of the rows that tie. Whichever it keeps, the
// two columns of the result are equal.
func TestRepeatedStepsKeepTheSameRows(t *testing.T) {
	var values []string
	for i := range 9 {
		values = append(values, fmt.Sprintf(`{"a":%d,"b":%d,"tie":0}`, 9-i, i))
	}
	data := topics{"t": jsonTopic(values...)}
	for i, r := range data["t"] {
		r.Partition = int32(i % 3)
		r.Offset = int64(i / 3)
	}
	const (
		groups = `(SELECT a, b, count(*) AS tie FROM t GROUP BY a, b) g`
		united = `(SELECT a, b, tie FROM t UNION ALL SELECT a, b, tie FROM t WHERE b < 0) u`
		ranked = `(SELECT a, b, row_number() OVER (ORDER BY tie) AS n FROM %s) r`
		lagged = `(SELECT a, b, count(*) OVER (ORDER BY tie ROWS UNBOUNDED PRECEDING) AS n FROM %s) r`
	)
	for _, input := range []string{"t", groups, united} {
		for _, part := range []string{
			`SELECT a, b FROM %s ORDER BY tie LIMIT 3`,
			`SELECT DISTINCT ON (tie) a, b FROM %s`,
			`SELECT a, b FROM ` + ranked + ` WHERE n <= 3`,
			`SELECT a, b FROM ` + lagged + ` WHERE n <= 3`,
		} {
			part = fmt.Sprintf(part, input)
			for _, text := range []string{
				`SELECT 9 - x.a AS want, (SELECT count(*) FROM t WHERE t.b < x.b) AS got FROM (` + part + `) x`,
				`WITH x AS (` + part + `) SELECT 9 - p.a AS want, q.b AS got FROM x p LEFT JOIN x q ON p.a + q.b = 9`,
			} {
				once := setup{}.must(t, data, text)
				for row := range strings.SplitSeq(once.String(), "; ") {
					if want, got, _ := strings.Cut(row, " "); want == "" || got != want {
						t.Errorf("%s\nhas the row %q", text, row)
					}
				}
				got, _, _ := asView(t, data, text, rand.New(rand.NewPCG(1, 1)))
				if want := once.rows(t, false); !slices.Equal(got, want) {
					t.Errorf("as a view: %s\n%s", text, difference(got, want))
				}
			}
		}
	}
}

func TestRepeatedLimitDoesNotDependOnTheOrderOfFetches(t *testing.T) {
	records := jsonTopic(`{"b":0}`, `{"b":1}`, `{"b":2}`)
	for i, r := range records {
		r.Partition = int32(i)
	}
	const counted = `SELECT x.b, (SELECT count(*) FROM t WHERE t.b < x.b) FROM `
	for text, want := range map[string]string{
		counted + `(SELECT b FROM t LIMIT 2) x ORDER BY 1`:                    "0 0; 1 1",
		counted + `(SELECT * FROM (SELECT b FROM t ORDER BY -b) s LIMIT 1) x`: "2 2",
	} {
		for range 2 {
			slices.Reverse(records)
			if got := (setup{}).must(t, topics{"t": records}, text); got.String() != want {
				t.Errorf("%s\n got %s\nwant %s", text, got, want)
			}
		}
	}
}
