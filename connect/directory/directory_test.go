package directory

import (
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode/utf16"

	"ottla.dev/ottla/connect"
)

func gzipped(text string) string {
	var b bytes.Buffer
	w := gzip.NewWriter(&b)
	w.Write([]byte(text))
	w.Close()
	return b.String()
}

func wide(text string) (out string) {
	for _, u := range utf16.Encode([]rune("\ufeff" + text)) {
		out += string([]byte{byte(u), byte(u >> 8)})
	}
	return out
}

func TestFilesAsUsersSaveThem(t *testing.T) {
	const (
		table = "id,name\n1,Zoë\n2,\"a,b\"\n"
		lines = "{\"id\":1,\"name\":\"Zoë\"}\n{\"id\":2,\"name\":\"a,b\"}\n"
	)
	for name, text := range map[string]string{
		"clean.csv":     table,
		"UPPER.CSV":     "\ufeff" + strings.ReplaceAll(table, "\n", "\r\n"),
		"cr.csv":        strings.ReplaceAll(table, "\n", "\r"),
		"wide.tsv":      wide("id\tname\r\n1\tZoë\r\n2\ta,b"),
		"excel.csv":     "sep=;\nID;name\n1.0;Zoë\n;\n2;a,b\n",
		"packed.csv.gz": gzipped(table),
		"title.csv":     "Export\n\n" + table, "joined.csv": "id,name\n1,Zoë\nid,name\n2,\"a,b\"\n",
		"clean.jsonl": lines, "wide.ndjson": wide(strings.ReplaceAll(lines, "\n", "\r\n\r\n")), "lines.json": lines,
		"array.json.gz": gzipped("[\n" + strings.Replace(lines, "\n", ",\n", 1) + "]"),
	} {
		r := newRig(t, own, "csv.column.types", "id:int32", "key.fields", "id")
		r.write(name, text)
		r.equal(name+" "+r.run(), name+` 1={"id":1,"name":"Zoë"} 2={"id":2,"name":"a,b"}`)
	}
}

func TestColumnTypes(t *testing.T) {
	r := newRig(
		t,
		own,
		"csv.columns", "n,price,ok,day,at,clock,s",
		"csv.first.line", "2",
		"csv.delimiter", "\t",
		"key.fields", "s,n",
		"csv.column.types", "n:int8,price:decimal(2),ok:boolean,day:date,at:timestamp,clock:time",
		"csv.decimal.mark", "comma",
		"csv.null.values", "n/a",
		"parser.timestamp.date.formats", "dd.MM.yyyy",
	)
	r.tolerant = true
	r.write("a.csv",
		"a \"title\n007\t1.234,5\tTRUE\t2.1.1970\t1970-01-01 01:00:01.5+01:00\t00:01\t x\n1\t\tn/a\t\t\t\t\n"+
			"300\t\t\t\t\t\tx\n1\t0,001\t\t\t\t\tx\n1\t\tyes\t\t\t\tx\n1\t\t\t31.02.2024\t\t\tx\n1\t2\n")
	r.equal(r.run(), `{"s":" x","n":7}={"n":7,"price":"AeI6","ok":true,"day":1,"at":1500,"clock":60000,"s":" x"} `+
		`{"s":"","n":1}={"n":1,"price":null,"ok":null,"day":null,"at":null,"clock":null,"s":""}`)
	r.equal(r.rejected, "[a.csv, line 4 a.csv, line 5 a.csv, line 6 a.csv, line 7 a.csv, line 8]")
}

func TestResumeAfterEveryRecord(t *testing.T) {
	for _, c := range []struct {
		class      int
		name, text string
	}{
		{own, "a.csv.gz", gzipped("a,b\n1,\"x\ny\"\nbad\n\n2,z\n3,z\n")},
		{own, "a.jsonl", "1\n{\n\n2\n3"},
		{own, "a.json", `[{"a":1},{"a":2},{"a":3}]`},
		{spoolCSV, "a", "1,\"x\ny\"\n\n2,z\n3,z\n"},
		{spoolJSON, "a", "1 2\n3"},
		{spoolLines, "a", "1\n\n3"},
	} {
		r := newRig(t, c.class, "cleanup.policy", "NONE", "error.path", t.TempDir(),
			"schema.generation.enabled", "true")
		r.tolerant = true
		r.write(c.name, c.text)
		whole := r.run()
		r.equal(len(r.records), "3")
		clear(r.stored)
		r.write(c.name, c.text)
		r.onEmit = func() error {
			if len(r.records) == 1 {
				return errors.New("stop")
			}
			return nil
		}
		r.equal(strings.ReplaceAll(r.run()+r.run()+r.run(), "error: stop", "")+r.run(), whole)
	}
}

func TestAWrongCharsetKeepsTheOffset(t *testing.T) {
	const text = "1\n\"Zo\xeb\"\n3\n"
	first := newRig(t, own, "file.charset", "windows-1252", "cleanup.policy", "NONE")
	first.write("a.jsonl", text)
	first.run()
	for charset, want := range map[string]string{"": "line 2 is not UTF-8 (see file.charset)", "windows-1252": "4"} {
		r := newRig(t, own, "file.charset", charset, "cleanup.policy", "NONE")
		r.stored = maps.Clone(first.stored)
		r.write("a.jsonl", text+"4\n")
		r.contains(r.run(), want)
		if len(r.records) > 1 || charset == "" && (len(r.records) > 0 || !reflect.DeepEqual(r.stored, first.stored)) {
			t.Errorf("charset %q: %d records, and the offset %v", charset, len(r.records), r.stored)
		}
	}
}

func TestAFileIsRecognizedByItsContent(t *testing.T) {
	r := newRig(t, own)
	r.write("a.csv", "a,b\n1,1\n2\n3,3\n")
	r.contains(r.run(), `{"a":"1","b":"1"} error: a.csv, line 3: the line has 1 cells`)
	r.write("a.csv", "a;b\r\n1;1\r\n2;2\r\n3;3\r\n") // repaired, and saved by a spreadsheet
	r.equal(r.run(), `{"a":"2","b":"2"} {"a":"3","b":"3"}`)
	r.equal(r.run(), "")
	r.write("a.csv", "a,b\n1,1\n2,2\n3,3\n4,4\n")
	r.equal(r.run(), `{"a":"4","b":"4"}`)
	r.write("a.csv", "a,b\n9,9\n")
	r.equal(r.run(), `{"a":"9","b":"9"}`)
	r.write("a.csv", "a,b\n7,7\n8,8\n")
	r.equal(r.run(), `{"a":"7","b":"7"} {"a":"8","b":"8"}`)
	r.stored[`{"fileName":"a.csv"}`] = `{"offset":1}`
	r.equal(r.run(), `{"a":"8","b":"8"}`)
	r.equal(r.files(), "[in/a.csv]")
}

func TestFilesThatAreBeingWritten(t *testing.T) {
	r := newRig(t, own, "cleanup.policy", "DELETE", "file.minimum.age.ms", "3600000")
	r.write("a.jsonl", "1\n2\n3")
	r.write(".a.jsonl", "0")
	r.equal(r.run(), "")
	r.contains(r.Progress().Activity, "1 younger than file.minimum.age.ms", "1 not matched by input.file.pattern")
	r.config["file.minimum.age.ms"] = "0"
	r.onEmit = func() error {
		r.write("a.jsonl", "1\n2\n34\n")
		r.onEmit = nil
		return nil
	}
	r.equal(r.run(), "1 2")
	r.equal(r.run(), "34")
	r.equal(r.files(), "[in/.a.jsonl]")
}

func TestARunningTaskContinuesAFileThatGrew(t *testing.T) {
	r := newRig(t, own, "empty.poll.wait.ms", "1")
	r.write("a.jsonl", "1\n2\n3")
	r.rescans = 1
	r.onEmit = func() error {
		r.write("a.jsonl", "1\n2\n34\n")
		r.onEmit = nil
		return nil
	}
	r.equal(r.run(), "1 2 34")
}

func TestAFileThatIsOverwrittenYieldsNoMixedEntry(t *testing.T) {
	r := newRig(t, spoolLines, "empty.poll.wait.ms", "1")
	before := strings.Repeat("a", 9998)
	after := strings.Repeat("b", 9999)
	r.write("a", strings.Repeat(before+"\n", 100))
	r.rescans = 1
	r.onEmit = func() error {
		r.write("a", strings.Repeat(after+"\n", 100))
		r.onEmit = nil
		return nil
	}
	r.run()
	rest := slices.DeleteFunc(r.records, func(record connect.SourceRecord) bool { return record.Value == before })
	r.equal(len(rest), "100")
	r.equal(slices.ContainsFunc(rest, func(record connect.SourceRecord) bool { return record.Value != after }), "false")
}

func TestDatePatternsAreStrict(t *testing.T) {
	r := newRig(t, own, "csv.column.types", "at:timestamp", "parser.timestamp.timezone", "Europe/Paris",
		"parser.timestamp.date.formats", "dd.MM.yyyy HH:mm XXX,dd.MM.yyyy HH:mm,yyyy-MM-dd'T'HH:mm:ss,MMM dd z yyyy")
	r.tolerant = true
	r.write("a.csv", "at\n01.01.1970 02:01 +02:00\n01.01.1970 01:02\n1970-01-01T00:00:03Z\n31.02.1970 00:00 +02:00\n"+
		"01.01.1970 01:02 PM\nFeb 29 UTC 1972\n")
	r.equal(r.run(), `{"at":60000} {"at":120000} {"at":3000} {"at":68169600000}`)
	r.equal(r.rejected, "[a.csv, line 5 a.csv, line 6]")
}

func TestCleanupFollowsTheCommit(t *testing.T) {
	day := time.Date(2024, 5, 6, 12, 0, 0, 0, time.Local)
	for policy, want := range map[string]string{
		"DELETE":     "[]",
		"MOVE":       "[done/sub/a-1.jsonl done/sub/a.jsonl]",
		"MOVEBYDATE": "[done/2024-05-06/sub/a-1.jsonl done/2024-05-06/sub/a.jsonl]",
	} {
		r := newRig(t, own, "cleanup.policy", policy, "input.path.walk.recursively", "true")
		for range 2 { // the same file again is new input
			r.write("sub/a.jsonl", "1")
			r.check(os.Chtimes(filepath.Join(r.root, "in/sub/a.jsonl"), day, day))
			r.commitErr = errors.New("no commit")
			r.equal(r.run(), "1 error: no commit")
			r.contains(r.files(), "in/sub/a.jsonl")
			r.commitErr = nil
			r.equal(r.run(), "1")
		}
		r.equal(fmt.Sprint(r.files(), r.stored), want+" map[]")
	}
}

func TestAMoveToAnotherFileSystem(t *testing.T) {
	other, err := os.MkdirTemp("/dev/shm", "directory-test")
	if err != nil {
		t.Skip("there is no second file system")
	}
	defer os.RemoveAll(other)
	r := newRig(t, own, "cleanup.policy", "MOVE", "finished.path", other)
	r.write("a.jsonl", "1")
	r.equal(r.run(), "1")
	entries, _ := os.ReadDir(other)
	text, _ := os.ReadFile(other + "/a.jsonl")
	r.equal([]any{r.files(), len(entries), string(text)}, "[[] 1 1]")
}

func TestBadInput(t *testing.T) {
	packed := gzipped("1\n2\n")
	for _, c := range []struct{ name, text, err, halted, tolerated string }{
		{"a.jsonl", "1\n\n{oops\n2\n", "a.jsonl, line 3: invalid JSON", "1", "1 2"},
		{"a.jsonl", "1\n" + strings.Repeat("9", 99) + "\n2\n", "max.line.bytes", "1", "1 2"},
		{"a.json", "1\n{oops\n2\n", "a.json: value 2: invalid JSON in line 2: invalid character", "1", "1"},
		{"a.jsonl.gz", packed[:len(packed)-4], "a.jsonl.gz: the file is truncated", "1 2", "1 2"},
		{"a.csv", "a,b\n1,\"2\n", "a.csv: line 2 has a quote that is never closed", "", ""},
		{"a.csv", "PK\x03\x04....", "Excel workbook", "", ""},
	} {
		for _, mode := range []string{"fail", "skip the file", "tolerate", "tolerate in place"} {
			r := newRig(
				t, own, "cleanup.policy", "DELETE", "max.line.bytes", "50",
				"halt.on.error", fmt.Sprint(mode != "skip the file"),
			)
			r.tolerant = strings.HasPrefix(mode, "tolerate")
			r.write(c.name, c.text)
			r.write("z.jsonl", "0")
			switch mode {
			case "fail":
				r.contains(r.run(), c.err)
				r.equal(r.files(), "[in/"+c.name+" in/z.jsonl]")
			case "skip the file":
				r.equal(fmt.Sprint(r.run(), r.files()), strings.TrimSpace(c.halted+" 0")+"[bad/"+c.name+"]")
			case "tolerate":
				r.equal(fmt.Sprint(r.run(), r.files()), strings.TrimSpace(c.tolerated+" 0")+"[bad/"+c.name+"]")
			default:
				delete(r.config, "error.path")
				r.run()
				r.equal(fmt.Sprint(r.run(), r.files()), "[in/"+c.name+"]")
			}
		}
	}
}

func TestTasksDivideTheFilesAndReadThemInOrder(t *testing.T) {
	r := newRig(t, own, "task.count", "3", "files.sort.attributes", "NameDesc")
	for i := range 10 {
		r.write(fmt.Sprint(i, ".jsonl"), fmt.Sprint(i))
	}
	var all []string
	for i := range 3 {
		r.config["task.index"] = fmt.Sprint(i)
		clear(r.stored)
		got := strings.Fields(r.run())
		slices.Reverse(got)
		if len(got) == 0 || !slices.IsSorted(got) {
			t.Errorf("task %d read %v in reverse", i, got)
		}
		all = append(all, got...)
	}
	r.equal(slices.Sorted(slices.Values(all)), "[0 1 2 3 4 5 6 7 8 9]")
}

func TestValidation(t *testing.T) {
	for _, c := range []struct {
		class                 int
		property, value, want string
	}{
		{own, "input.path", filepath.Join(t.TempDir(), "missing"), "input.path: directory"},
		{own, "csv.column.types", "a:text", "csv.column.types: invalid element"},
		{own, "csv.delimiter", "ab", "csv.delimiter: invalid separator"},
		{own, "parser.timestamp.timezone", "Mars", "parser.timestamp.timezone"},
		{spoolLines, "finished.path", "", "must be set with cleanup.policy=MOVE"},
		{spoolCSV, "key.schema", "", "must both be set"},
		{spoolCSV, "key.schema", `{"type":"STRUCT","fieldSchemas":{"a":{"type":"MAP"}}}`, `key.schema: field "a"`},
	} {
		r := newRig(t, c.class, c.property, c.value)
		r.contains(Plugins().Connectors[c.class].Validate(t.Context(), r.env()), c.want)
	}
	r := newRig(t, own)
	r.config["error.path"] = r.config["input.path"] + "/."
	r.contains(r.run(), "must not be the same directory")
}

func TestABadCellSaysWhatWasExpected(t *testing.T) {
	for _, c := range []struct{ typ, mark, cell, expected, property string }{
		{"decimal(2)", "", "1,234", "without thousands separators", "csv.decimal.mark=point"},
		{"decimal(2)", "comma", "1,234.50", "such as 1.234,5", "csv.decimal.mark is comma"},
		{"decimal(2)", "", "1.234", "at most 2 digits", "csv.column.types"},
		{"int32", "", "n/a", "expected a number", "csv.null.values"},
		{"boolean", "", "maybe", "expected true or false", "csv.column.types"},
	} {
		r := newRig(t, own, "csv.column.types", "price:"+c.typ)
		if c.mark != "" {
			r.config["csv.decimal.mark"] = c.mark
		}
		r.write("a.csv", "id,Price\n1,\""+c.cell+"\"\n")
		r.contains(r.run(), "line 2", c.cell, c.expected, c.property)
	}
	r := newRig(t, own, "csv.column.types", "price:decimal(2)", "csv.decimal.mark", "point")
	r.write("a.csv", "id,Price\n1,\"1,234.50\"\n")
	got := r.run()
	if len(r.records) != 1 {
		t.Errorf("with the suggested property: %s", got)
	}
}
