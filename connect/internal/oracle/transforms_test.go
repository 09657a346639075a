package oracle

import (
	"strings"
)

// transformed applies a class to values. spec is its name and properties, separated by "|".
func transformed(prefix, spec string, values ...string) (all []example) {
	parts := strings.Split(spec, "|")
	for _, value := range values {
		value, differs, _ := strings.Cut(value, " => ")
		e := example{
			From:    exact(),
			To:      exact(),
			Plugin:  use(prefix+parts[0], parts[1:]...),
			Topic:   "db.shop.orders",
			differs: differs,
		}
		if value != "" {
			e.Value = []byte(value)
		}
		if strings.HasSuffix(parts[0], "$Key") {
			e.Key = e.Value
			e.Value = nil
		}
		all = append(all, e)
	}
	return all
}

func kafka(spec string, values ...string) []example {
	return transformed("org.apache.kafka.connect.transforms.", spec, values...)
}

const fixedHeader = ` h={"schema":{"type":"array","items":{"type":"string","optional":false},"optional":false},"payload":["note","id"]}`

func schemaless(payload string) string { return `{"schema":null,"payload":` + payload + `}` }

func transformExamples() (all []example) {
	const payload = `{"id":300,"name":"12","note":null,"at":1709210096789,"in":{"x.y":1.5,"z":null}}`
	row := structOf(
		"row",
		"id", "int32",
		"name", "string",
		"note", `"type":"string","default":"5"?`,
		"at", "int64",
		"in", structOf("in", "x.y", "double", "z", `"type":"int8","default":1?`)+"?",
	) +
		`,"version":2,"doc":"d"?`
	inputs := []string{
		typed(row, payload), schemaless(payload), "", typed(row, "null"), typed("string", `"1"`), schemaless("1"),
	}
	const keep = "|replace.null.with.default=false"
	for _, spec := range []string{
		"Cast$Value|spec=id:int8,name:float32,note:int64,missing:string",
		"Cast$Value|spec=note:int64" + keep,
		"Cast$Value|spec=in:string",
		"Cast$Value|spec=boolean",
		"ExtractField$Value|field=note",
		"ExtractField$Value|field=note" + keep,
		"ExtractField$Value|field=missing",
		"ExtractField$Value|field=in.z",
		"ExtractField$Value|field=in.`x.y`|field.syntax.version=V2",
		"ExtractField$Value|field=`in`.z|field.syntax.version=v2",
		"ExtractField$Value|field=id.z|field.syntax.version=V2",
		"Flatten$Value", "Flatten$Value|delimiter=_", "HoistField$Value|field=line",
		"HeaderFrom$Value|fields=id,note|headers=a,b|operation=move",
		"HeaderFrom$Value|fields=note,in|headers=a,a|operation=copy" + keep,
		"HeaderFrom$Value|fields=missing|headers=a|operation=copy",
		"InsertField$Value|topic.field=t!|partition.field=p?|offset.field=o|timestamp.field=ts|static.field=s|static.value=v",
		"InsertField$Value|static.field=id|static.value=",
		"InsertField$Value|topic.field=t" + keep,
		"MaskField$Value|fields=id,name,note,missing",
		"MaskField$Value|fields=id,name,note|replacement=7.5" + keep,
		"MaskField$Value|fields=in",
		"MaskField$Value|fields=id|replacement=x",
		"ReplaceField$Value|exclude=in,at|renames=id:key,name:id",
		"ReplaceField$Value|include=id,note,at|exclude=at" + keep,
		"ReplaceField$Value|renames=id:name",
		"SetSchemaMetadata$Value|schema.name=n", "SetSchemaMetadata$Value|schema.version=9" + keep,
		"TimestampConverter$Value|field=at|target.type=Timestamp",
		"TimestampConverter$Value|field=missing|target.type=unix" + keep,
		"TimestampConverter$Value|field=note|target.type=Date|format=d",
		"ValueToKey|fields=note,id", "ValueToKey|fields=name,at,id,note" + keep, "ValueToKey|fields=missing",
	} {
		cases := kafka(spec, inputs...)
		if strings.HasPrefix(spec, "SetSchemaMetadata") {
			cases[4].differs = "db.shop.orders 3 1735600000123 key=<nil> value=" +
				`{"schema":{"type":"string","optional":false,` +
				map[bool]string{true: `"name":"n"`, false: `"version":9`}[strings.Contains(spec, "name")] +
				`},"payload":"1"}` + fixedHeader
		}
		if strings.HasPrefix(spec, "MaskField") { // Kafka's transform rejects a tombstone
			cases[2].differs = "db.shop.orders 3 1735600000123 key=<nil> value=<nil>" + fixedHeader
		}
		if strings.HasSuffix(spec, "=Timestamp") { // Kafka's JsonConverter cannot write a time without a schema
			cases[1].To = text()
		}
		all = append(all, cases...)
		if key := strings.Replace(spec, "$Value", "$Key", 1); key != spec {
			all = append(all, kafka(key, inputs[0])...)
		}
	}
	for _, spec := range []string{
		"Filter",
		"DropHeaders|headers=h,x",
		"DropHeaders|headers=x",
		"InsertHeader|header=h|value.literal=1",
		"InsertHeader|header=a|value.literal=b c",
		"InsertHeader|header=a|value.literal=",
		`RegexRouter|regex=db\.(.*)\.(.*)|replacement=$2x_$1`,
		`RegexRouter|regex=shop|replacement=x`,
		`RegexRouter|regex=(.*?)|replacement=a$1b`,
		`RegexRouter|regex=.*|replacement=$0-\$1`,
		`RegexRouter|regex=(?<db>\p{Lower}+)\Q.\E([^.]+)(x)?\u002e.*|replacement=${db}$21$3`,
		`RegexRouter|regex=(?iu)DB[\w.-]{2,}|replacement=x`,
		`RegexRouter|regex=(.*)|replacement=$2`,
		`RegexRouter|regex=(.*)|replacement=${topic}`,
		`RegexRouter|regex=(|replacement=x`,
		`RegexRouter|regex=a)(b|replacement=x`,
		"TimestampRouter", "TimestampRouter|topic.format=${timestamp}.${topic}|timestamp.format=YYYY-ww",
		`predicates.TopicNameMatches|pattern=db\..*`,
		"predicates.TopicNameMatches|pattern=shop",
		"predicates.HasHeaderKey|name=h",
		"predicates.HasHeaderKey|name=H",
		"predicates.RecordIsTombstone",
		"InsertHeader|header=a",
		"InsertField$Value",
		"InsertField$Value|static.field=a",
		"Cast$Value|spec=a:bytes",
		"Cast$Value|spec=int8,a:int8",
		"ReplaceField$Value|renames=a",
		"HeaderFrom$Value|fields=a,b|headers=a|operation=move",
		"SetSchemaMetadata$Value",
		"TimestampConverter$Value|target.type=string",
		"ExtractField$Value|field=`a|field.syntax.version=V2",
	} {
		all = append(all, kafka(spec, "", schemaless(`{"a":1}`))...)
	}
	for _, spec := range []string{
		"InsertField$Value|partition.field=p|timestamp.field=t", "InsertField$Value|offset.field=o", "TimestampRouter",
	} {
		for _, e := range kafka(spec, inputs[:2]...) {
			e.Source = true
			all = append(all, e)
		}
	}
	for _, n := range []int{1, 2, 4, 5, 7, 11, 13, 30} { // sizes at which all Java versions give a map's copy the same capacity
		for _, spec := range []string{
			"InsertField$Value|topic.field=topic|offset.field=offset",
			"ReplaceField$Value|renames=a0:first",
			"Cast$Value|spec=x:int8,yy:int8,a0:string",
		} {
			all = append(all, kafka(spec, schemaless(object(n)))...)
		}
	}
	all = append(all, kafka(
		"Flatten$Value",
		typed(row, `{"id":1,"name":"","at":1}`),
		typed(structOf("m", "m", `"type":"map","keys":{"type":"string"},"values":{"type":"int8"}`), `{"m":{}}`),
		typed(structOf("a", "b", structOf("b", "list", `"type":"array","items":{"type":"int8"}`, "d", decimal)),
			`{"b":{"list":[1],"d":"AQ=="}}`),
		schemaless(`{"a":{"b":{},"c":[{"d":1}]},"a.c":2}`),
	)...)
	return append(all, scalarExamples()...)
}

func scalarExamples() (all []example) {
	field := func(schema, value string) string { return typed(structOf("s", "f", schema), `{"f":`+value+`}`) }
	values := []string{
		field("int64", "-9007199254740993"),
		field("double", "-300.7"),
		field("double", "1e30"),
		field("double", "0.5"),
		field("float", "0.1"),
		field("boolean", "true"),
		field("bytes", `"AAH/"`),
		field(date, "19782"),
		field(clock, "1000"),
		field(timestamp, "1709210096789"),
		field(decimal, `"/xLWhw=="`),
		field(`"type":"array","items":{"type":"int8"}`, "[1]"),
	}
	for _, s := range []string{"+12", "300", " 1.5f ", "1e400", "-Infinity", "NaN", "inf", "TRUE", ""} {
		values = append(values, field("string", `"`+s+`"`))
	}
	for _, to := range []string{"int8", "int16", "int32", "int64", "float32", "float64", "boolean", "string"} {
		for i, e := range kafka("Cast$Value|spec=f:"+to, values...) {
			if to != "float32" || i != 0 && i != 9 { // the digits of those depend on Java's version
				all = append(all, e)
			}
		}
	}
	for _, e := range append(kafka("MaskField$Value|fields=f", values[:13]...), kafka(
		"MaskField$Value|fields=f|replacement=-1.25", values[:13]...,
	)...) {
		e.To = text()
		all = append(all, e)
	}
	for i := range all {
		if all[i].To.Class != text().Class {
			all[i].To = plain()
		}
	}
	return all
}

func timeExamples() (all []example) {
	for _, target := range []string{"unix", "Date", "Time", "Timestamp", "string"} {
		for _, precision := range []string{"seconds", "nanoseconds"} {
			all = append(all, kafka(
				"TimestampConverter$Value|format=yyyy-MM-dd HH:mm:ss.SSS|target.type="+target+"|unix.precision="+
					precision,
				typed("int64", "-1709210096"),
				typed(timestamp+"?", "99999999999999"),
				typed(date, "-1"),
				typed("string", `"2024-02-29 01:02:03.4"`),
				typed("int32", "1"),
				typed("int64?", "null"),
			)...)
		}
	}
	for _, format := range []string{
		"G y yy yyyyy Y M MM MMM MMMM L w W D d F E EEEE u",
		"a H k K h hh m s S SSSSSS z zzzz Z X XX XXX 'o''clock' ''",
		"yyyy-MM-ddTHH",
		"'a",
		"XXXX",
	} {
		for _, millis := range []string{
			"0", "1709210096789", "1735516800005", "1672531199000", "-62135596800000", "-12219292800001",
			"-70000000000000",
		} {
			all = append(all, kafka("TimestampConverter$Value|target.type=string|format="+format,
				schemaless(millis))...)
		}
	}
	for _, c := range [][]string{
		{
			"yyyy-MM-dd", "2024-02-29", "2023-02-30", "2024-2-9 rest", " 2024- 13-00", "24-01-01", "0001-01-01",
			"1582-10-04", "2024/02/29", "", "2024-02-",
		},
		{"yyyyMMddHHmmss", "20240229123456", "202402291234", "2024022912345"},
		{
			"yyyy-MM-dd'T'HH:mm:ss.SSSXXX",
			"2024-02-29T12:34:56.789Z",
			"2024-02-29T12:34:56.123456+05:30",
			"2024-02-29T12:34:56.7-0800",
			"2024-02-29T12:34:56Z",
		},
		{"HH:mm X", "01:02 -08", "01:02 +0530"},
		{
			"EEE, d MMM yy h:mm a z",
			"Thu, 29 Feb 24 12:05 AM GMT",
			"thursday, 29 FEBRUARY 2024 12:05 pm PST",
			"Mon, 1 Jul 99 1:05 PM +0200",
			"Mon, 1 Jul 24 1:05 PM GMT-3:30",
			"Mon, 1 Jul 24 1:05 PM CEST",
			"Mon, 1 Jul 24 1:05 PM ?",
		},
		{"YYYY-MM-dd", "2024-06-15"},
		{"YYYY-ww-u", "2024-10-3"},
		{"yyyy-DDD kk", "2024-060 24"},
		{"yyyy G", "44 BC"},
		{"hh:mm", "12:30"},
	} {
		for _, value := range c[1:] {
			all = append(all, kafka("TimestampConverter$Value|target.type=unix|format="+c[0],
				schemaless(`"`+value+`"`))...)
		}
	}
	return all
}
