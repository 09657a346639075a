package sql_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/test/suite"
)

// typedExprs generates constant expressions of each type.
type typedExprs struct{ *rand.Rand }

func (g typedExprs) one(of ...string) string { return of[g.IntN(len(of))] }

func (g typedExprs) digits(most int) string {
	digits := make([]byte, 1+g.IntN(most))
	for i := range digits {
		digits[i] = "001234567899"[g.IntN(12)]
	}
	return string(digits)
}

func (g typedExprs) decimal() string {
	most := []int{1, 3, 10, 19}[g.IntN(4)]
	return g.one("", "", "-") + g.digits(most) + "." + g.digits(most) + g.one("", "", "", "e3", "e-7")
}

// day prefers the ends of months, and the days on which clocks change.
func (g typedExprs) day() string {
	if g.IntN(2) == 0 {
		return g.one("2026-03-29", "2026-10-25", "2026-03-08", "2026-11-01", "2024-02-29", "2026-01-31", "2026-04-05")
	}
	return fmt.Sprintf("%d-%02d-%02d", 1970+g.IntN(60), 1+g.IntN(12), 1+g.IntN(29))
}

func (g typedExprs) clock() string {
	return fmt.Sprintf("%s:%s:%02d%s", g.one("00", "01", "02", "03", "23"), g.one("00", "30", "59"), g.IntN(60),
		g.one("", ".5", "."+g.digits(6)))
}

func (g typedExprs) literal(of string) string {
	var text string
	switch of {
	case "bigint":
		text = g.one("", "-") + g.digits([]int{1, 4, 19}[g.IntN(3)])
	case "integer":
		text = g.one("", "-") + g.digits(3)
	case "numeric":
		text = g.decimal()
	case "float8", "real":
		text = g.one("", "-") + g.digits(3) + "." + g.digits(3)
	case "date":
		text = g.day()
	case "time":
		text = g.clock()
	case "timestamp", "timestamptz":
		text = g.day() + g.one(" ", "T") + g.clock() + g.one("", "", "Z", "+02", "-03:30", " Europe/Oslo")
	case "interval":
		amount := func() string { return g.one("", "", "-") + g.digits(2) + g.one("", "", ".5", ".37") }
		text = g.one(amount()+" "+g.one("years", "months", "weeks", "days", "hours", "minutes", "seconds", "ms", "us"),
			amount()+" mons "+amount()+" days "+g.one("", "-")+g.clock(), "P"+amount()+"M"+amount()+"DT"+amount()+"H",
			g.one("1-6", "3 04:05:06", "@ 1 hour ago", "90"))
	case "uuid":
		text = fmt.Sprintf(g.one("%016x%016x", "{%016X%016X}"), g.Uint64N(3)<<62, g.Uint64N(11))
	case "bytea":
		text = g.one(`\x`, `\x00`, `\x0001`, `\xFF`, `ab`, `a\000\\`)
	}
	return fmt.Sprintf("%s '%s'", of, text)
}

// expr returns an expression of a type.
func (g typedExprs) expr(of string, depth int) string {
	// In a form, each word in braces stands for an expression of that type.
	forms := map[string][]string{
		"bigint": {"{bigint} ? {bigint}", "{numeric}::bigint", "{float8}::bigint", "({date} - {date})::bigint"},
		"numeric": {
			"{numeric} ? {numeric}", "{numeric} ? {bigint}", "{integer} ? {numeric}", "{numeric}::numeric(38,10)",
			"{numeric}::numeric(6,2)", "{numeric}::numeric(9,-2)", "{float8}::numeric", "{real}::numeric",
			"0 - {numeric}", "coalesce({integer}, {numeric})",
		},
		"float8": {"{float8} * {numeric}", "{real} + {float8}", "{real} * {integer}", "{numeric}::float8"},
		"real":   {"{real} * {real}", "{real} - {real}", "{float8}::real"},
		"date":   {"{date} + {integer}", "{integer} + {date}", "{date} - {integer}", "{timestamp}::date"},
		"time":   {"{time} + {interval}", "{interval} + {time}", "{time} - {interval}", "{timestamptz}::time(2)"},
		"timestamp": {
			"{timestamp} + {interval}", "{date} - {interval}", "{date} + {time}", "{time} + {date}",
			"{timestamptz} AT TIME ZONE @", "{timestamp}::timestamp(0)", "coalesce({date}, {timestamp})",
		},
		"timestamptz": {"{interval} + {timestamptz}", "{timestamp} AT TIME ZONE @", "{date}::timestamptz"},
		"interval": {
			"{interval} + {interval}", "{interval} - {interval}", "{interval} * {float8}", "{interval} / {integer}",
			"{timestamp} - {timestamp}", "{date} - {timestamptz}", "{time} - {time}", "{time}::interval",
		},
	}[of]
	if depth == 0 || len(forms) == 0 {
		return g.literal(of)
	}
	zone := g.one("'Europe/Oslo'", "'america/new_york'", "'Australia/Lord_Howe'", "'Asia/Kolkata'", "'CET'",
		"'UTC+3'", "'-02:30'", "INTERVAL '-8 hours'")
	form := strings.NewReplacer("?", g.one("+", "-", "*", "/", "%"), "@", zone).Replace(g.one(forms...))
	parts := strings.Split(form, "{")
	for i := 1; i < len(parts); i++ {
		operand, rest, _ := strings.Cut(parts[i], "}")
		parts[i] = "(" + g.expr(operand, g.IntN(depth)) + ")" + rest
	}
	return strings.Join(parts, "")
}

func (g typedExprs) query() string {
	families := [][]string{
		{"numeric", "numeric", "bigint"},
		{"numeric", "float8", "real"},
		{"date", "timestamp", "timestamptz"},
		{"time"},
		{"interval"},
		{"uuid"},
		{"bytea"},
	}
	family := families[g.IntN(len(families))]
	e := g.expr(g.one(family...), 2)
	if g.IntN(4) == 0 {
		e = fmt.Sprintf("(%s) %s (%s)", e, g.one("<", "=", ">="), g.expr(g.one(family...), 1))
	}
	return "SELECT (" + e + ")::text"
}

// sameFloat reports whether two texts with exponents are the same real or double. Where the shortest digits lie
// halfway between two floats, Go prints them, and PostgreSQL prints one more.
func sameFloat(got, want string) bool {
	bitSize := 64
	if len(want) <= len("-1.23456789e+10") {
		bitSize = 32
	}
	a, _ := strconv.ParseFloat(got, bitSize)
	b, err := strconv.ParseFloat(want, bitSize)
	return err == nil && a == b && strings.Contains(got, "e+") && len(got) < len(want)
}

func TestTypesMatchPostgres(t *testing.T) {
	conn := startPostgres(t)
	g := typedExprs{rand.New(rand.NewPCG(1, 2))}
	count := 20000
	if !suite.Full() {
		count = 1000
	}
	failures := 0
	for i := 0; i < count && failures < 20; i++ {
		query := g.query()
		var want string
		var rejected *pgconn.PgError
		if err := conn.QueryRow(t.Context(), query).Scan(&want); errors.As(err, &rejected) {
			want = "error " + rejected.Code
		} else {
			must(t, err)
		}

		var got string
		if r, err := (setup{strict: true}).run(t, nil, query); err != nil {
			got = "error " + string(sql.StateOf(err))
		} else {
			got = r.changes[0].Value[0].S
		}
		// Of several errors, either system may meet another first. Ottla's range of times is narrower.
		bothFail := rejected != nil && strings.HasPrefix(got, "error 22")
		beyondRange := got == "error 22008" && (strings.Contains(query, "interval") || strings.Contains(query, "*"))
		if got != want && !bothFail && !beyondRange && !sameFloat(got, want) {
			t.Errorf("%s\n got %s\nwant %s", query, got, want)
			failures++
		}
	}
}
