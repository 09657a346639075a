package pipeline_test

import (
	"math/rand/v2"
	"regexp"
	"strings"
)

// columnsByType lists the columns of each alias: c for customers, o for orders and l for lines. Each table has
// each type, so any expression fits any query.
var columnsByType = map[string]map[string][]string{
	"c": {
		"int": {"id", "level"}, "money": {"credit"}, "date": {"since"}, "time": {"seen"},
		"text": {"name", "region"}, "other": {"vip", "token", "md5(c.notes)"},
	},
	"o": {
		"int": {"shop", "no", "customer"}, "money": {"total", "rate"}, "date": {"due"}, "time": {"placed"},
		"text": {"status"}, "other": {"weight"},
	},
	"l": {
		"int": {"pos", "quantity"}, "money": {"price"}, "date": {"expires"}, "time": {"shipped"},
		"text": {"sku"}, "other": {"slot", "digest"},
	},
}

// queryRules are the alternatives of each {rule}. An @type is a column. The first two alternatives of a rule do
// not refer to the rule itself, and end the recursion.
var queryRules = map[string][]string{
	"int": {
		"@int", "@int", "({int} + {int})", "({int} * 3 - 4)", "({int} / 2)", "mod({int}, 3)", "length({text})",
		"({date} - {date})", "coalesce({int}, -1)", "greatest({int}, {int})", "extract(month FROM {date})::int",
		"CASE WHEN {bool} THEN {int} ELSE 0 END",
	},
	"money": {
		"@money", "@money", "({money} + {money})", "({money} - 0.10)", "(@money * @int)", "(@money * 1.19)",
		"round({money}, 1)", "(@money / 3)::numeric(24,3)", "round(@money / nullif(@money, 0), 6)", "abs({money})",
		"least({money}, 50)", "coalesce({money}, 0)", "trunc({money})", "(@money % 7)", "(-{money})",
	},
	"date": {
		"@date", "@date", "({date} + @int::int)", "{time}::date", "({date} + INTERVAL '1 month')::date",
		"date_trunc('month', {date})::date", "greatest({date}, '2025-12-31')",
	},
	"time": {
		"@time", "@time", "({time} - INTERVAL '1 month 2 hours')", "date_trunc('hour', {time})",
		"({time} + INTERVAL '0.000001 seconds')", "(@time::timestamptz AT TIME ZONE 'Europe/Berlin')",
		"date_bin('15 minutes', @time::timestamp, TIMESTAMP '2025-01-01')",
	},
	"text": {
		"@text", "@text", "upper({text})", "concat({text}, '-', @int)", "left({text}, 2)", "@money::text",
		"to_char({date}, 'YYYY-MM')", "regexp_replace({text}, '[aeiou]', '_', 'g')", "coalesce({text}, 'none')",
	},
	"bool": {
		"@money > 20.5", "@int < 3", "{money} <= {money}", "{date} >= '2026-01-01'", "{time} < '2026-01-15 12:00'",
		"{date} < {time}", "{text} LIKE '%e%'", "{int} IN (1, 2, 3)", "({any}) IS NOT NULL", "({bool} OR {bool})",
		"@money BETWEEN '0.10' AND '60'", "NOT ({bool})",
	},
	"any": {"@other", "@money", "{int}", "{money}", "{date}", "{time}", "{text}"},
	"key": {"@text", "@int", "@date", "@other", "{int} % 3", "{text}", "round(@money, -1)"},
	"aggregate": {
		"count(*)", "sum(@money)", "sum({money})", "avg(@money)", "avg({int})", "sum({int})", "min({money})",
		"max({date})", "min({time})", "max({text})", "count(DISTINCT {key})", "sum({money}) FILTER (WHERE {bool})",
		"bool_or({bool})", "round(stddev(@money), 4)", "sum(@money)::text", "sum(DISTINCT @money)",
		"percentile_cont(0.5) WITHIN GROUP (ORDER BY @int)",
	},
	"where": {"", "WHERE {bool}"},
	"and":   {"", "AND {bool}"},
	"join":  {"JOIN", "LEFT JOIN", "RIGHT JOIN", "FULL JOIN"},
	"not":   {"", "NOT"},
	"set":   {"UNION", "UNION ALL", "INTERSECT", "INTERSECT ALL", "EXCEPT", "EXCEPT ALL"},
	"frame": {
		"", "ROWS 2 PRECEDING", "ROWS BETWEEN 1 PRECEDING AND 1 FOLLOWING",
		"ROWS BETWEEN CURRENT ROW AND UNBOUNDED FOLLOWING",
	},
	"running": {"sum(@money)", "count(*)", "max(@date)", "avg(@money)", "first_value(@text)", "last_value(@money)"},
}

// queryShapes are the kinds of queries, each after the aliases that its expressions may use.
var queryShapes = [][2]string{
	{"c o", `SELECT c.region, sum(o.total) AS a, {aggregate} AS b
		FROM orders o JOIN customers c ON c.id = o.customer {where} GROUP BY c.region`},
	{"c o l", `SELECT o.no, l.pos, {any} AS a, {any} AS b
		FROM orders o {join} lines l ON l.shop = o.shop AND l.no = o.no {join} customers c ON c.id = o.customer {and}`},
	{"l", `SELECT * FROM lines l {where}`},
	{"c", `SELECT * FROM customers c {where}`},
	{"o", `SELECT * FROM orders o {where}`},
	{"o", `SELECT o.shop, o.no, {any} AS a, {any} AS b, {money} AS c FROM orders o {where}`},
	{"l", `SELECT {aggregate} AS a, {aggregate} AS b, {aggregate} AS c FROM lines l {where}`},
	{"c", `SELECT {key} AS k, {aggregate} AS a, {aggregate} AS b FROM customers c GROUP BY 1`},
	{"o", `SELECT {key} AS k, sum(o.total) AS a FROM orders o GROUP BY 1 HAVING sum({money}) > 10`},
	{"c o", `SELECT o.shop, o.no, {any} AS a FROM orders o {join} customers c ON c.id = o.customer {and} {where}`},
	{"o l", `SELECT shop, no, sum(l.price * l.quantity) AS a, {aggregate} AS b
		FROM orders o {join} lines l USING (shop, no) GROUP BY shop, no`},
	{"l", `SELECT DISTINCT {key} AS a, {key} AS b FROM lines l {where}`},
	{"o", `SELECT o.no, {money} AS a FROM orders o
		WHERE o.customer {not} IN (SELECT c.id FROM customers c WHERE c.credit > 30)`},
	{"c", `SELECT c.id, {any} AS a FROM customers c
		WHERE {not} EXISTS (SELECT 1 FROM orders o WHERE o.customer = c.id AND o.total > c.credit) {and}`},
	{"o", `SELECT c.id, (SELECT {aggregate} FROM orders o WHERE o.customer = c.id {and}) AS a FROM customers c`},
	{"o", `SELECT o.shop, o.no, o.total FROM orders o WHERE {money} > (SELECT avg(l.price) FROM lines l)`},
	{"o", `SELECT {int} AS a FROM orders o {where} {set} SELECT l.quantity FROM lines l`},
	{"o", `SELECT o.shop, o.no, {running} OVER (PARTITION BY {key} ORDER BY o.placed, o.shop, o.no {frame}) AS a
		FROM orders o`},
	{"l", `SELECT l.no, lag({money}) OVER w AS a, lead({date}, 2) OVER w AS b FROM lines l
		WINDOW w AS (PARTITION BY l.shop ORDER BY l.no, l.pos)`},
	{"o", `SELECT o.no, sum({money}) OVER (ORDER BY o.due RANGE INTERVAL '10 days' PRECEDING) AS a FROM orders o`},
	{"o", `SELECT * FROM (SELECT o.no, o.total, rank() OVER (PARTITION BY {key} ORDER BY {money} DESC) AS r
		FROM orders o) q WHERE r <= 2`},
	{"c", `SELECT c.id, {any} AS a FROM customers c ORDER BY {money} DESC NULLS LAST, c.id LIMIT 4`},
	{"l", `SELECT {key} AS k, string_agg(l.sku, ',' ORDER BY l.shop, l.no, l.pos) AS a,
		array_agg({money} ORDER BY l.shop, l.no, l.pos) AS b FROM lines l GROUP BY 1`},
	{"o", `WITH spent AS (SELECT o.customer, count(*) AS n, sum({money}) AS total FROM orders o GROUP BY 1)
		SELECT s.n, sum(s.total) AS a, max(c.since) AS b
		FROM spent s {join} customers c ON c.id = s.customer GROUP BY s.n`},
	{"o", `SELECT DISTINCT ON (o.customer) o.customer, {any} AS a FROM orders o
		ORDER BY o.customer, o.placed DESC, o.shop, o.no`},
}

var queryPlaceholder = regexp.MustCompile(`\{[a-z]+\}|@[a-z]+`)

// generateQuery returns a random query of the nth shape, which is valid in Ottla and in PostgreSQL.
func generateQuery(r *rand.Rand, n int) string {
	shape := queryShapes[n%len(queryShapes)]
	return strings.Join(strings.Fields(expandQuery(r, strings.Fields(shape[0]), shape[1], 0)), " ")
}

func expandQuery(r *rand.Rand, aliases []string, text string, depth int) string {
	const maxDepth = 3
	return queryPlaceholder.ReplaceAllStringFunc(text, func(name string) string {
		if typ, isColumn := strings.CutPrefix(name, "@"); isColumn {
			alias := pick(r, aliases...)
			column := pick(r, columnsByType[alias][typ]...)
			if strings.Contains(column, "(") {
				return column
			}
			return alias + "." + column
		}
		alternatives := queryRules[strings.Trim(name, "{}")]
		if depth >= maxDepth {
			alternatives = alternatives[:2]
		}
		return expandQuery(r, aliases, pick(r, alternatives...), depth+1)
	})
}

func pick(r *rand.Rand, alternatives ...string) string {
	return alternatives[r.IntN(len(alternatives))]
}
