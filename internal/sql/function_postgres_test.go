package sql_test

import (
	"strconv"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/data/value"
)

// edgeValues has the values that replace each placeholder in a call. A call is made with all combinations.
func edgeValues() map[string][]string {
	return map[string][]string{
		"$n": {"0.0", "1.0", "-2.5", "0.045", "1234.5678", "99999999999999999999.95"},
		"$f": {"0::float8", "-2.5::float8", "0.7::float8", "1000::float8"},
		"$i": {"-2", "0", "1", "3", "9"},
		"$s": {"''", "'a'", "'aZ ë1a'", "NULL::text"},
		"$t": {
			"TIMESTAMP '2024-02-29 23:59:58.123456'",
			"TIMESTAMP '1969-12-31 00:00:00.5'",
			"TIMESTAMP '2000-12-31 12:00'",
			"TIMESTAMP '2026-10-25 00:30'",
		},
		"$v": {"INTERVAL '14 mon 35 days 27:01:02.5'", "INTERVAL '-1 mon 1 hour'", "INTERVAL '15 minutes'"},
		"$u": {
			"'microseconds'", "'milliseconds'", "'second'", "'hour'", "'day'", "'month'", "'quarter'", "'year'",
			"'decade'", "'century'", "'millennium'",
		},
		"$a": {"ARRAY[1, NULL, 3]", "ARRAY[3]", "'{}'::int[]", "NULL::int[]"},
		"$j": {`'{"a": [1, {"b": "x"}], "c": 2}'::jsonb`, `'["a", 1]'::jsonb`, `'{"c": 2}'::jsonb`, `'"a"'::jsonb`},
		"$p": {"'a'", "'a*'", "'(a)|Z'", "'^.'", "''", "'a|aZ'", "'a.*?'", "'a?(aZ)?'"},
		"$l": {"'9,999.99'", "'FM9,990.00'", "'0999'", "'FM99.99'", "'99G999D9'", "'FM000'", "'999'"},
		"$c": {"i", "n", "n::numeric(10,3)", "i::bigint"},
	}
}

// Each call is cast to text in both systems. If PostgreSQL fails, Ottla must fail or return NULL.
const comparedCalls = `
abs($n); floor($n); ceil($n); round($n); trunc($n); sign($n); round($n, $i); trunc($n, $i); scale($n); -($n)
round($f); floor($f); trunc($f); sign($f); sqrt($n); ln($n); log($n); log($n, $n); exp($n / 100); power($n / 7, $i)
power(1.05, $n / 100); power($i, $i); sqrt($f); cbrt($f); ln($f); exp($f); log($f); power($f, $f); asin($f); tan($f)
mod($n, $n); mod($i, $i); div($n, $n); width_bucket($n, $i, 5, 3); greatest($n, $i, NULL); least($s, $s); $i & 6
concat($s, $i, true); concat_ws($s, $s, 1.5); format('%s|%-4s|%L|%1$3s%%', $s, $i, $s); left($s, $i); right($s, $i)
lpad($s, $i, $s); rpad($s, $i); repeat($s, $i); reverse($s); strpos($s, $s); starts_with($s, $s); initcap($s)
translate($s, $s, 'xy'); overlay($s PLACING 'xy' FROM $i FOR $i); substring($s, $i, $i); ascii($s); chr($i + 64)
octet_length($s); md5($s); encode(sha256('a'), 'base64'); encode(decode(repeat('ab', $i * 19), 'hex'), 'base64')
regexp_replace($s, $p, '<\1\&>'); regexp_replace($s, $p, '-', 'gi'); regexp_count($s, $p); regexp_substr($s, $p)
regexp_like($s, $p, 'i'); array_to_string(regexp_split_to_array($s, $p), '|'); to_number('-1,234.56', 'S9,999.9')
date_trunc($u, $t); date_trunc($u, $v); date_trunc($u, $t::timestamptz, 'Europe/Oslo'); date_trunc('week', $t::date)
extract(epoch FROM $t); extract(epoch FROM $v); extract(second FROM $t::time); date_part($u, $t); date_part($u, $v)
date_bin($v, $t, $t); age($t, $t); justify_days($v); justify_hours($v); justify_interval($v); make_date(2024, $i, 30)
make_time($i, 0, 1.5); make_interval($i, 1, 1, 1, $i, 1, 0.25); to_char($t, 'YYYY-MM-DD HH12:MI:SS.US AM Dy IW')
to_timestamp($f + 0.000001); to_date('31 December 69', 'DD Month YY'); concat($t::timestamptz, $v)
to_timestamp('2026-11-01 12:15:01.5 AM', 'YYYY-MM-DD HH12:MI:SS.US AM')
$i = ANY($a); $i <> ALL($a); $i >= ALL($a); $i = ANY('{1,3}'); array_length($a, 1); array_position($a, $i)
array_to_string(array_append($a, $i), ',', '*'); array_to_string(array_cat($a, $a), ','); $a && $a; $a @> '{3}'
array_to_string(array_remove($a, NULL), ','); $j @> $j; $j ? 'a'; $j ?& ARRAY['a', 'c']; $j #>> '{a,-1,b}'
array_to_string($a || $a || $i || '{4}', ','); array_to_string($s::text || ARRAY['a'], ',', '*'); 'a'::bytea || 'b'
to_char($n, $l); to_char($i, $l); jsonb_typeof($j); jsonb_array_length($j); jsonb_extract_path_text($j, 'c'); json_build_object($s, $n)->>'a'
sum($c); avg($c); sum($c) / 4; stddev($c); var_pop($c); stddev_pop(DISTINCT $c); variance($c) FILTER (WHERE i = 5)
sum(i * $v); avg(i * $v); bit_and(i); bit_xor(i); bool_and(n > 0); corr(i, n); covar_samp(i, n); regr_intercept(i, n)
string_agg(s, s ORDER BY n DESC); array_to_string(array_agg(s ORDER BY i, n), ',', '*'); mode() WITHIN GROUP (ORDER BY s)
percentile_cont($f) WITHIN GROUP (ORDER BY $c); percentile_disc($f) WITHIN GROUP (ORDER BY $c DESC)
percentile_cont(0.3) WITHIN GROUP (ORDER BY i * INTERVAL '1 hour')`

const comparedRows = `(SELECT i::integer AS i, n::numeric AS n, s::text AS s FROM (
	SELECT 5 AS i, 1.25 AS n, 'b' AS s UNION ALL SELECT 7, -30.5, NULL UNION ALL SELECT 7, 1000.001, 'a'
	UNION ALL SELECT 13, NULL, 'b' UNION ALL SELECT NULL, 2.0, 'c') u) r`

func combinations(call string) (all []string) {
	at := strings.IndexByte(call, '$')
	if strings.HasPrefix(call, "format") { // its first $ is part of the format
		at = strings.LastIndex(call, " $") + 1
	}
	if at < 1 && !strings.HasPrefix(call, "$") {
		return []string{call}
	}
	for _, v := range edgeValues()[call[at:at+2]] {
		all = append(all, combinations(call[:at]+"("+v+")"+call[at+2:])...)
	}
	return all
}

// sameResult allows for zeros that are not printed, and for the last digits of doubles.
func sameResult(got value.Value, want *string) bool {
	if got.IsNull() || want == nil {
		return got.IsNull() && want == nil
	}
	if f, err := strconv.ParseFloat(*want, 64); err == nil && got.Kind == value.Double {
		return canonical(f) == canonical(got.Float())
	}
	if got.Kind == value.Numeric {
		got = got.WithPadding(true)
	}
	text, _ := value.Cast(got, value.Text)
	return text.S == *want || got.Kind == value.Timestamp && text.S+"+00" == *want
}

func TestFunctionsMatchPostgres(t *testing.T) {
	conn := startPostgres(t)
	compared := 0
	for pattern := range strings.FieldsFuncSeq(comparedCalls, func(r rune) bool { return r == ';' || r == '\n' }) {
		for _, call := range combinations(strings.TrimSpace(pattern)) {
			var want *string
			theirErr := conn.QueryRow(t.Context(), "SELECT ("+call+")::text FROM "+comparedRows+" LIMIT 1").Scan(&want)
			var got value.Value
			r, err := setup{}.run(t, nil, "SELECT "+call+" FROM "+comparedRows+" LIMIT 1")
			if err == nil {
				got = r.changes[0].Value[0]
			}
			if theirErr == nil {
				compared++
			}
			if theirErr == nil && err != nil || !sameResult(got, want) {
				if want == nil {
					want = new("NULL")
				}
				t.Errorf("%s\n got %s, %v\nwant %.100s, %v", call, got.Describe(), err, *want, theirErr)
				break
			}
		}
	}
	t.Logf("compared %d results", compared)
}
