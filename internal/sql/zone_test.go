package sql_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/engine/driver"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/test/suite"
)

func zoneNamed(t *testing.T, name string) value.SessionZone {
	t.Helper()
	zone, err := value.ParseSessionZone(name)
	must(t, err)
	return zone
}

// zoneQuery returns a query whose result depends on the session's zone, or that reads or writes a time by a format.
func (g typedExprs) zoneQuery() string {
	form := g.one(
		"{timestamptz}",
		"{timestamptz}::date",
		"{timestamptz}::timestamp",
		"{timestamptz}::time",
		"{date}::timestamptz",
		"{timestamp}::timestamptz", "{timestamp}::text::timestamptz", "{timestamptz} + {interval}",
		"{timestamptz} - {interval}",
		"{timestamptz} - {timestamp}",
		"{date} - {timestamptz}",
		"{date} AT TIME ZONE 'UTC'",
		"{timestamptz} < {timestamp}", "{date} >= {timestamptz}", "{date}::timestamptz IN ({date}, {timestamp})",
		"coalesce({timestamp}, {timestamptz})", "greatest({date}, {timestamptz})", "concat({timestamptz}, '')",
		"date_trunc('UNIT', {timestamptz})", "date_trunc('UNIT', {date})", "date_trunc('UNIT', {timestamp})",
		"date_trunc('UNIT', {timestamp}, 'Asia/Kathmandu')", "extract(FIELD FROM {timestamptz})",
		"date_part('FIELD', {timestamptz})", "age({timestamptz}, {timestamptz})", "age({date}, {date})",
		"age({timestamp}, {timestamptz})", "date_bin('5 hours', {timestamptz}, '2020-01-01')",
		"to_char({timestamptz}, 'FORMAT')", "to_char({date}, 'FORMAT')", "to_char({timestamp}, 'FORMAT')",
		"to_char({interval}, 'YYYY MM DD HH24:MI:SS')", "to_timestamp(to_char({timestamptz}, 'READ'), 'READ')",
		"to_date(to_char({timestamp}, 'READ'), 'READ')", "make_timestamptz(2026, 3, 29, 2, 30, 0)",
		"make_timestamptz(2026, 3, 29, 2, 30, 0, '-02:30')", "date({timestamptz})", "'epoch'::timestamptz",
		"'tomorrow 10:30'::timestamp - current_date", "age(current_date)", "'now'::date = 'today'",
		"(ARRAY[{timestamp}]::timestamptz[])[1]", "(ARRAY[{date}, {timestamptz}])[1]",
		"(SELECT max(d) FROM generate_series({date}, {date}, '1 month') d)",
	)
	readable := []string{
		"YYYY-MM-DD HH24:MI:SS", "YYYYMMDDHH24MI", "Mon DD, YYYY", "Mon DD YYYY", "FMDD/FMMM/YY, HH12:MI PM",
		"YYYY DDD",
		`YYYY-MM-DD"T"HH24:MI:SS.US TZH:TZM`, "Dy, DDth FMMonth YYYY", "HH24:MI", "J SSSS.MS", "DD RM YYYY",
	}
	for strings.Contains(form, "READ") {
		form = strings.Replace(form, "READ", g.one(readable...), 1)
		if g.IntN(3) > 0 { // else the text is read by another format
			form = strings.ReplaceAll(form, "READ", form[strings.Index(form, ", '")+3:strings.Index(form, "'), ")])
		}
	}
	form = strings.NewReplacer(
		"UNIT", g.one("hour", "day", "week", "month", "year"),
		"FIELD", g.one("hour", "day", "dow", "epoch", "timezone", "timezone_hour", "timezone_minute"),
		"FORMAT", g.one(append(readable, "TZ tz OF", "IYYY IW ID IDDD WW W CC Q",
			"Y,YYY YYY Y a.m. BC FF2 DAY|day")...),
	).Replace(form)
	parts := strings.Split(form, "{")
	for i := 1; i < len(parts); i++ {
		operand, rest, _ := strings.Cut(parts[i], "}")
		parts[i] = "(" + g.literal(operand) + ")" + rest
	}
	return "SELECT coalesce((" + strings.Join(parts, "") + ")::text, 'null')"
}

func TestTimeZonesMatchPostgres(t *testing.T) {
	conn := startPostgres(t)
	g := typedExprs{rand.New(rand.NewPCG(3, 4))}
	count := 3000
	if !suite.Full() {
		count = 300
	}
	failures := 0
	for _, name := range []string{"UTC", "Europe/Oslo", "America/New_York", "Australia/Lord_Howe", "-3.5"} {
		zone := zoneNamed(t, name)
		_, err := conn.Exec(t.Context(), "SET TIME ZONE '"+name+"'")
		must(t, err)
		for i := 0; i < count && failures < 20; i++ {
			query := g.zoneQuery()
			want := "error"
			var rejected *pgconn.PgError
			if err := conn.QueryRow(t.Context(), query).Scan(&want); !errors.As(err, &rejected) {
				must(t, err)
			}
			got := "error"
			r, err := setup{strict: true, zone: zone}.run(t, nil, query)
			if err == nil {
				got = r.changes[0].Value[0].S
			}
			// Ottla's years go from 1 to 9999.
			beyondRange := err != nil && (strings.HasSuffix(want, "BC") || strings.Index(want, "-") > len("9999"))
			if got != want && !beyondRange {
				t.Errorf("in %s: %s\n got %s (%v)\nwant %s", name, query, got, err, want)
				failures++
			}
		}
	}
}

func TestFieldsWithoutATypeFollowTheZone(t *testing.T) {
	data := topics{"t": jsonTopic(`{"at":"2026-01-02T03:00:00Z","day":"2026-01-02"}`,
		`{"at":1767322800000,"day":"2026-01-02"}`, `{"at":"2026-01-01 22:00","day":"2026-01-02"}`)}
	const query = `SELECT DISTINCT extract(hour FROM at), date_trunc('day', at)::text, at::timestamp::text,
		at::timestamptz::date, day::date, (at::timestamptz + INTERVAL '6 months')::text FROM t`
	got := setup{zone: zoneNamed(t, "America/New_York"), strict: true}.must(t, data, query).String()
	const want = `22 "2026-01-01 00:00:00-05" "2026-01-01 22:00:00" "2026-01-01" "2026-01-02" "2026-07-01 22:00:00-04"`
	if got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestDeclaredTableHasTheSameRowsInEveryZone(t *testing.T) {
	data := topics{"t": keyedTopic(`1|{"id":1,"wall":1767322800000,"at":"2026-01-02 03:00"}`)}
	for _, key := range []string{"", " PRIMARY KEY"} {
		table, _, err := createTable(t, data, "CREATE TABLE t (id int"+key+", wall timestamp, at timestamptz)")
		must(t, err)
		s := setup{zone: zoneNamed(t, "America/New_York"), tables: []sql.Table{table}}
		got := s.must(t, data, "SELECT wall::text, at::text, array_to_string(ARRAY[at], ',') FROM t").String()
		if want := `"2026-01-02 03:00:00" "2026-01-01 22:00:00-05" "2026-01-01 22:00:00-05"`; got != want {
			t.Errorf("id int%s: got %s, want %s", key, got, want)
		}
	}
}

func TestFieldKeepsATimeThatTheClocksSkip(t *testing.T) {
	data := topics{"t": jsonTopic(`{"at":"2026-03-08 02:30"}`)}
	got := setup{zone: zoneNamed(t, "America/New_York")}.must(t, data, "SELECT at::timestamp::text FROM t").String()
	if want := `"2026-03-08 02:30:00"`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func viewInZone(t *testing.T, zone, query string) *clockedView {
	t.Helper()
	text := fmt.Sprintf("CREATE MATERIALIZED VIEW v WITH (%s) AS %s", finalResults, query)
	v, err := setup{zone: zoneNamed(t, zone)}.planView(t, topics{"t": nil}, text)
	must(t, err)
	return &clockedView{Driver: v.start(t, driver.Config{Idle: 10_000}), t: t, view: v}
}

func TestViewKeepsTheZoneOfItsSession(t *testing.T) {
	c := viewInZone(t, "America/New_York", "SELECT ms::timestamptz::date AS day, count(*) AS n FROM t GROUP BY 1")
	c.put(0, time.Date(2026, 1, 1, 15, 0, 0, 0, time.UTC).UnixMilli())
	c.put(0, time.Date(2026, 1, 2, 3, 0, 0, 0, time.UTC).UnixMilli())
	c.expect("SELECT day, n FROM v", `"2026-01-01" 2`)
}

func TestWindowsInLocalTimeCloseOnTime(t *testing.T) {
	for _, local := range []string{
		"ms AT TIME ZONE 'Asia/Tokyo'", "ms AT TIME ZONE 'America/New_York'", "ms::timestamp",
		"date_trunc('second', ms AT TIME ZONE 'Asia/Tokyo')",
	} {
		c := viewInZone(t, "Asia/Kolkata", strings.Replace(countsBySecond, "ms,", local+",", 1))
		for range 2 { // the pause between the rounds must not make the second one late
			for i := range 3 {
				c.put(i, c.Now())
				c.wait(time.Second)
			}
			c.wait(30 * time.Second)
		}
		c.expect(totalCount, "6")
	}
}

func TestLocalWindowWaitsForTheHourThatRepeats(t *testing.T) {
	c := viewInZone(t, "UTC", `SELECT window_start::text AS start, count(*) AS n
		FROM TUMBLE(t, ms AT TIME ZONE 'Europe/Oslo', INTERVAL '30 minutes') GROUP BY window_start`)
	setBack := time.Date(2025, 10, 26, 1, 0, 0, 0, time.UTC)
	if c.Now() < setBack.Add(3*time.Hour).UnixMilli() {
		must(t, c.AdvanceWallClock(setBack.Add(3*time.Hour).UnixMilli()-c.Now()))
	}
	for _, minutes := range []time.Duration{-50, -20, 10, 40, 90} {
		for partition := range 3 {
			c.put(partition, setBack.Add(minutes*time.Minute).UnixMilli())
		}
		c.wait(time.Second)
	}
	c.expect("SELECT start, n FROM v ORDER BY 1", `"2025-10-26 02:00:00" 6; "2025-10-26 02:30:00" 6`)
}
