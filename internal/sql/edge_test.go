package sql_test

import (
	"fmt"
	"strings"
	"testing"
)

func TestValuesThatLookAlikeStayApart(t *testing.T) {
	data := topics{
		"p": jsonTopic(`{"price": 1.2, "n": 1, "tags": ["a", "b"]}`, `{"price": 1.4, "n": 2, "tags": ["a", "c"]}`),
		"s": jsonTopic(`{"a": 1}`, `{"b": null, "a": 1}`, `{"a": 1, "b": 2}`, `{}`, `text`),
		"big": jsonTopic(
			`{"n": 18446744073709551615}`,
			`{"n": 18446744073709551614}`,
			`{"n": 18446744073709551615}`,
			`{"n": 9223372036854775808}`,
			`{"n": 9223372036854775807}`,
			`{"n": -9223372036854775809}`,
			`{"n": -9223372036854775808}`,
		),
	}
	for query, want := range map[string]string{
		`SELECT price::bigint, count(*) FROM p GROUP BY price`:           `1 1; 1 1`,
		`SELECT price::bigint AS price, count(*) FROM p GROUP BY price`:  `1 2`,
		`SELECT tags[1], count(*) FROM p GROUP BY tags`:                  `"a" 1; "a" 1`,
		`SELECT 6 / (n - 2) FROM p LIMIT 1`:                              `-6`,
		`SELECT count(*) FROM (SELECT DISTINCT * FROM s) q`:              `3`,
		`SELECT count(*) FROM (SELECT * FROM s UNION SELECT * FROM s) q`: `3`,
		`SELECT n, count(*) FROM big GROUP BY n ORDER BY n`: `-9223372036854775809 1; -9223372036854775808 1; 9223372036854775807 1; ` +
			`9223372036854775808 1; 18446744073709551614 1; 18446744073709551615 2`,
		`SELECT _value->>'n', n::text, n + 0, n::float8 FROM big WHERE n = 18446744073709551614`: `"18446744073709551614" "18446744073709551614" 18446744073709551614 1.8446744073709552e+19`,
		`SELECT count(*) FROM big a JOIN big b ON a.n = b.n`:                                     `9`,
		`SELECT to_timestamp('2026-01-05', 'YYYY-MM-DD HH24:MI')`:                                `"2026-01-05T00:00:00.000Z"`,
	} {
		for _, s := range setups {
			s.strict = true
			if got := s.must(t, data, query).String(); got != want {
				t.Errorf("%s, %+v\n got %s\nwant %s", query, s, got, want)
			}
		}
	}
}

func TestLargeComputedTextEndsABatch(t *testing.T) {
	data := topics{"t": jsonTopic(`{"s": "` + strings.Repeat("x", 1<<20) + `", "a": [1,2,3,4,5,6,7,8,9,10]}`)}
	r := setup{}.must(t, data, `SELECT s || e FROM t w, unnest(w.a) e`)
	if len(r.changes) != 10 || r.writes != 3 || !strings.HasSuffix(r.changes[9].Value[0].S, "x10") {
		t.Errorf("%d rows in %d batches", len(r.changes), r.writes)
	}
}

func TestLiveWindowsSurviveOddRecords(t *testing.T) {
	const (
		tumble   = `SELECT min(ms), count(*) FROM TUMBLE(t, ms, INTERVAL '10 ms') GROUP BY window_end`
		sessions = `SELECT min(ms), count(*) FROM SESSION(t, ms, INTERVAL '10 ms', ms % 2) GROUP BY window_start, window_end`
	)
	for _, c := range []struct{ query, times, want, warning string }{
		{sessions, "0 13 10 91", "0 1; 13 1", "1 row was late"},
		{sessions, "0 13 12 91", "0 1; 12 1; 13 1", ""},
		{sessions, "0 21 12 6 91", "0 1; 12 1; 21 1", "1 row was late"},
		{sessions, "0 1 9 17 25 3 91", "0 1; 1 5", ""},
		{tumble, "1 0:7980000000000 2 10 20", "1 2; 10 1", "more than a minute in the future (partition 0, offset 1)"},
		{tumble, "0:7980000000000 0:7980000000010", "", "in the future"},
		{tumble, "1 25 2", "1 1", "the watermark of t is 1970-01-01T00:00:00.025Z, set by partition 0, offset 1"},
		{tumble + " ORDER BY window_end", "1 10 20", "1 1; 10 1", ""},
		{tumble + ", ms ORDER BY window_end, ms DESC LIMIT 3 OFFSET 1", "1 2 10 11 12 20 30", "1 1; 12 1; 11 1", ""},
	} {
		for _, s := range setups {
			s.follow = true
			s.stayBusy = true
			r := s.must(t, topics{"t": timed(c.times)}, c.query)
			warnings := fmt.Sprint(r.warnings)
			if r.String() != c.want || r.retracts || !strings.Contains(warnings, c.warning) ||
				c.warning == "" && len(r.warnings) > 0 {
				t.Errorf("%s over %s, %+v\n got %s %s\nwant %s %s", c.query, c.times, s, r, warnings, c.want, c.warning)
			}
		}
	}
}

func TestLikelyMistakesGetOneWarning(t *testing.T) {
	data := topics{"t": jsonTopic(
		`{"at": "2026-11-01T01:00:00Z", "sec": 1793494800, "addr": {"zip": null}, "items": [{"sku": "A"}, {}]}`,
		`{"at": "2026-11-01T03:00:00Z", "sec": 1793494801, "addr": {"city": "Oslo"}}`)}
	for query, want := range map[string]string{
		`SELECT 1 FROM t WHERE at::text > '2026-11-01 02:00'`: "differed from that for timestamps 1 time; " +
			"cast the field with ::timestamp",
		`SELECT 1 FROM t WHERE '2026-11-01T02:00:00Z' < at::text`:         "",
		`SELECT 1 FROM t WHERE coalesce(_timestamp, _key) < '2026-13-45'`: "not a valid time",
		`SELECT 1 FROM t WHERE _value > 0`:                                "cast the field with ::numeric",
		`SELECT 1 FROM t WHERE addr->>'ctiy' = 'Oslo'`:                    "no object had the member ctiy, so addr->>'ctiy' was always NULL",
		`SELECT addr->>'city', addr->'zip' FROM t`:                        "",
		`SELECT i.skuu FROM t, unnest(t.items) i`:                         "no object had the member skuu",
		`SELECT i.SKU FROM t, unnest(t.items) i`:                          "",
		`SELECT _headers.trace-sec FROM t`:                                "a name with a hyphen needs double quotes",
		`SELECT items[0].sku FROM t`:                                      "the first element is [1]",
		`SELECT key FROM t`:                                               "did you mean _key?",
		`SELECT 1 FROM t WHERE at = "paid"`:                               "single quotes for text",
		`SELECT (sec / 10)::timestamp FROM t`:                             "convert seconds with to_timestamp",
		`SELECT 1 FROM HOP(t, at, INTERVAL '2 s', INTERVAL '1 s')`:        "HOP(table, time, slide, size)",
	} {
		got := setup{lenient: true}.must(t, data, query).warnings
		if len(got) != min(len(want), 1) || !strings.Contains(fmt.Sprint(got), want) {
			t.Errorf("%s\n got %q\nwant %s", query, got, want)
		}
	}
}
