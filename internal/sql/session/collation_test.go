package session_test

import (
	"fmt"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/client/restclient"
	"ottla.dev/ottla/internal/sql/index"
	"ottla.dev/ottla/ottlatest"
)

// captureNames captures a table for each rule, in which the rows from 1 on have the names.
func (u *user) captureNames(tables, rules []string, names ...string) {
	shop := u.newCapture("shop")
	for i, table := range tables {
		topic := shop.add("public", table)
		shop.Tables[i].Comparisons = []restclient.Comparison{
			{Column: "name", Rule: rules[i], OnlyOrder: rules[i] == "the collation en_US.UTF-8"},
		}
		for j, name := range names {
			u.write(topic, fmt.Sprintf(`{"id":%d}`, j+1),
				fmt.Sprintf(`{"after":{"id":%d,"name":%q},"op":"c","source":{}}`, j+1, name))
		}
	}
	shop.declare("a b c d")
}

func TestTextIsComparedAsInTheCapturedDatabase(t *testing.T) {
	t.Parallel()
	cluster := ottlatest.NewCluster(t)
	indexed, u := newUsers(t, cluster, index.Config{})
	tables := []string{"a", "b", "c", "d"}
	u.captureNames(tables, []string{
		"the type citext", "the collation utf8mb4_0900_ai_ci", "the collation en_US.UTF-8", "the collation odd_ci",
	}, "ab", "AB", "Áb", "C")

	const refused = "error 0A000"
	for query, results := range map[string][4]string{
		`SELECT count(*) FROM %s WHERE name = 'aB'`:                                    {"2", "3", "0", refused},
		`SELECT count(*) FROM %s WHERE name IN ('aB', 'c')`:                            {"3", "4", "0", refused},
		`SELECT count(*) FROM %s WHERE name = ANY ('{aB,c}')`:                          {"3", "4", "0", refused},
		`SELECT count(*) FROM %s WHERE name LIKE 'a_'`:                                 {"2", "3", "1", refused},
		`SELECT count(*) FROM %s WHERE name ~ '^a'`:                                    {"2", "2", "1", refused},
		`SELECT sum(strpos(name, 'b')) FROM %s`:                                        {"6", "6", "4", refused},
		`SELECT count(*) FROM %s WHERE coalesce(name, '') <> 'c'`:                      {"3", "3", "4", refused},
		`SELECT count(*) FROM %s WHERE name::text = 'ab'`:                              {"1", "3", "1", refused},
		`SELECT count(*) FROM %s WHERE name COLLATE "C" = 'ab'`:                        {"1", "1", "1", "1"},
		`SELECT count(*) FROM %s WHERE name = 'ab' COLLATE "C"`:                        {"1", "1", "1", "1"},
		`SELECT count(nullif(name, 'aB')) FROM %s`:                                     {"2", "1", "4", refused},
		`SELECT 'aB' IN (SELECT name FROM %s)`:                                         {"true", "true", "false", refused},
		`SELECT count(DISTINCT name) FROM %s`:                                          {"3", "2", "4", refused},
		`SELECT count(*) FROM %s x JOIN %[1]s y USING (name)`:                          {"6", "10", "4", refused},
		`SELECT max(n) FROM (SELECT count(*) OVER (PARTITION BY name) AS n FROM %s) s`: {"2", "3", "1", refused},
		`SELECT DISTINCT name FROM %s WHERE id < 3`:                                    {"AB", "AB", "AB\nab", refused},
		`SELECT name, count(*) FROM %s WHERE id < 3 GROUP BY 1`:                        {"AB|2", "AB|2", "AB|1\nab|1", refused},
		`SELECT name, grouping(name) FROM %s WHERE id = 1 GROUP BY ROLLUP (name)`: {
			"NULL|1\nab|0", "NULL|1\nab|0", "NULL|1\nab|0", refused,
		},
		`SELECT name FROM %s WHERE id = 4 UNION SELECT 'c'`:  {"C", "C", "C\nc", refused},
		`SELECT name FROM %s WHERE id > 2 EXCEPT SELECT 'c'`: {"Áb", "Áb", "C\nÁb", refused},
		`SELECT count(*) FROM %s x WHERE EXISTS (SELECT FROM %[1]s WHERE name = x.name AND id <> x.id)`: {
			"2", "3", "0", refused,
		},
		`SELECT name FROM %s ORDER BY name DESC LIMIT 1`:                      {"Áb", "C", "C", refused},
		`SELECT name FROM %s ORDER BY name COLLATE "C" DESC LIMIT 1`:          {"Áb", "Áb", "Áb", "Áb"},
		`SELECT name FROM %s GROUP BY name ORDER BY name COLLATE "C" LIMIT 1`: {"AB", "AB", "AB", refused},
		`SELECT name FROM %s GROUP BY name COLLATE "C" HAVING min(id) = 1`:    {"ab", "ab", "ab", "ab"},
		`SELECT max(name) FROM %s`:                                            {"Áb", "C", "C", refused},
		`SELECT count(*) FROM %s WHERE name > 'b'`:                            {"2", "1", "1", refused},
		`SELECT name, length(name) FROM %s WHERE id = 4`:                      {"C|1", "C|1", "C|1", "C|1"},
	} {
		for i, table := range tables {
			u.expect(results[i], fmt.Sprintf(query, table))
		}
	}

	u.must(u.admin.CreateTopic(t.Context(), 1, -1, nil, "shop.public.keyed"))
	shop := u.newCapture("shop")
	shop.Tables = []restclient.CapturedTable{{
		Name: "public.keyed", Schema: "public", Table: "keyed", Topic: "shop.public.keyed", Unqualified: "public",
		Key: []byte(`{"type":"struct","fields":[{"field":"name","type":"string"}]}`), Row: []byte(nameSchema),
		Comparisons: []restclient.Comparison{{Column: "name", Rule: "the type citext"}},
	}}
	shop.Needs["shop.public.keyed"] = restclient.TableFollowed
	u.write("shop.public.keyed", `{"name":"Ann"}`, `{"after":{"id":7,"name":"Ann"},"op":"c","source":{}}`)
	shop.declare("keyed")
	indexed.expectLookup("7", "SELECT id FROM keyed WHERE name = 'aNN'")

	const join = "SELECT k.id FROM (SELECT now() + interval '1 day' AS at, 'aNN' AS who) o " +
		"JOIN keyed FOR SYSTEM_TIME AS OF o.at k ON k.name = o.who::text"
	collated := strings.Replace(join, "o.who::text", "'aNN'", 1)
	u.expect("", join) // PostgreSQL compares a citext with a text as texts
	u.expect("7", collated)
	u.write("shop.public.keyed", `{"name":"Ann"}`, "")
	u.expect("", collated)
	u.write("shop.public.keyed", `{"name":"ANN"}`, `{"after":{"id":9,"name":"ANN"},"op":"c","source":{}}`)
	u.expect("9", collated)
	indexed.expectLookup("9", "SELECT id FROM keyed WHERE name = 'ann'")
}

func TestAViewKeepsTheCollationOfItsInput(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	cluster := ottlatest.NewCluster(t)
	u := newUser(t, cluster.Bootstrap())
	const citext = "the type citext"
	u.captureNames([]string{"a", "b", "c", "d"}, []string{citext, citext, citext, citext}, "ab", "AB")
	startRunner(t, cluster)
	u.create("CREATE MATERIALIZED VIEW names AS SELECT name, count(*) AS n FROM a WHERE name <> 'x' GROUP BY name")
	u.expect("AB|2", "SELECT * FROM names WHERE name = 'Ab'")
	u.write("shop.public.a", `{"id":2}`, "")
	u.await("ab|1", "SELECT * FROM names")
	u.expect(`{"name":"ab"}`, "SELECT _key FROM names")
}
