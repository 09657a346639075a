package oracle

import (
	"fmt"
	"time"
)

func timezoneExamples() (all []example) {
	named := func(physical, name string) string {
		return fmt.Sprintf(`"type":%q,"name":"io.debezium.time.%s"?`, physical, name)
	}
	columns := []string{
		"ms", named("int64", "Timestamp"),
		"us", named("int64", "MicroTimestamp"),
		"ns", named("int64", "NanoTimestamp"),
		"kafka", `"type":"int64","name":"org.apache.kafka.connect.data.Timestamp","version":1?`,
		"zoned", named("string", "ZonedTimestamp"),
		"clock", named("string", "ZonedTime"),
		"day", named("int32", "Date"),
	}
	row := func(local, zoned string) string {
		t := must(time.Parse(time.RFC3339, local+"Z"))
		return fmt.Sprintf(`{"ms":%d,"us":%d,"ns":%d,"kafka":%[1]d,"zoned":%[4]q,"day":1}`,
			t.UnixMilli(), t.UnixMicro(), t.UnixNano(), zoned)
	}
	add := func(options, value string) {
		all = append(all, transformed("io.debezium.transforms.",
			"TimezoneConverter|converted.timezone="+options, value)...)
	}
	update := event(columns, "u",
		row("2024-01-15T12:00:00.123456789", "2024-01-15T12:00:00.120000Z"),
		row("2024-07-15T12:00:00", "2024-07-15T23:30:00+02:00"))
	for _, zone := range []string{
		"America/New_York", "Asia/Kolkata", "UTC", "-03:30", "+01:02:03", "Mars/Olympus", "+5",
	} {
		add(zone, update)
	}
	// The skipped hour, the repeated hour, the hours after them, and times before 1970 and before time zones.
	for _, pair := range [][2]string{
		{"2024-03-31T02:30:00", "2024-10-27T02:30:00"},
		{"2024-03-31T03:00:00", "2024-10-27T03:00:00"},
		{"1969-12-31T23:59:59.5", "1800-01-01T00:00:00"},
	} {
		add("Europe/Berlin",
			event(columns, "u", row(pair[0], "1800-01-01T00:00:00Z"), row(pair[1], "1969-06-01T00:00:00Z")))
	}
	// The offset of a ZonedTime depends on the current date, except in a fixed zone.
	for _, after := range []string{`{"clock":"23:14:15.50Z"}`, `{"clock":"00:00:00+09:00"}`, `{"zoned":"yesterday"}`} {
		add("+05:30", event(columns, "c", "null", after))
	}
	add("+05:30", "")
	add("+05:30", typed(structOf("Row", columns...), row("2024-01-15T12:00:00", "2024-01-15T12:00:00Z")))
	for _, rules := range []string{
		"source:orders", "source:other", "topic:db.shop.orders:ms", "orders:after.us,orders:before.zoned",
		"source:orders:source.ts_ms", "source:orders:ms,orders:ns", "topic:other,orders", "source:other,orders",
		"source:orders:ms,topic:db.shop.orders", "orders",
	} {
		add("+02:00|include.list="+rules, update)
		add("+02:00|exclude.list="+rules, update)
	}
	add("+02:00|include.list=source:a|exclude.list=source:b", update)
	return all
}
