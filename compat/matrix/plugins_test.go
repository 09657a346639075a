package matrix_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"ottla.dev/ottla/connect/builtin"
	ct "ottla.dev/ottla/internal/test/changetest"
)

// withoutRows are the connectors that carry no data of users.
var withoutRows = []string{
	"org.apache.kafka.connect.mirror.MirrorCheckpointConnector",
	"org.apache.kafka.connect.mirror.MirrorHeartbeatConnector",
}

// scalarConverters hold one value and no row, so each gets one column of changetest.Values, read as a type of CSV.
var scalarConverters = []struct{ class, column, csvType string }{
	{"org.apache.kafka.connect.converters.BooleanConverter", "flag", "boolean"},
	{"org.apache.kafka.connect.converters.ShortConverter", ct.ID, "int16"},
	{"org.apache.kafka.connect.converters.IntegerConverter", "small", "int32"},
	{"org.apache.kafka.connect.converters.LongConverter", "big", "int64"},
	{"org.apache.kafka.connect.converters.FloatConverter", "ratio", "float32"},
	{"org.apache.kafka.connect.converters.DoubleConverter", "measure", "float64"},
	{"org.apache.kafka.connect.storage.SimpleHeaderConverter", "big", "int64"},
}

func TestEveryPluginHasARowOrAColumn(t *testing.T) {
	covered := slices.Clone(withoutRows)
	for _, w := range writers() {
		covered = append(append(covered, w.format.converter), w.plugins...)
	}
	for _, r := range readers() {
		covered = append(covered, r.plugins...)
	}
	for _, c := range scalarConverters {
		covered = append(covered, c.class)
	}
	var classes []string
	for _, c := range builtin.Plugins().Connectors {
		classes = append(classes, c.Class)
	}
	for _, c := range builtin.Plugins().Converters {
		classes = append(classes, c.Class)
	}
	for _, class := range classes {
		if !slices.Contains(covered, class) {
			t.Errorf("%s is in no writer and no reader; add it to writers or to sinkReaders", class)
		}
	}
}

// TestScalarConverters sends each column from the directory source through its converter to the file sink.
func TestScalarConverters(t *testing.T) {
	b := startBed(t)
	table := ct.Values()
	for i, c := range scalarConverters {
		column := table.Columns[slices.IndexFunc(table.Columns, func(of ct.Column) bool { return of.Name == c.column })]
		r := &recording{bed: b, table: table, name: fmt.Sprint("scalar_", i)}
		rows := slices.DeleteFunc(r.rows(), func(row ct.Row) bool { return row[c.column] == "" })
		input, err := r.writeFile("rows.csv", csvOf([]ct.Column{column}, rows))
		if err != nil {
			t.Fatal(err)
		}
		output := filepath.Join(filepath.Dir(input), "lines")
		b.worker.Put(r.name, settings{
			"connector.class": "DirectorySource", "topic": r.name, "input.path": filepath.Dir(input),
			"csv.column.types": c.column + ":" + c.csvType, "value.converter": c.class,
			"transforms":           "one",
			"transforms.one.type":  transforms + "ExtractField$Value",
			"transforms.one.field": c.column,
		})
		b.worker.Put(r.name+"_sink", settings{
			"connector.class": "FileStreamSink", "topics": r.name, "file": output, "value.converter": c.class,
		})
		err = b.await(func() error {
			text, _ := os.ReadFile(output) // a missing file has no lines
			isEqual := func(row ct.Row, line string) bool {
				return notation{}.equal(column.Kind, row[c.column], parseJSON(line))
			}
			if !slices.EqualFunc(rows, strings.Fields(string(text)), isEqual) {
				return fmt.Errorf("the file has %q", text)
			}
			return nil
		})
		if err != nil {
			t.Errorf("%s: %v", c.class, err)
		}
	}
}

// TestJudgeFindsWrongValues keeps the judge from accepting the faults that it exists for.
func TestJudgeFindsWrongValues(t *testing.T) {
	for _, c := range []struct {
		kind               ct.Kind
		want, right, wrong string
	}{
		{ct.Int64, "9007199254740993", `{"$numberLong":"9007199254740993"}`, "9007199254740992"},
		{ct.Float64, ct.NaN, `"NaN"`, "0"},
		{ct.Decimal, "-0.0001", `"/w=="`, `"AQ=="`},
		{ct.Numeric, "1.5", `{"scale":1,"value":"Dw=="}`, `{"scale":2,"value":"Dw=="}`},
		{ct.Text, "007", `"007"`, "7"},
		{ct.Text, "true", `"true"`, "true"},
		{ct.Bytes, "00ff", `"\\x00ff"`, `"\\x00"`},
		{ct.Time, "23:59:59.999999", "86399999999", "86399999"},
		{ct.Instant, "2037-10-25T00:30:00.123456Z", `"2037-10-25 02:30:00.123456+02"`, `"2037-10-25T00:30:00.123Z"`},
		{ct.Interval, "P1M", `"1 mon"`, `"30 days"`},
		{ct.Interval, "PT-1.5S", `"-00:00:01.5"`, `"00:00:01.5"`},
		{ct.Texts, `["NULL",null]`, `"{\"NULL\",NULL}"`, `"{NULL,NULL}"`},
		{ct.Texts, `["",null]`, `["",null]`, `["",""]`},
	} {
		n := notation{wire: true}
		if !n.equal(c.kind, c.want, unwrap(parseJSON(c.right))) || n.equal(c.kind, c.want, unwrap(parseJSON(c.wrong))) {
			t.Errorf("%s must equal %s, and not %s", c.want, c.right, c.wrong)
		}
	}
	if (notation{}).equal(ct.Date, "1970-01-02", parseJSON("1")) {
		t.Error("a count of days is exact in a target that has dates")
	}
}
