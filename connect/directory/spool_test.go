package directory

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/connect/convert"
)

// The expectations are the output of opencsv 4.6, with | between cells.
func TestSpoolDialect(t *testing.T) {
	for _, c := range []struct{ property, value, row, want string }{
		{"batch.size", "1", `,"a""b"`, `|a"b`},
		{"batch.size", "1", ",\"a\nb\"", "|a\nb"},
		{"batch.size", "1", `"a\"b",a`, `a"b|a`},
		{"csv.escape.char", "92", `abc,a\b`, `abc|ab`},
		{"batch.size", "1", `a, "ab"`, `a|ab`},
		{"batch.size", "1", `,a"b"c`, `|ab"c`},
		{"batch.size", "1", `,"a\\b"`, `|a\b`},
		{"csv.null.field.indicator", "EMPTY_QUOTES", ` a,"", a`, ` a|null| a`},
		{"csv.null.field.indicator", "EMPTY_SEPARATORS", `"",,ab`, `|null|ab`},
		{"csv.rfc.4180.parser.enabled", "true", `a\b,`, `a\b|`},
		{"csv.rfc.4180.parser.enabled", "true", `"a""b",a`, `a"b|a`},
		{"csv.strict.quotes", "true", `abc,""`, `|`},
		{"csv.ignore.quotations", "true", `"a,b",a`, `a|b|a`},
		{"csv.ignore.leading.whitespace", "false", `, "ab"`, `| ab`},
	} {
		r := newRig(t, spoolCSV, c.property, c.value)
		d := newDialect(r.env().Config)
		row := &row{}
		for line := range strings.SplitSeq(c.row, "\n") {
			d.scan(row, []rune(line))
		}
		for i, null := range row.null {
			if null {
				row.cells[i] = "null"
			}
		}
		r.equal(c.row+" "+strings.Join(row.cells, "|"), c.row+" "+c.want)
	}
}

func TestSpoolCSVKeepsBackslashes(t *testing.T) {
	for row, want := range map[string]string{
		`C:\temp\new`:     `{}={"column01":"C:\\temp\\new"}`,
		`"{""a"":""\""}"`: `{}={"column01":"{\"a\":\"\\\"}"}`,
		`"say \"hi\""`:    `{}={"column01":"say \"hi\""}`,
		`"\\host\share"`:  "line 1: ambiguous backslashes",
		`\\host\share`:    `{}={"column01":"\\\\host\\share"}`,
	} {
		r := newRig(t, spoolCSV, "schema.generation.enabled", "true")
		r.write("a.csv", row+"\n")
		r.contains(r.run(), want)
	}
}

func TestSpoolCSVWithSchemas(t *testing.T) {
	const id = `"id":{"type":"INT64","isOptional":false}`
	r := newRig(
		t,
		spoolCSV,
		"csv.first.row.as.header",
		"true",
		"csv.skip.lines", "1",
		"csv.separator.char", "59",
		"timestamp.mode", "FIELD",
		"timestamp.field", "at",
		"key.schema", `{"name":"K","type":"STRUCT","fieldSchemas":{`+id+`}}`,
		"value.schema", `{"name":"V","type":"STRUCT","fieldSchemas":{"ok":{"type":"BOOLEAN"},`+id+
			`,"n":{"type":"INT32","isOptional":true},
			"price":{"name":"org.apache.kafka.connect.data.Decimal","type":"BYTES","version":1,"parameters":{"scale":"2"}},
			"at":{"name":"org.apache.kafka.connect.data.Timestamp","type":"INT64","version":1},"absent":{"type":"STRING","isOptional":true}}}`,
	)
	r.write("a.csv", "title\nid;unused;price;at;ok;n\n7;\"x\ny\";0.5;1970-01-01 00:00:02;yes;\n\n  \nx;;1;;;\n")
	r.equal(r.run(),
		`{"id":7}={"ok":true,"id":7,"n":null,"price":"Mg==","at":2000,"absent":null} error: a.csv, line 7: `+
			`column "id": "x" is not a valid int64`)
	r.equal([]any{r.records[0].Timestamp.UnixMilli(), r.records[0].ValueSchema.Name}, "[2000 V]")
	r.contains(r.stored, `{"fileName":"a.csv"}:{"offset":2,`) // Java counts lines, not rows
	r.write("a.csv", "title\nid;price\n")
	r.contains(r.run(), `missing column "ok"`)
}

func TestSpoolCSVChangesNoRow(t *testing.T) {
	const schema = `{"name":"V","type":"STRUCT","fieldSchemas":{"ok":{"type":"BOOLEAN","isOptional":true},
		"day":{"name":"org.apache.kafka.connect.data.Date","type":"INT32","version":1}}}`
	const good = `{}={"ok":true,"day":1} `
	for rows, want := range map[string]string{
		"1,1970-01-02\nNo,1970-01-03,\n,1970-01-04\n": `{}={"ok":false,"day":2} {}={"ok":null,"day":3}`,
		"1,1970-01-02,unused\n0,1970-01-03,unused\n":  `{}={"ok":false,"day":2}`,
		"1,1970-01-02\n0,1970-01-03, John\n":          "error: a.csv, line 2: too many cells",
		"1,1970-01-02\nmaybe,1970-01-03\n":            `error: a.csv, line 2: column "ok": "maybe" is not`,
		"1,1970-01-02\n0,1970-02-30\n":                `error: a.csv, line 2: column "day": "1970-02-30" is not`,
	} {
		r := newRig(t, spoolCSV, "key.schema", `{"name":"K","type":"STRUCT","fieldSchemas":{}}`,
			"value.schema", schema, "parser.timestamp.date.formats", "yyyy-MM-dd")
		r.write("a.csv", rows)
		r.contains(r.run(), good+want)
	}
}

// Java's offset may be that of a half-read file, or of a finished one with the same name.
func TestAnOffsetOfJavaDeletesNoUnreadLine(t *testing.T) {
	const first = `{}={"column01":"a"} `
	const second = `{}={"column01":"b"}`
	for _, c := range []struct {
		policy    string
		hasFormer bool
		want      string
	}{
		{policy: "MOVE", want: second + "[done/a.csv]"},
		{policy: "MOVE", hasFormer: true, want: first + second + "[done/a-1.csv done/a.csv]"},
		{policy: "DELETE", want: second + "[bad/a.csv]"},
	} {
		r := newRig(t, spoolCSV, "schema.generation.enabled", "true", "cleanup.policy", c.policy)
		if c.hasFormer {
			r.write("../done/a.csv", "x\n")
		}
		r.write("a.csv", "a\nb\n")
		r.stored[`{"fileName":"a.csv"}`] = `{"offset":1}`
		r.equal(fmt.Sprint(r.run(), r.files()), c.want)
	}
}

func TestSpoolRecordsAndHeaders(t *testing.T) {
	for class, c := range map[int]struct{ text, records, offset string }{
		spoolCSV:   {"a,b\nc,d\n", `{}={"column01":"a","column02":"b"} {}={"column01":"c","column02":"d"}`, "2"},
		spoolJSON:  {"[1, 2] 3", `"[1,2]" "3"`, "1"},
		spoolLines: {"a b c\r\n\n", `"a b c" ""`, "2"},
	} {
		r := newRig(t, class, "schema.generation.enabled", "true")
		r.write("a.b.txt", c.text)
		path, err := filepath.EvalSymlinks(filepath.Join(r.root, "in/a.b.txt"))
		r.check(err)
		r.check(os.Chtimes(path, time.Unix(1, 0), time.Unix(1, 0)))
		r.equal(fmt.Sprint(r.run(), r.files()), c.records+"[done/a.b.txt]")
		var headers []string
		for _, h := range r.records[1].Headers {
			text, _ := convert.AppendJSON(nil, h.Schema, h.Value)
			headers = append(headers, h.Name+"="+strings.Trim(string(text), `"`))
		}
		r.equal(headers, "[file.name=a.b.txt file.name.without.extension=a.b file.path="+path+
			" file.parent.dir.name=in file.length=8 file.offset="+
			c.offset+" file.last.modified=1000 file.relative.path=a.b.txt]")
	}
}

func TestTimesKeepTheirDigits(t *testing.T) {
	r := newRig(t, own, "csv.column.types", "at:timestamp,day:date")
	r.write("a.csv", "at,day\n1970-01-01T01:00:00.123456+01:00,1970-01-02\n,1970-01-02 13:00\n")
	r.contains(r.run(), `{"at":123,"day":1} error: a.csv, line 3: column "day": the date`)
	r.contains(r.records[0].Headers, `{"path":["value","at"],"text":"1970-01-01 00:00:00.123456"}`)

	r = newRig(t, own, "csv.column.types", "at:timestamp", "key.fields", "at")
	r.write("a.csv", "at,n\n1970-01-01T00:00:00.123456,1\n")
	r.contains(r.run(), "a time in the key has digits beyond milliseconds")
	r.config["ottla.truncate.times"] = "true"
	r.equal(r.run(), `123={"at":123,"n":"1"}`)
}
