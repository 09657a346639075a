package sql_test

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// A generator expands a grammar. In a rule, {name} is a random alternative of another rule, and
// «a¦b» is a for Ottla and b for PostgreSQL. Both get the same text wherever the dialects agree.
type generator struct {
	*rand.Rand
	tables []string // the aliases that @ may stand for
	plain  bool     // each value is written in the usual way for its type
}

// The first line of a rule for expressions has the leaves.
var grammar = map[string]string{
	"int": `@i ## @j ## @i ## @id ## @_offset ## @_partition ## 0 ## 2 ## (-3) ## 7
		({int} + {int}) ## ({int} - {int} * {int}) ## («div(¦(»{int}«,¦ /» nullif({int}, 0))::bigint) ## ({int} % nullif({int}, 0)) ## abs({int}) ## (- {int})
		length({text}) ## coalesce({int}, {int}) ## nullif({int}, {int}) ## ({float})::bigint ## cardinality(@tags) ## ({bool})::int
		CASE WHEN {bool} THEN {int} WHEN {bool} THEN {int} END ## CASE {int} WHEN 1 THEN {int} WHEN {int} THEN 5 ELSE {int} END
		(@addr->'geo'->>'zip')::bigint ## CAST(({int})::text AS bigint)`,
	"float": `@d ## @d ## «@addr.geo.lat¦(@addr#>>'{geo,lat}')::float8» ## 1.5::float8 ## 2::float8
		(«@a + 0¦@a») ## («@k¦@k::float8» / 2) ## abs(@a) ## ({float} + {int}) ## ({float} * {float}) ## ({float} - {float}) ## ({float} / 4) ## abs({float}) ## floor({float}) ## ceil({float})
		round({float}) ## round(({float})::numeric, 1)::float8 ## floor({int}) ## coalesce({float}, {float}) ## CAST({int} AS double precision)
		extract({field} FROM {time})::float8 ## extract(epoch FROM {time} - {time})::float8 ## CASE WHEN {bool} THEN {float} ELSE {float} END`,
	"field": `year ## quarter ## month ## week ## day ## dow ## isodow ## doy ## hour ## minute ## isoyear ## milliseconds`,
	"text": `@s ## @s ## @S ## @"first name" ## @_key ## «@addr.city¦(@addr->>'city')» ## @tags[1] ## @tags[2] ## 'a'::text ## ''::text ## 'Zoë'::text
		({text} || {text}) ## ({text} || {int}) ## lower({text}) ## upper({text}) ## trim({text}) ## trim(LEADING 'a ' FROM {text}) ## rtrim({text}, 'bë')
		substring({text} FROM {small} FOR {count}) ## substring({text}, {small}) ## substring({text} FROM {regexp}) ## replace({text}, {text}, {text})
		split_part({text}, {separator}, {position}) ## (regexp_match({text}, {regexp}))[1] ## (string_to_array({text}, {separator}))[2]
		({int})::text ## ({bool})::text ## (@d)::text ## ({time})::timestamp::text ## to_char({time}, {format}) ## coalesce({text}, {text}) ## nullif({text}, {text})
		(@addr->>'city') ## (@addr->'list'->>{small}) ## CASE WHEN {bool} THEN {text} ELSE {text} END ## ({time} - {time})::text
		«@_timestamp::text¦@_timestamp::timestamptz::text»`,
	"small":     `0 ## 1 ## 2 ## 3 ## -1 ## -2`,
	"count":     `0 ## 1 ## 2 ## 5`,
	"position":  `1 ## 2 ## -1 ## 4`,
	"separator": `' ' ## 'a' ## ',' ## '' ## 'ë'`,
	"regexp":    `'^a' ## '(.)b' ## '[a-z]+' ## '(x)|(a)' ## '.$' ## '\d+' ## 'a.b' ## '日.'`,
	"pattern":   `'a%' ## '%b' ## '%a%b%' ## '_' ## '%_ë' ## '%' ## '' ## 'A_%' ## '%\%' ## '%\_%' ## '__語' ## '%!%' ESCAPE '!' ## 'ZOË'`,
	"format": `'YYYY-MM-DD HH24:MI:SS.MS' ## 'Dy, FMDD Mon YY' ## 'Month DAY' ## 'HH12:MI am' ## 'IYYY-IW-ID "Q"Q ` +
		`DDD D' ## 'FMMonth FMHH24'`,
	"time": `@_timestamp ## «@at::timestamp¦@at» ## «@ms::timestamp¦@ms» ## TIMESTAMP '2026-01-01 00:00:10' ## TIMESTAMP '2024-02-29T23:59:59.5'
		(@moment::timestamp) ## (@moment + {interval})::timestamp ## ({time} + {interval}) ## ({time} - {interval} * {small}) ## date_trunc({unit}, {time}) ## coalesce({time}, {time})
		to_timestamp(@id * 86400.5)::timestamp ## to_timestamp(to_char({time}, 'DD/MM/YYYY HH24:MI'), 'DD/MM/YYYY HH24:MI')::timestamp`,
	"interval": `INTERVAL '5 seconds' ## INTERVAL '1.5 hours' ## INTERVAL '2 days 03:00:00' ## INTERVAL '250 ms' ## ` +
		`INTERVAL '-1 week' ## INTERVAL '3' MINUTE`,
	"unit": `'second' ## 'minute' ## 'hour' ## 'day' ## 'week' ## 'month' ## 'quarter' ## 'year'`,
	"op":   `= ## <> ## < ## <= ## > ## >= ## !=`,
	"not":  ` ## NOT`,
	"bool": `@b ## (@i > 0) ## (@s IS NOT NULL) ## (@_partition {op} 1) ## (@_offset {op} 6) ## (4 {op} @_offset) ## (@_timestamp {op} '2026-01-01 00:00:10') ## true
		({int} {op} {int}) ## ({float} {op} {int}) ## ({text} {op} {text}) ## ({time} {op} {time}) ## ({bool} {op} {bool}) ## (NOT {bool})
		({bool} AND {bool}) ## ({bool} OR {bool} AND NOT {bool}) ## ({any} IS {not} NULL) ## ({bool} IS {not} TRUE) ## ({bool} IS {not} FALSE)
		({int} IS {not} DISTINCT FROM {float}) ## ({int} {not} BETWEEN {int} AND {int}) ## ({int} {not} IN (1, 2, {int})) ## ({int} {not} IN (0, NULL))
		({text} {not} IN ('a', 'Zoë')) ## ({text} {not} LIKE {pattern}) ## ({text} {not} ILIKE {pattern}) ## ({text} ~ {regexp}) ## ({text} !~* {regexp})
		(@a {op} 2) ## (@a + 1 < 5) ## (@k {not} IN (1, 2, 3)) ## (@k = '3') ## (NOT @flag) ## (@flag = true) ## (@moment {op} '2026-01-01 00:00:10')
		«(@m = '3')¦(@m = '3'::jsonb)» ## (@m IS NULL) ## (@moment {op} @_timestamp) ## (@a {op} ({float})::float8)`,
	"any": `{int} ## {float} ## {text} ## {bool} ## {time}`,
	"key": `@i ## @s ## @b ## @d ## @m ## @j ## @addr ## @tags ## {any}`,
	"agg": `count(*) ## count({any}) ## count(DISTINCT {key}) ## sum({int}) ## sum({float}) ## sum(DISTINCT {int}) ## avg({int}) ## avg(DISTINCT {float})
		min({int}) ## max({float}) ## min({text}) ## max({text}) ## max({time}) ## count(*) FILTER (WHERE {bool}) ## sum({int}) FILTER (WHERE {bool})
		sum(@a) ## avg(@a) ## bool_and(@flag) ## (count(*) * 2 + max({int})) ## sum(@_timestamp - TIMESTAMP '2026-01-01')`,
	"where": ` ## WHERE {bool} ## WHERE {bool} AND {bool}`,
	"dir":   ` ## DESC ## ASC NULLS FIRST ## DESC NULLS LAST`,
	"limit": ` ## LIMIT 5 ## LIMIT 7 OFFSET 3 ## OFFSET 20 ## LIMIT 0 ## LIMIT 1`,
	"join":  `JOIN ## LEFT JOIN ## RIGHT JOIN ## FULL JOIN`,
	"equal": `x.i = y.i ## y.j = x.i + 1 ## x.s = y.s ## x.d = y.i ## x.m = y.m ## x.k = y.k ## x.k = y.j ## x.i = y.j AND x.b = y.b`,
	"and":   ` ## AND {bool} ## AND x.id < y.id`,
	"rank":  `rank ## dense_rank`,
	"cut":   `<= 2 ## < 4 ## = 1 ## = 2 ## > 3 ## <= 0 ## BETWEEN 2 AND 3`,
	"near": `y._timestamp BETWEEN x._timestamp AND x._timestamp + INTERVAL '3 seconds' ## x._timestamp > ` +
		`y._timestamp - INTERVAL '2 seconds' AND x._timestamp - y._timestamp < INTERVAL '4 seconds' ## «y.ms ` +
		`BETWEEN x.ms + 1000 AND x.ms + 5000¦y.ms BETWEEN x.ms + INTERVAL '1 s' AND x.ms + INTERVAL '5 s'»`,
	"windows": `«TUMBLE(t, _timestamp, INTERVAL '5 seconds')¦hop(5000, 5000)» ## «HOP(t, _timestamp, ` +
		`INTERVAL '2 seconds', INTERVAL '5 seconds')¦hop(2000, 5000)» ## «HOP(t, _timestamp, ` +
		`INTERVAL '4 seconds', INTERVAL '1 second')¦hop(4000, 1000)» ## «TUMBLE((SELECT *, _key, ` +
		`_partition, _offset, _timestamp FROM t WHERE moment IS NOT NULL), moment, ` +
		`INTERVAL '3 seconds')¦tumble_at(3000)» ## «SESSION(t, _timestamp, INTERVAL '2 seconds', ` +
		`b)¦session(2000)» ## «SESSION(t, _timestamp, INTERVAL '1 second', b)¦session(1000)»`,
}

// A shape is a kind of query. If it is ordered, its ORDER BY decides the order of all rows.
type shape struct {
	name, tables, text string
	ordered, stateful  bool
}

var shapes = []shape{
	{"expressions", "x", `SELECT id, {any}, {any}, {any}, {bool} FROM t x`, false, false},
	{"filter", "x", `SELECT id, {key} FROM t x WHERE {bool} AND {bool}`, false, false},
	{
		"order", "x", `SELECT {any} AS c1, {any} AS c2, id FROM t x {where} ORDER BY c1 {dir}, 2 {dir}, id {limit}`,
		true, true,
	},
	{
		"hidden order", "x", `SELECT id FROM t x ORDER BY ({any}) IS NULL, s {dir}, x.i + x.j {dir}, id DESC {limit}`,
		true, true,
	},
	{"total", "x", `SELECT {agg}, {agg}, {agg} FROM t x {where}`, false, true},
	{"group", "x", `SELECT {key} AS k1, {key} AS k2, {agg}, {agg} FROM t x {where} GROUP BY k1, 2`, false, true},
	{
		"having",
		"x",
		`SELECT i % 3 + 1 AS k, {agg} AS v FROM t x GROUP BY i % 3 HAVING count(*) > {count} ORDER BY v {dir}, k {limit}`,
		true,
		true,
	},
	{"distinct", "x", `SELECT DISTINCT {key}, {key} FROM t x {where}`, false, true},
	{
		"regroup",
		"x",
		`WITH g AS (SELECT {key} AS k, count(*) AS n, max({int}) AS v FROM t x GROUP BY 1) SELECT n, count(*), ` +
			`min(v), max(v), sum(v), avg(v), count(DISTINCT v), sum(DISTINCT v) FROM g GROUP BY n`,
		false,
		true,
	},
	{"join", "x y", `SELECT x.id, y.id, {any} FROM t x {join} u y ON {equal} {and} {where}`, false, true},
	{
		"comma join", "x y z", `SELECT x.id, y.id, z.id FROM t x, u y, u z WHERE {equal} AND z.j = y.i AND {bool}`,
		false, true,
	},
	{
		"two joins",
		"x y z",
		`SELECT x.id, y.id, z.id FROM t x {join} u y ON {equal} {join} u z ON z.i = y.j {and} {where}`,
		false,
		true,
	},
	{
		"join of subqueries",
		"x y",
		`SELECT x.id, y.one, {any} FROM (SELECT «*, _key, _partition, _offset, ` +
			`_timestamp¦*» FROM t WHERE i > 0) x {join} (SELECT «*, _key, _partition, _offset, _timestamp¦*», ` +
			`1 AS one FROM u ORDER BY id LIMIT 9) y ON {equal} {where}`,
		false,
		true,
	},
	{"interval join", "x y", `SELECT x.id, y.id FROM t x {join} u y ON x.b = y.b AND {near} {where}`, false, true},
	{
		"windows of a join",
		"x y",
		`SELECT window_end, count(*) FROM «TUMBLE((SELECT x._timestamp AS at FROM t x {join} u y ON x.b = y.b AND ` +
			`y._timestamp BETWEEN x._timestamp AND x._timestamp + INTERVAL '9 seconds'), at, INTERVAL '2 seconds')¦» ` +
			`WHERE at IS NOT NULL GROUP BY 1`,
		false,
		true,
	},
	{
		"windows",
		"x",
		`SELECT window_start, window_end, b, {agg}, {agg} FROM {windows} x {where} GROUP BY window_start, window_end, b`,
		false,
		true,
	},
	{"window start", "x", `SELECT window_start, {agg} FROM {windows} x GROUP BY window_start`, false, true},
	{"window rows", "x", `SELECT id, window_start, window_end FROM {windows} x {where}`, false, false},
	{
		"window join",
		"x",
		`SELECT x.e, x.n, y.e, y.n FROM (SELECT window_end AS e, ` +
			`count(*) AS n FROM {windows} x GROUP BY 1) x {join} (SELECT window_end AS e, ` +
			`max(i) AS n FROM {windows} x {where} GROUP BY 1) y ON x.e = y.e`,
		false,
		true,
	},
	{
		"window ranks",
		"x",
		`SELECT * FROM (SELECT window_end, i, {rank}() OVER (PARTITION BY window_end ORDER BY count(*) {dir}) AS r ` +
			`FROM {windows} x GROUP BY window_end, i) q WHERE r {cut}`,
		false,
		true,
	},
	{
		"ranks",
		"x",
		`SELECT id, {rank}() OVER (PARTITION BY {key} ORDER BY {any} {dir}), ` +
			`row_number() OVER (ORDER BY {any} {dir}, _partition, _offset) FROM t x {where}`,
		false,
		true,
	},
	{
		"top ranks",
		"x",
		`SELECT id, r FROM (SELECT id, {rank}() OVER (PARTITION BY b ORDER BY {int} {dir}) AS r FROM t x) q WHERE r {cut}`,
		false,
		true,
	},
	{
		"top rows",
		"x",
		`SELECT id FROM (SELECT id, row_number() OVER (PARTITION BY {key} ORDER BY {any} {dir}, id DESC) AS r FROM t x) q WHERE r {cut}`,
		false,
		true,
	},
	{
		"top groups",
		"x",
		`SELECT n, r FROM (SELECT count(*) AS n, {rank}() OVER (PARTITION BY b ORDER BY count(*) {dir}) AS r FROM t ` +
			`x GROUP BY b, i) q WHERE r {cut}`,
		false,
		true,
	},
	{
		"union",
		"x",
		`SELECT v, count(*) FROM (SELECT {int} AS v, _offset AS o FROM t x {where} UNION ALL SELECT {int}, ` +
			`_offset FROM u x UNION ALL SELECT 1, 2) q WHERE o {op} 4 GROUP BY v`,
		false,
		true,
	},
	{
		"union distinct", "x",
		`SELECT {text} AS v FROM t x UNION SELECT {text} FROM u x {where} ORDER BY v {dir} {limit}`, true, true,
	},
	{"unnest", "x", `SELECT id, tag FROM t x, unnest(x.tags) AS tag WHERE tag IS NULL OR {bool}`, false, false},
	{
		"outer unnest", "x", `SELECT e.tag, {agg} FROM t x LEFT JOIN unnest(x.tags) AS e(tag) ON true GROUP BY 1`,
		false, true,
	},
}

var (
	placeholder = regexp.MustCompile(`\{[a-z]+\}`)
	dialects    = regexp.MustCompile(`«([^¦]*)¦([^»]*)»`)
	alternative = regexp.MustCompile(`##|\n`)
)

func (g *generator) expand(text string, depth int) string {
	// One alias for a whole alternative keeps both of its dialects the same.
	text = strings.ReplaceAll(text, "@", g.tables[g.IntN(len(g.tables))]+".")
	return placeholder.ReplaceAllStringFunc(text, func(name string) string {
		rule := grammar[strings.Trim(name, "{}")]
		if depth >= 4 || depth > 0 && g.IntN(4) == 0 {
			rule, _, _ = strings.Cut(rule, "\n")
		}
		all := alternative.Split(rule, -1)
		return g.expand(strings.TrimSpace(all[g.IntN(len(all))]), depth+1)
	})
}

// query returns "" for PostgreSQL if the shape has no counterpart there.
func (g *generator) query(s shape) (ottla, postgres string) {
	g.tables = strings.Fields(s.tables)
	text := g.expand(s.text, 0)
	ottla = dialects.ReplaceAllString(text, "$1")
	if strings.Contains(text, "¦»") {
		return ottla, ""
	}
	return ottla, dialects.ReplaceAllString(text, "$2")
}

// disorder is the most by which a generated record's time is behind that of an earlier one.
const disorder = 3 * time.Second

func (g *generator) pick(alternatives ...string) string {
	return alternatives[g.IntN(len(alternatives))]
}

// spelling picks a way to write a value. The first is the usual one.
func (g *generator) spelling(all ...string) string {
	picked := g.pick(all...) // a plain generator picks too, so that it has the same values
	if g.plain {
		return all[0]
	}
	return picked
}

func (g *generator) spelled(number string) string { return g.spelling(number, strconv.Quote(number)) }

func (g *generator) spelledBoolean(b bool) string {
	return g.spelling(fmt.Sprint(b), fmt.Sprintf(`"%t"`, b), map[bool]string{false: "0", true: "1"}[b])
}

func (g *generator) spelledTime(at time.Time) string {
	return g.spelling(
		at.Format(`"2006-01-02T15:04:05.000Z"`),
		at.Format(`"2006-01-02 15:04:05.999"`),
		at.In(time.FixedZone("", -5*3600)).Format(`"2006-01-02T15:04:05.999Z07:00"`),
		fmt.Sprintf("%d.%03d", at.Unix(), at.UnixMilli()%1000),
		fmt.Sprint(at.UnixMilli()),
		fmt.Sprintf(`"%d"`, at.UnixMilli()),
		fmt.Sprint(at.UnixMicro()),
		fmt.Sprint(at.UnixNano()),
	)
}

// records returns messy records in three partitions.
func (g *generator) records(n int) (all []*kgo.Record) {
	texts := []string{
		`"a"`, `"ab"`, `"A b"`, `""`, `" a,b "`, `"Zoë"`, `"zo\u00eb"`, `"日本語"`, `"\ud83d\ude00"`, `"50%"`, `"a_b"`,
		`"a\nb"`, `"\"q\""`, `"12"`, `"～"`,
	}
	var offsets [3]int64
	for id := range n {
		at := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC).
			Add(time.Duration(id-8)*500*time.Millisecond - time.Duration(g.IntN(4))*disorder/3)
		members := []string{fmt.Sprintf(`"id": %d`, id)}
		add := func(name, v string) {
			switch g.IntN(8) {
			case 0:
			case 1:
				members = append(members, `"`+name+`":null`)
			default:
				members = append(members, `"`+name+`":`+v)
			}
		}
		float := func() string { return strconv.FormatFloat(float64(g.IntN(25)-8)/4, 'f', 2, 64) }
		add("i", strconv.Itoa(g.IntN(7)-2))
		add("j", strconv.Itoa(g.IntN(12)))
		add("d", float())
		add("s", g.pick(texts...))
		add("first name", g.pick(texts...))
		add("b", g.pick("true", "false"))
		add("ms", strconv.FormatInt(at.UnixMilli(), 10))
		add("at", `"`+at.Format(time.RFC3339Nano)+`"`)
		add("a", g.spelled(float()))
		add("k", g.spelled(strconv.Itoa(g.IntN(6))))
		add("flag", g.spelledBoolean(g.IntN(2) == 0))
		add("moment", g.spelledTime(at))
		add("m", g.pick("3", "3.0", "2.5", "-1", `"x"`, "true", "[1, 2]", "[1,2.0]", `{"a":1,"b":2}`,
			`{"b":2, "a":1}`))
		add("tags", g.pick("[]", `["a"]`, `["a", null, "b"]`, "["+g.pick(texts...)+","+g.pick(texts...)+"]"))
		add(
			"addr",
			g.pick(
				"{}", `{"city": "a"}`,
				"7", fmt.Sprintf(`{"geo":{"lat":%s,"zip":"%d"},"city":%s,"list":[1,"two",null]}`,
					float(), g.IntN(3), g.pick(texts...)),
			),
		)
		g.Shuffle(len(members), func(i, j int) { members[i], members[j] = members[j], members[i] })
		r := &kgo.Record{
			Partition: int32(g.IntN(3)),
			Timestamp: at,
			Value:     []byte("{" + strings.Join(members, g.pick(",", " ,\n")) + "}"),
		}
		r.Offset = offsets[r.Partition]
		if g.IntN(3) > 0 {
			r.Key = []byte(g.pick("a", "k1", "Zoë"))
		}
		offsets[r.Partition]++
		if g.IntN(20) == 0 {
			r.Value = nil
		}
		all = append(all, r)
	}
	return all
}

// breakRecords turns some records into tombstones, and returns the topics with broken values in their place.
func (g *generator) breakRecords(data topics) topics {
	broken := topics{}
	for _, topic := range []string{"t", "u"} {
		for i, r := range data[topic] {
			copied := *r
			if whole := string(r.Value); whole != "" && i%8 == 3 {
				copied.Value = []byte(g.pick("text", "[1]", whole[:len(whole)-1], whole+"}"))
				r.Value = nil
			}
			broken[topic] = append(broken[topic], &copied)
		}
	}
	return broken
}

func newGenerator(seed uint64) (*generator, topics) {
	g := &generator{Rand: rand.New(rand.NewPCG(seed, 0))}
	return g, topics{"t": g.records(60), "u": g.records(30)}
}

// plainTopics returns the topics of newGenerator with each value in its usual form.
func plainTopics(seed uint64) topics {
	g := &generator{Rand: rand.New(rand.NewPCG(seed, 0)), plain: true}
	return topics{"t": g.records(60), "u": g.records(30)}
}
