package sql_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
)

func TestScalarsOfACapturedDocument(t *testing.T) {
	line := func(id int, document string) string {
		return fmt.Sprintf(`{"id":"%d"}|{"after":%q,"op":"c","source":{"connector":"mongodb"}}`, id, document)
	}
	data := topics{"t": keyedTopic(
		line(1, `{"_id": {"$oid": "ab"},"n": {"$numberLong": "5"},"p": {"$numberDecimal": "9.50"},`+
			`"at": {"$date": 1500},"l": [{"q": {"$numberLong": "7"}}],"m": [{"$numberLong": "3"}],`+
			`"s": "{\"$oid\": \"x\"}"}`),
		line(2, `{"_id": 2,"n": 6,"p": {"$numberDecimal": "10.000000000000000000001"}}`),
	)}
	table, _, err := createTable(t, data,
		"CREATE TABLE t (id text PRIMARY KEY, document jsonb) WITH (format = 'debezium')")
	must(t, err)
	check := func(query, want string) {
		t.Run(query, func(t *testing.T) {
			got, warnings := tableRows(t, data, table, query, rand.New(rand.NewPCG(1, 1)))
			if got != want || warnings != "" {
				t.Errorf("got %s, want %s; warnings: %s", got, want, warnings)
			}
		})
	}
	for _, condition := range []string{
		"document.n = 5",
		"document.n IN (4, 5)",
		"document->'n' = 5",
		"document['n'] = 5",
		"document->>'n' = '5'",
		"document #>> '{l,0,q}' = '7'",
		"jsonb_extract_path_text(document, 'n') = '5'",
		"(document->'n')::int = 5",
		"document.l[1].q = 7",
		"document.l->0->'q' = 7",
		"document.m[1] = 3",
		"document._id = 'ab'",
		"document.p = 9.5",
		"document.at::timestamptz = '1970-01-01 00:00:01.5Z'",
		"document.at < '1971-01-01'",
		"(document->>'at')::timestamptz = '1970-01-01 00:00:01.5Z'",
		`document->>'s' = '{"$oid": "x"}'`,
		`document.p."$numberDecimal" = '9.50'`,
		"document.n->>'$numberLong' = '5'",
		"document->'n'->>'$numberLong' = '5'",
		"document::text LIKE '%$numberLong%'",
	} {
		check("SELECT id FROM t WHERE "+condition, `"1"`)
	}
	check("SELECT sum(document.n) AS n, sum(document.p) AS s, max(document.p) AS m FROM t",
		"11 19.500000000000000000001 10.000000000000000000001")
	check("SELECT document.n, count(*) AS c FROM t GROUP BY document.n", "5 1; 6 1")
	check("SELECT id FROM (SELECT id, document->'l' AS l FROM t) s WHERE l->0->>'q' = '7'", `"1"`)
	check("SELECT e.q FROM t, unnest(document.l) e", "7")
	check("SELECT e->>'q' AS q FROM t, jsonb_array_elements(document->'l') e", `"7"`)
}

func TestAnUntrackedWrapperIsNotUnequal(t *testing.T) {
	data := topics{"t": jsonTopic(`{"n": {"$numberLong": "5"}}`)}
	const remedy = `n."$numberLong"::bigint`
	if got := (setup{}).must(t, data, "SELECT "+remedy+" FROM t"); got.String() != "5" {
		t.Errorf("got %s", got)
	}
	got, err := setup{}.run(t, data, "SELECT n FROM t WHERE n = 5")
	if !strings.Contains(fmt.Sprint(err), remedy) {
		t.Errorf("got %v and %v", got, err)
	}
}
