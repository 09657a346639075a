package jdbc

import (
	"fmt"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/exactvalue"
)

// A column gets the exact value of its field, or its record is bad.
func exactValues(d *db) {
	duration := semantic(connect.TypeInt64, "time.MicroDuration")
	bits := semantic(connect.TypeBytes, "data.Bits", connect.Parameter{Name: "length", Value: "8"})
	long := &connect.Schema{Type: connect.TypeInt64}
	array := &connect.Schema{Type: connect.TypeArray, Value: long}
	date := semantic(connect.TypeInt32, "time.Date")
	nan := exactvalue.Value{Text: "NaN"}
	month := exactvalue.Value{StandIn: int64(2629800e6), Text: "1 mon"}
	day := exactvalue.Value{StandIn: int64(86400e6), Text: "1 day", Equivalent: true}
	zeros := exactvalue.Value{StandIn: []byte{2}, Text: "0010"}
	unsigned := exactvalue.Value{StandIn: int64(-1), Text: "18446744073709551615"}
	micros := exactvalue.Value{StandIn: time.UnixMilli(1123).UTC(), Text: "1970-01-01 00:00:01.123456"}
	offset := exactvalue.Value{StandIn: "08:00:00Z", Text: "10:00:00+02", Equivalent: true}
	const rejected = ""
	for i, c := range []struct {
		column string
		schema *connect.Schema
		value  exactvalue.Value
		want   string
	}{
		{d.pick("numeric(8,2)", "", ""), numeric(8, 2), nan, "NaN"},
		{d.pick("numeric(8,2)", "", ""), numeric(8, 2), exactvalue.Value{Text: "Infinity"}, rejected},
		{d.pick("bigint", "decimal(8,2)", ""), numeric(8, 2), nan, rejected},
		{"text", numeric(8, 2), nan, "NaN"},
		{d.pick("interval", "", ""), duration, month, "1 mon"},
		{d.pick("interval", "", ""), duration, day, "1 day"},
		{"bigint", duration, month, rejected},
		{"bigint", duration, day, "86400000000"},
		{d.pick("timetz", "", ""), semantic(connect.TypeString, "time.ZonedTime"), offset, "10:00:00+02"},
		{d.pick("varbit", "text", "text"), bits, zeros, "0010"},
		{d.pick("bit(8)", "bit(8)", ""), bits, zeros, rejected},
		{"bigint", bits, zeros, rejected},
		{d.pick("bigint[]", "", ""), array, exactvalue.Value{Text: "[0:1][1:1]={{1},{2}}"}, "[0:1][1:1]={{1},{2}}"},
		{d.pick("jsonb", "json", ""), array, exactvalue.Value{Text: "{{1},{2}}"}, rejected},
		{d.pick("numeric(20)", "bigint unsigned", "text"), long, unsigned, unsigned.Text},
		{"bigint", long, unsigned, rejected},
		{d.pick("timestamp", "datetime(6)", "text"), connect.TimestampSchema(), micros, micros.Text},
		{d.pick("timestamp(3)", "datetime(3)", ""), connect.TimestampSchema(), micros, rejected},
		{d.pick("date", "", ""), date, exactvalue.Value{Text: "0000-00-00"}, rejected},
	} {
		if c.column == "" {
			continue
		}
		t := withValue(fmt.Sprint("t", i), c.schema)
		row := func() connect.Record {
			r := t.row(1, c.value)
			exactvalue.Detach(&r)
			return r
		}
		d.exec("CREATE TABLE " + t.name + " (id bigint PRIMARY KEY, v " + c.column + ")")
		if c.want != rejected {
			d.sink(debeziumSink, replica()).put(row())
			d.want("SELECT id FROM "+t.name+" WHERE CAST(v AS "+d.pick("text", "char", "text")+") = '"+c.want+"'", "1")
			continue
		}
		d.wantError(d.sink(debeziumSink, replica()).try(row()), t.name+`: column "v"`, "ottla.stand.ins=accept")
		d.sink(debeziumSink, replica(), props{"ottla.stand.ins": "accept"}).put(row())
		d.want("SELECT id FROM "+t.name, "1")
	}
}
