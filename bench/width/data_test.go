package width_test

import (
	"bufio"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// A table is a topic in Ottla, and a file of JSON lines for DuckDB.
type table struct {
	field

	divisor    int  // the table has one record for this many events,
	fixed      int  // or this many at each size
	partitions int  // if not the default
	declared   bool // by CREATE TABLE
}

func (t table) records(size int) int {
	if t.fixed > 0 {
		return t.fixed
	}
	return max(size/t.divisor, 1)
}

const (
	countryCodes = "US DE GB FR IN BR JP CA ES IT NL SE NO PL MX AU KR TR AR ZA"
	currencies   = "USD EUR GBP JPY INR BRL CAD SEK NOK PLN"
	words        = "red blue green small large steel wooden cotton lamp chair table shirt phone cable book garden kitchen"
)

// tables lists all data. The tables events, wide, traces and orders have about the same number of bytes. A table whose
// name ends in _x10 has a tenth of the records of its namesake, with ten times the columns, items or depth.
var tables = []table{
	{divisor: 1, field: events("events")},
	{divisor: 10, field: events("scattered"), partitions: 1000},
	{divisor: 10, field: object("users", serial("user_id"), numbered("email", "user%d@example.com", 1),
		numbered("phone", "+47 9%07d", 1), choice("plan", "free pro team enterprise"), choice("country", countryCodes),
		integer("age", 18, 80))},
	{divisor: 10, field: object("signups", serial("id"), numbered("email", "user%d@example.com", 2),
		numbered("phone", "+47 9%07d", 3), choice("channel", "search ad friend mail"))},
	{divisor: 2, field: object("payments", serial("id"), clock("ts"), reference("event_id", 1),
		reference("user_id", 10), money("amount", 500), choice("currency", currencies),
		choice("method", "card wallet invoice transfer"))},
	{divisor: 10, field: object("rates", clock("ts"), choice("currency", currencies), money("rate", 20))},
	{fixed: 20, field: object("countries",
		text("code", func(s *source) any { return strings.Fields(countryCodes)[s.row-1] }),
		choice("region", "americas emea apac"), integer("vat", 5, 25))},
	{fixed: 50, field: object("bands", serial("band"),
		field{name: "low", kind: "int", value: func(s *source) any { return (s.row - 1) * 10 }},
		field{name: "high", kind: "int", value: func(s *source) any { return s.row * 10 }})},
	{divisor: 20, field: wide("wide", 300)},
	{divisor: 10, field: wide("readings", 150)},
	{divisor: 100, field: wide("readings_x10", 1500)}, // PostgreSQL's tables have at most 1,600 columns
	{divisor: 100, field: wide("sensors", 150), declared: true},
	{divisor: 100, field: wide("sensors_1500", 1500), declared: true},
	{divisor: 3, field: traces()},
	{divisor: 4, field: tree("tree", 5)},
	{divisor: 40, field: tree("tree_x10", 50)},
	{divisor: 5, field: orders("orders", func(s *source) int {
		if s.IntN(200) == 0 {
			return 200 + s.IntN(400)
		}
		return 1 + s.IntN(12)
	})},
	{divisor: 200, field: orders("baskets", func(*source) int { return 200 })},
	{divisor: 2000, field: orders("baskets_x10", func(*source) int { return 2000 })},
}

func events(name string) field {
	coupon := text("coupon", func(s *source) any {
		if s.IntN(10) > 0 {
			return nil
		}
		return fmt.Sprint("SAVE", s.IntN(50))
	})
	coupon.nullable = true
	return object(name, serial("id"), clock("ts"), reference("user_id", 10),
		choice("type", "view click search cart purchase refund"), choice("country", countryCodes),
		choice("device", "android ios desktop tablet"), address("url"), money("amount", 500),
		integer("duration_ms", 1, 30_000), coupon, boolean("mobile"))
}

// wide returns a record with an ID, a site, and columns c2, c3 and so on, whose types repeat after five.
func wide(name string, columns int) field {
	members := []field{serial("id"), choice("site", countryCodes)}
	for i := len(members); i < columns; i++ {
		column := fmt.Sprint("c", i)
		members = append(members, []field{
			integer(column, 0, 100_000), money(column, 1000), choice(column, words),
			integer(column, 0, 10), boolean(column),
		}[i%5])
	}
	return object(name, members...)
}

func traces() field {
	version := object("version", integer("major", 8, 18), integer("minor", 0, 9))
	client := object("client", reference("user_id", 10),
		object("device", choice("kind", "phone laptop tablet"),
			object("os", choice("name", "android ios linux windows"), version)),
		object("geo", choice("country", countryCodes), object("position", money("lat", 90), money("lon", 180))))
	request := object("request", choice("method", "GET POST PUT DELETE"), address("url"),
		object("headers", choice("accept", "application/json text/html"), choice("language", "en de fr es")), client)
	timing := object("timing", integer("total_ms", 1, 5000),
		object("backend", object("db", integer("calls", 0, 30), integer("wait_ms", 0, 900)),
			object("cache", boolean("hit"), integer("wait_ms", 0, 20))))
	status := field{name: "status", kind: "int", value: func(s *source) any {
		return skewed(s, []int{200, 200, 200, 304, 404, 500})
	}}
	return object("traces", serial("id"), clock("ts"),
		object("service", choice("name", "web cart search pay mail"), object("host", choice("zone", "a b c"),
			object("pod", numbered("name", "pod-%d", 1), object("limits", integer("cpu", 1, 8))))),
		request, object("response", status, integer("bytes", 100, 90_000), timing))
}

// tree returns objects that are nested in their member "child".
func tree(name string, depth int) field {
	members := []field{integer("n", 0, 1000), choice("label", words), address("url")}
	if depth > 1 {
		members = append(members, tree("child", depth-1))
	}
	return object(name, members...)
}

func orders(name string, items func(*source) int) field {
	item := object("items", text("sku", func(s *source) any { return fmt.Sprint("sku-", s.IntN(5000)) }),
		choice("category", words), integer("quantity", 1, 5), money("price", 200),
		array(choice("labels", "sale new eco bulky"), func(s *source) int { return s.IntN(3) }))
	tags := array(choice("tags", "gift express business repeat"), func(s *source) int { return s.IntN(4) })
	return object(name, serial("id"), clock("ts"), reference("user_id", 10),
		choice("status", "paid sent open returned"), money("shipping", 30), tags, array(item, items))
}

func text(name string, value func(*source) any) field {
	return field{name: name, kind: "string", value: value}
}

func serial(name string) field {
	return field{name: name, kind: "long", value: func(s *source) any { return s.row }}
}

// reference returns IDs of the table that has one record for divisor events. Low IDs are more frequent.
func reference(name string, divisor int) field {
	return field{name: name, kind: "long", value: func(s *source) any {
		return 1 + s.IntN(1+s.IntN(max(s.size/divisor, 1)))
	}}
}

// numbered returns a unique text for each record. Two fields with different steps share some of their values.
func numbered(name, format string, step int) field {
	return text(name, func(s *source) any { return fmt.Sprintf(format, s.row*step) })
}

func integer(name string, least, most int) field {
	return field{name: name, kind: "int", value: func(s *source) any { return least + s.IntN(most-least+1) }}
}

func money(name string, limit int) field {
	return field{name: name, kind: "double", value: func(s *source) any { return float64(1+s.IntN(limit*100-1)) / 100 }}
}

func boolean(name string) field {
	return field{name: name, kind: "boolean", value: func(s *source) any { return s.IntN(3) == 0 }}
}

func choice(name, list string) field {
	all := strings.Fields(list)
	return text(name, func(s *source) any { return skewed(s, all) })
}

func skewed[T any](s *source, all []T) T { return all[s.IntN(1+s.IntN(len(all)))] }

func address(name string) field {
	all := strings.Fields(words)
	return text(name, func(s *source) any {
		return fmt.Sprintf("/shop/%s/%s-%d?ref=%s", skewed(s, all), skewed(s, all), s.IntN(1000), skewed(s, all))
	})
}

// clock returns times that rise strictly, at about one event in six seconds. Every table covers the same period.
func clock(name string) field {
	start := time.Date(2026, time.March, 1, 0, 0, 0, 0, time.UTC)
	return text(name, func(s *source) any {
		step := 6000 * s.size / s.records
		at := start.Add(time.Duration((s.row-1)*step+s.IntN(step)) * time.Millisecond)
		return at.Format("2006-01-02T15:04:05.000Z")
	})
}

// generate writes the table's records and schemas into dir, unless they are there. It returns their path without an
// extension.
func (t table) generate(tb testing.TB, dir string, size int) string {
	tb.Helper()
	path := filepath.Join(dir, t.name)
	once(tb, path+".generated", func() {
		check(tb, os.WriteFile(path+".avsc", []byte(t.avro("R")), 0o644))
		check(tb, os.WriteFile(path+".proto", []byte("syntax = \"proto3\";\n"+t.protobuf("R")), 0o644))
		file, err := os.Create(path + ".json")
		check(tb, err)
		out := bufio.NewWriter(file)
		seed := uint64(crc32.ChecksumIEEE([]byte(t.name)))
		s := &source{Rand: rand.New(rand.NewPCG(seed, seed)), records: t.records(size), size: size}
		for s.row = 1; s.row <= s.records; s.row++ {
			_, _ = out.Write(append(t.appendJSON(out.AvailableBuffer(), s), '\n')) // Flush reports an error
		}
		check(tb, out.Flush())
		check(tb, file.Close())
	})
	return path
}

// declaration returns CREATE TABLE for a table without nested values.
func (t table) declaration() string {
	types := map[string]string{
		"string": "text", "int": "integer", "long": "bigint", "double": "float8", "boolean": "boolean",
	}
	var columns []string
	for _, m := range t.members {
		columns = append(columns, m.name+" "+types[m.kind])
	}
	return "CREATE TABLE " + t.name + " (" + strings.Join(columns, ", ") + ")"
}
