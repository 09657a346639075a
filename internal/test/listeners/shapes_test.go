package listeners

import (
	"encoding/base64"
	"fmt"
	"io"
	"strconv"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"
)

func joined(prefix, body string) io.Reader {
	return io.MultiReader(strings.NewReader(prefix), strings.NewReader(body))
}

// firstNumber makes all numbers of a body equally long. It is above the field numbers that Protobuf reserves.
const firstNumber = 1_000_000

// repeat returns a body that has its parts between start and end. In a part, each # becomes its number.
func repeat(start, part, separator, end string) func(int) string {
	return func(parts int) string {
		var b strings.Builder
		b.WriteString(start)
		numbered := strings.Contains(part, "#")
		for i := range parts {
			if i > 0 {
				b.WriteString(separator)
			}
			if numbered {
				b.WriteString(strings.ReplaceAll(part, "#", strconv.Itoa(firstNumber+i)))
			} else {
				b.WriteString(part)
			}
		}
		return b.String() + end
	}
}

func list(start, part, end string) func(int) string { return repeat(start, part, ",", end) }

func catalogShapes() []shape {
	const (
		create  = "POST /v1/namespaces/n#/tables"
		commit  = create + "/t"
		table   = `{"name":"u","schema":{"fields":[`
		updates = `{"updates":[`
		column  = `{"id":#,"name":"c#","required":false,"type":"long"}`
		// properties is followed by members and three brackets.
		properties = updates + `{"action":"set-properties","updates":{`
	)
	nest := func(levels int, name string) (start, end string) {
		start = repeat(table, `{"id":#,"name":"`+name+`","type":{"type":"struct","fields":[`, "", "")(levels)
		return start, strings.Repeat("]}}", levels) + "]}}"
	}
	deep, deepEnd := nest(160, "a")
	long, longEnd := nest(1, strings.Repeat("a", 100_000))
	return []shape{
		{"columns", create, list(table, column, "]}}"), 20_000},
		{"columns 160 levels down", create, list(deep, column, deepEnd), 1000},
		{"a deep comment", create, repeat(deep+`{"name":"a","type":"int","doc":"`, "x", "", `"}`+deepEnd), 0},
		{"columns below a long name", create, list(long, column, longEnd), 0},
		{"columns with unknown members", create, list(table, `{"name":"#","type":"int","a":0,"b":0}`, "]}}"), 0},
		{"empty columns", create, list(table, "{}", "]}}"), 0},
		{"empty updates", commit, list(updates, "{}", "]}"), 0},
		{"numbers as updates", commit, list(updates, "0", "]}"), 0},
		{"numbers as requirements", commit, list(`{"requirements":[`, "0", "]}"), 0},
		{
			"removed snapshots", commit,
			list(updates, `{"action":"remove-snapshots","snapshot-ids":[123456789012#]}`, "]}"), 20_000,
		},
		{"properties", commit, list(properties, `"#":""`, "}}]}"), 10_000},
		{"one property", commit, repeat(properties+`"a":"`, "x", "", `"}}]}`), 0},
		{"one property with escapes", commit, repeat(properties+`"a":"`, "<", "", `"}}]}`), 0},
		{"an action to quote", commit, repeat(updates+`{"action":"`, "\u0080", "", `"}]}`), 0},
	}
}

func registryShapes() []shape {
	const register = "POST /subjects/s#/versions"
	in := func(kind string) func(func(int) string) func(int) string {
		return func(schema func(int) string) func(int) string {
			return func(n int) string { return fmt.Sprintf(`{"schemaType":%q,"schema":%s}`, kind, quoted(schema(n))) }
		}
	}
	avro := in("AVRO")
	json := in("JSON")
	proto := in("PROTOBUF")
	longName := strings.Repeat("a", 20_000)
	const (
		record  = `{"type":"record","name":"R","fields":[`
		field   = `{"name":"f#","type":["null","long"],"default":null}`
		pattern = `{"pattern":"^#\\pL{1,255}$","description":"long enough to stay below the limit on objects"}`
		message = `syntax = "proto3"; message M {`
	)
	inNamespace := `{"namespace":"` + longName + `",` + record[1:]
	deep := strings.Repeat(`{"not":`, 190)
	deepEnd := strings.Repeat("}", 190)
	return []shape{
		{"references", register, list(`{"schema":"\"int\"","references":[`, "0", "]}"), 0},
		{"metadata", register, list(`{"schema":"\"int\"","metadata":{"a":[`, `{"":0}`, "]}}"), 0},
		{"configs", "PUT /config/s#", list("{", `"#":0`, "}"), 0},

		{"Avro fields", register, avro(list(record, field, "]}")), 8000},
		{"Avro attributes", register, avro(list(`{"type":"int","a":[`, `{"":0}`, "]}")), 0},
		{"Avro numbers", register, avro(list(`{"type":"int","a":[`, "0", "]}")), 0},
		{"Avro text", register, avro(repeat(`{"type":"int","a":"`, "x", "", `"}`)), 0},
		{
			"Avro types in a long namespace", register,
			avro(list(inNamespace, `{"name":"f#","type":{"type":"fixed","name":"t#","size":1}}`, "]}")), 0,
		},

		{"JSON properties", register, json(list(`{"properties":{`, `"p#":{"type":"string"}`, "}}")), 8000},
		{"JSON below a long name", register, json(list(`{"$defs":{"`+longName+`":{"allOf":[`, "{}", "]}}}")), 0},
		{"JSON errors", register, json(list(`{"required":[`, "0", "]}")), 0},
		{"JSON errors 190 levels down", register, json(list(deep+`{"required":[`, "0", "]}"+deepEnd)), 0},
		{"JSON patterns", register, json(list(`{"allOf":[`, pattern, "]}")), 500},
		{"one JSON pattern", register, json(repeat(`{"pattern":"`, "a{999}", "", `"}`)), 0},

		{"Protobuf fields", register, proto(repeat(message, "\n  optional string f# = #;", "", "}")), 8000},
		{"Protobuf messages", register, proto(repeat(message, "message M#{}", "", "}")), 0},
		{"Protobuf maps", register, proto(repeat(message, "map<int32,M>f#=#;", "", "}")), 0},
		{"Protobuf semicolons", register, proto(repeat(message, ";", "", "}")), 0},
		{"Protobuf comments", register, proto(repeat(message, "/**/", "", "}")), 0},
		{"Protobuf in a long name", register, proto(repeat(message+"message "+longName+"{", "M f#=#;", "", "}}")), 0},
		{"a Protobuf list of options", register, proto(list(message+"option ("+longName+")=[", "1", "];}")), 0},
		{"messages in a descriptor", register, proto(descriptor), 1000},
	}
}

// descriptor returns a FileDescriptorProto with empty messages.
func descriptor(messages int) string {
	const ( // field numbers
		name        = 1
		messageType = 4
	)
	field := func(dst []byte, number protowire.Number, value []byte) []byte {
		return protowire.AppendBytes(protowire.AppendTag(dst, number, protowire.BytesType), value)
	}
	var file []byte
	for i := range messages {
		file = field(file, messageType, field(nil, name, fmt.Append(nil, "M", firstNumber+i)))
	}
	return base64.StdEncoding.EncodeToString(file)
}

func connectShapes() []shape {
	const (
		validate = "PUT /connector-plugins/FileStreamSink/config/validate"
		config   = `{"connector.class":"FileStreamSink","name":"c","topics":"t",`
	)
	return []shape{
		{"properties", validate, list(config, `"table.#.key":"id"`, "}"), 3000},
		{"short properties", validate, list(config, `"#":0`, "}"), 0},
		{"objects", validate, list(config+`"a":[`, `{"":0}`, "]}"), 0},
		{"numbers", validate, list(config+`"a":[`, "0", "]}"), 0},
		{"one property with escapes", validate, repeat(config+`"file":"`, "<", "", `"}`), 0},
		{"a list in a property", validate, list(config+`"topics":"`, "a", `"}`), 10_000},
		{"references", validate, repeat(config+`"file":"`, "${a:b}", "", `"}`), 100},
		{"transforms", validate, list(config+`"transforms":"`, "#", `"}`), 100},
	}
}

func consoleShapes() []shape {
	const produce = "POST /topics/t/produce"
	const member = "%0A++%22#%22%3A+%22abcdefghijk%22" // on a line of its own
	return []shape{
		{"members of a record", produce, list("value-as=json&value={", member, "}"), 35_000},
		{"objects in a record", produce, list("value-as=json&value=[", "{}", "]"), 0},
		{"numbers in a record", produce, list("value-as=json&value=[", "0", "]"), 0},
		{"text", produce, repeat("value=", "x", "", ""), 0},
		{"quotes", produce, repeat("value=", "'", "", ""), 0},
		{"bytes", produce, repeat("value=", "\u00e9", "", ""), 0},
		{"words", produce, repeat("value-as=hex&value=", "00+", "", ""), 0},
		{"headers", produce, repeat("headers=", "a=\n", "", ""), 100},
		{"headers of a preview", produce, repeat("_step=apply&_form=headers=", "a=%250A", "", ""), 0},
		{"fields", produce, repeat("", "a", "&", ""), 0},
	}
}

func postgresShapes() []shape {
	return []shape{
		{"integers", "bigint[]", list("{", "#", "}"), 500_000},
		{"numerics with exponents", "numeric[]", list("{", "1e999", "}"), 0},
		{"numerics in JSON", "numeric[]", list("[", `"1e999"`, "]"), 0},
		{"intervals", "interval[]", list("{", "1d", "}"), 0},
		{"letters", "text[]", list("{", "a", "}"), 0},
		{"control characters", "text[]", repeat("{", "\x01", "", "}"), 0},
		{"objects", "jsonb", list("[", "{}", "]"), 0},
		{"text", "text", repeat("", "x", "", ""), 8_000_000},
	}
}
