package oracle

import (
	"fmt"
	"strings"
)

const (
	decimal = `"type":"bytes","name":"org.apache.kafka.connect.data.Decimal","version":1,"parameters":{"scale":"2",` +
		`"connect.decimal.precision":"9"}`
	date      = `"type":"int32","name":"org.apache.kafka.connect.data.Date","version":1`
	clock     = `"type":"int32","name":"org.apache.kafka.connect.data.Time","version":1`
	timestamp = `"type":"int64","name":"org.apache.kafka.connect.data.Timestamp","version":1`
)

func jsonWith(properties ...string) *plugin {
	return use("org.apache.kafka.connect.json.JsonConverter", properties...)
}

// exact shows schemas and nulls as they are.
func exact() *plugin { return jsonWith("replace.null.with.default=false") }
func plain() *plugin { return jsonWith("schemas.enable=false") }
func text(properties ...string) *plugin {
	return use("org.apache.kafka.connect.storage.StringConverter", properties...)
}
func header() *plugin { return use("org.apache.kafka.connect.storage.SimpleHeaderConverter") }

// typed returns an envelope. schema is the members of a schema, or only its type.
func typed(schema, payload string) string {
	return `{"schema":{` + members(schema) + `},"payload":` + payload + `}`
}

func members(schema string) string {
	if name, optional := strings.CutSuffix(schema, "?"); optional {
		return members(name) + `,"optional":true`
	} else if !strings.HasPrefix(schema, `"`) {
		return `"type":"` + schema + `"`
	}
	return schema
}

// structOf returns the members of a struct's schema from its name and pairs of a field's name and schema.
func structOf(name string, fields ...string) string {
	var list []string
	for i := 0; i < len(fields); i += 2 {
		list = append(list, fmt.Sprintf(`{"field":%q,%s}`, fields[i], members(fields[i+1])))
	}
	return `"type":"struct","name":"` + name + `","fields":[` + strings.Join(list, ",") + `]`
}

func converted(from, to *plugin, values ...string) (all []example) {
	for _, value := range values {
		value, differs, _ := strings.Cut(value, " => ")
		all = append(all, example{From: from, To: to, Value: []byte(value), differs: differs})
	}
	return all
}

func jsonExamples() (all []example) {
	defaults := structOf(
		"d",
		"a", `"type":"int32","default":7,"optional":true`,
		"b", `"type":"string","default":"x","doc":"<ü>"`,
		"😀\"", "boolean?",
	)
	values := []string{
		typed("int8", "-128"),
		typed("int16", "32767"),
		typed("int32", "007"),
		typed("int32", "1.0e2"),
		typed("int64", "-9223372036854775808"),
		typed("float", "0.1"),
		typed("float", "3.4028235e38"),
		typed("float", "1e-45"),
		typed("double", "1e400"),
		typed("double", "5"),
		typed("boolean", "true"),
		typed("string", `"a\"\\\/\b\f\n\r\t\u0000\u000b\u001f\u007f<&ü€\u2028😀\ud83d\ude00"`),
		typed("string", `""`),
		typed("string?", "null"),
		typed("string", "null"),
		typed(decimal, `"EtaH"`),
		typed(decimal, `"AA=="`),
		typed(decimal, `"/w=="`),
		typed(decimal, `"AIA="`),
		typed(decimal, `"gA=="`),
		typed(decimal, `"/38="`),
		typed(decimal, `""`),
		typed(decimal, `"gAAAAAAAAAA="`),
		typed(decimal, `"AIAAAAAAAAAA"`),
		typed(decimal, "-0.05"),
		typed(decimal+`,"default":"AQ==","optional":true`, "null"),
		typed(date, "19782"),
		typed(clock, "45296789"),
		typed(clock, "-1"),
		typed(timestamp, "1709210096789"),
		typed(timestamp, "0"),
		typed(`"type":"array","items":{"type":"int32","optional":true}`, "[1,null,3]"),
		typed(`"type":"array","items":{"type":"int32"}`, "[null]"),
		typed(`"type":"map","keys":{"type":"string"},"values":{"type":"double"}`, `{"zeta":1,"alpha":2.5,"m":3}`),
		typed(`"type":"map","keys":{"type":"int64"},"values":{"type":"string"}`,
			`[[17,"a"],[-2,"b\"\\"],[1,"c"],[17,"d"]]`),
		typed(`"type":"map","keys":{"type":"int32"},"values":{"type":"string"}`, `[[1]]`),
		typed(defaults, `{"😀\"":true,"other":[{}],"b":"y","a":null}`), typed(defaults, `{}`), typed(defaults, `[]`),
		typed(structOf("outer", "in", structOf("in", "t", timestamp, "d", decimal)+"?", "n", "string?"),
			`{"in":{"t":86400000,"d":"AQ=="}}`),
		`{"payload":{"b":[1,2.5,null,{"c":"d"}],"a":true},"schema":null}`,
		` { "payload" : 1 , "schema" : { "type" : "int8" } } `,
	}
	for _, pair := range [][2]*plugin{
		{exact(), exact()},
		{jsonWith(), exact()},
		{exact(), plain()},
		{exact(), jsonWith("schemas.enable=false", "decimal.format=numeric")},
		{exact(), text()},
		{exact(), header()},
	} {
		all = append(all, converted(pair[0], pair[1], values...)...)
	}
	all = append(all, converted(exact(), exact(),
		typed("bytes", `"AAH/"`),
		typed("bytes", `""`),
		typed("bytes", `"!"`),
		typed("int", "1"),
		typed("array", "[]"),
		typed("struct", "{}"),
		typed(date, "-1"),
		typed(structOf("twice", "a", "int8", "a", "int8"), `{"a":1}`),
		typed(`"type":"int8","parameters":{"a":1}`, "1"),
		typed(`"type":"int8","default":null`, "1"),
		`{"a":1}`,
		`{"schema":null}`,
		`{"schema":null,"payload":1,"x":2}`,
		`{"schema":null,"payload":null}`,
		`1`,
		``,
		`null`,
		typed("int32", `"12"`)+" => error",
		typed("string?", "12")+" => error",
		typed("int8", "300")+" => error",
		typed("int32", "1.5")+" => error",
		typed("boolean", "1")+" => error",
		typed("double", `"NaN"`)+` => {"schema":{"type":"double","optional":false},"payload":"NaN"}`,
	)...)
	all = append(all, converted(
		exact(),
		jsonWith("schemas.enable=false", "decimal.format=NUMERIC"),
		typed(decimal, "1e3"),
		typed(decimal, "1.50e-7"),
		typed(decimal, "0.000001"),
		typed(decimal, "0.00"),
	)...)
	all = append(all, converted(exact(), plain(), typed(decimal, "1.5")+` => "AJY="`, typed(decimal, "1.505"))...)
	all = append(all, converted(jsonWith("schema.content={"+defaults+"}"),
		jsonWith("schema.content={"+members("int8")+"}"), `{"a":1}`, `1`)...)
	all = append(all, converted(plain(), plain(),
		`[0.0,-0.0,1.0,1e21,1e-7,0.001,0.00099,9999999.0,1e7,123456789.125,4.9e-324,1.7976931348623157e308,-1e-400,`+
			`0.30000000000000004,100.0] => [0.0,0.0,1.0,1.0E21,1.0E-7,0.001,9.9E-4,9999999.0,1.0E7,1.23456789125E8,`+
			`4.9E-324,1.7976931348623157E308,-1E-400,0.30000000000000004,100.0]`,
		``, ` `, `null`, `{}`, `[]`, `"a"`, `-01`, "\xef\xbb\xbf1", `{"a":1} x`, `{"a":1,"a":2}`,
		`{"Aa":1,"BB":2,"😀":3,"é":4}`,
		`{`, `{"a"}`, `{"a":1,}`, `[1,]`, `[1 2]`, `tru`, `truex`, `1x`, `1.`, `-`, `+1`, `.5`, `"a`, `"\x"`,
		`"\u12"`, "\"\n\"", "\"\xff\"", `NaN`, `'a'`, "\x00\x00\x00\x00\x01\x02",
		strings.Repeat("[", 1000)+strings.Repeat("]", 1000), strings.Repeat("[", 1001)+strings.Repeat("]", 1001),
		"0."+strings.Repeat("1", 1001),
		"18446744073709551615 => 18446744073709551615",
	)...)
	for _, n := range []int{2, 12, 13, 24, 25, 100} {
		all = append(all, converted(plain(), plain(), object(n))...)
	}
	return all
}

// object returns an object of n members.
func object(n int) string {
	list := make([]string, n)
	for i := range list {
		list[i] = fmt.Sprintf(`"%c%x":%d`, 'a'+i*7%26, i*i*977, i)
	}
	return "{" + strings.Join(list, ",") + "}"
}

func textExamples() (all []example) {
	all = append(all, converted(header(), exact(),
		"", " ", "abc", " a b ", "true", "false", "TRUE", "true story", "null", "nullable", `"quoted"`, "1", "-129",
		"+40000", `007 => {"schema":{"type":"string","optional":false},"payload":"007"}`,
		"3000000000", "1.0", "1e2", "1.5", " 2 ", "1e39", "1.5e400",
		"9223372036854775808", ".5", "1.2.3", "0x10", "1_0", "-", "123e4567-e89b-12d3-a456-426614174000",
		"2024-02-29", "12:34:56.789Z", "2024-02-29T12:34:56.789Z", "2024-02-29T12:34:56Z",
		"[1,2,300]", "[1, 2.5]", `["a", "b,c"]`, `["a\"b"]`, "[1,null]", "[1,]", "[,]", "[1", "[a]",
		"[[1],[2]]", `["2024-02-29"]`, `{"b":1,"a":300}`, `{1:true}`, `{"a":null,"b":1}`, `{"a"}`, "{",
		`12:30 => {"schema":{"type":"string","optional":false},"payload":"12:30"}`,
	)...)
	all = append(all, converted(header(), header(), "[]", "{}", `[1,"a"]`, `{"a":1,"b":"c"}`, `{"a": {"b": [1, 2]}}`,
		"[null]")...)
	all = append(all, converted(
		exact(),
		header(),
		typed("bytes", `"AAH/"`),
		typed(`"type":"array","items":{"type":"bytes"}`, `["AAH/"]`),
		typed(date, "-1")+" => 1969-12-31",
		typed(timestamp, "-1")+" => 1969-12-31T23:59:59.999Z",
	)...)
	raw := use("org.apache.kafka.connect.converters.ByteArrayConverter")
	all = append(all, converted(raw, exact(), "", "\x00\xff")...)
	all = append(all, converted(exact(), raw, typed("bytes", `"AAH/"`), typed("bytes", `""`), typed("string", `"a"`),
		typed("string?", "null"), typed(decimal, `"AQ=="`))...)
	all = append(all, converted(text(), exact(), "", "ü😀", "a\xffb", "\xe2\x82", "\xf0\x9f\x98a", "\xc0\x80")...)
	for _, charset := range []string{"ISO-8859-1", "US-ASCII", "UTF-16", "UTF-16LE", "UTF-16BE", "utf8"} {
		all = append(all, converted(text(), text("converter.encoding="+charset), "", "aü€😀")...)
		all = append(all, converted(text("converter.encoding="+charset), text(), "\xff\xfea\x00", "\x00a\x00")...)
	}
	for _, c := range [][3]string{
		{"Boolean", "boolean", "true"},
		{"Short", "int16", "-2"},
		{"Integer", "int32", "-2"},
		{"Long", "int64", "-2"},
		{"Float", "float", "1.5"},
		{"Double", "double", "1.5"},
	} {
		p := use("org.apache.kafka.connect.converters." + c[0] + "Converter")
		all = append(all, converted(exact(), p, typed(c[1], c[2]), typed(c[1]+"?", "null"), typed("int8", "1"))...)
		all = append(all, converted(p, exact(), "\x01", "\x02", "\xc0\x01",
			"\xc0\x10\x00\x00", "\xc0\x10\x00\x00\x00\x00\x00\x00")...)
		all = append(all, example{From: p, To: exact()})
	}
	return all
}
