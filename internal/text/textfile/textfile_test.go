package textfile_test

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"
	"unicode/utf16"

	"ottla.dev/ottla/internal/text/textfile"
)

func wide(s string, order binary.AppendByteOrder) string {
	var b []byte
	for _, u := range utf16.Encode([]rune(s)) {
		b = order.AppendUint16(b, u)
	}
	return string(b)
}

func utf32(s string, order binary.AppendByteOrder) string {
	var b []byte
	for _, r := range s {
		b = order.AppendUint32(b, uint32(r))
	}
	return string(b)
}

// encodedVariants returns the given text in each encoding that editors and shells commonly use. If a variant
// needs Options.Encoding, its name ends with a colon and that value. The only non-ASCII character must be é.
func encodedVariants(text string) map[string]string {
	all := map[string]string{}
	for name, end := range map[string]string{"LF": "\n", "CRLF": "\r\n", "CR": "\r"} {
		s := strings.ReplaceAll(text, "\n", end)
		all[name] = s
		all[name+" unterminated"] = strings.TrimSuffix(s, end)
		all[name+" BOM"] = "\ufeff" + s
		all[name+":windows-1252"] = strings.ReplaceAll(s, "é", "\xe9")
		for suffix, order := range map[string]binary.AppendByteOrder{
			"le": binary.LittleEndian, "be": binary.BigEndian,
		} {
			all[name+" UTF-16"+suffix] = wide("\ufeff"+s, order)
			all[name+":utf-16"+suffix] = wide(s, order)
			all[name+":utf-32"+suffix] = utf32("\ufeff"+s, order)
		}
	}
	return all
}

// reader is a function that opens one of the package's stream readers on an input.
type reader func(io.Reader, textfile.Options) (next func() ([]byte, error), err error)

func lines(src io.Reader, o textfile.Options) (func() ([]byte, error), error) {
	l, err := textfile.NewLines(src, o)
	return l.Next, err
}

func values(arrays textfile.Arrays) reader {
	return func(src io.Reader, o textfile.Options) (func() ([]byte, error), error) {
		v, err := textfile.NewValues(src, o, arrays)
		return v.Next, err
	}
}

func table(to textfile.TableOptions) reader {
	return func(src io.Reader, o textfile.Options) (func() ([]byte, error), error) {
		to.Options = o
		t, err := textfile.NewTable(src, to)
		return func() ([]byte, error) {
			row, err := t.Next()
			if err != nil {
				return nil, err
			}
			return row.AppendJSON(nil)
		}, err
	}
}

// readAll returns the records, joined by "|", and the warnings and the error.
func readAll(open reader, src io.Reader, o textfile.Options) (records, messages string) {
	o.Warn = func(err error) { messages += "warning: " + err.Error() + "\n" }
	var all []string
	next, err := open(src, o)
	for err == nil {
		var b []byte
		if b, err = next(); err == nil {
			all = append(all, string(b))
		}
	}
	if !errors.Is(err, io.EOF) {
		messages += "error: " + err.Error()
	}
	return strings.Join(all, "|"), messages
}

// check reads the input both all at once and byte by byte, and compares the records with want.
// message is a substring of the expected warning or error, or "" if none is expected.
func check(t *testing.T, name string, open reader, o textfile.Options, in, want, message string) {
	t.Helper()
	for _, src := range []io.Reader{strings.NewReader(in), iotest.OneByteReader(strings.NewReader(in))} {
		got, messages := readAll(open, src, o)
		if got != want || !strings.Contains(messages, message) || message == "" && messages != "" {
			t.Errorf("%s (%T):\n got %.300q, %q\nwant %.300q, %q", name, src, got, messages, want, message)
		}
	}
}

func TestEveryEncodingReadsAlike(t *testing.T) {
	for _, c := range []struct {
		open       reader
		text, want string
	}{
		{lines, "one café\n\ntwo\n", "one café||two"},
		{values(textfile.AutoArrays), "{\"a\": \"café\"}\n{\n\"a\": 2}\n", `{"a":"café"}|{"a":2}`},
		{
			table(textfile.TableOptions{}),
			"n,place\n1,café\n2,\"a, b\"\n",
			`{"n":1,"place":"café"}|{"n":2,"place":"a, b"}`,
		},
	} {
		for name, saved := range encodedVariants(c.text) {
			_, encoding, named := strings.Cut(name, ":")
			check(t, name, c.open, textfile.Options{Encoding: encoding}, saved, c.want, "")
			if _, messages := readAll(c.open, strings.NewReader(saved), textfile.Options{}); named &&
				!strings.Contains(messages, "error: line ") {
				t.Errorf("%s without its encoding: %q", name, messages)
			}
		}
	}
	for name, saved := range encodedVariants("a=café\nb=2\n") {
		_, encoding, _ := strings.Cut(name, ":")
		got, err := textfile.DecodeAs([]byte(saved), encoding)
		if fields := strings.Fields(string(got)); err != nil || strings.Join(fields, "|") != "a=café|b=2" {
			t.Errorf("DecodeAs, %s: %q, %v", name, got, err)
		}
	}
}

func TestInvalidBytesAreErrors(t *testing.T) {
	many := strings.Repeat("é€😀\n", 5000) // more than the buffers of the decoding steps
	manyRead := strings.TrimSuffix(strings.ReplaceAll(many, "\n", "|"), "|")
	for _, c := range []struct{ encoding, in, want, message string }{
		{"", "ok\n\xcf\xf0\xe8\xe2\xe5\xf2\n", "ok", "error: line 2 is not UTF-8"},
		{"cp1251", "\xcf\xf0\xe8\xe2\xe5\xf2\n", "Привет", ""},
		{"latin1", "\ufeffé\ufffd\n", "é\ufffd", ""},
		{"cp1252", "\x84Gru\xdf\x93 5 \x80\n\x81\n", "„Gruß“ 5 €", "error: line 2 is not WINDOWS-1252"},
		{"", "é\r\n\xe9\r\n", "é", "error: line 2 is not UTF-8"},
		{"", "\ufeffa\n\xe9\n", "a", "error: line 2 is not UTF-8"},
		{"", "a\n\xc3", "a", "error: line 2 is not UTF-8"},
		{"", many + "\xe9\n" + many, manyRead, "error: line 5001 is not UTF-8"},
		{"", wide("\ufeff"+many+"\x00"+many, binary.BigEndian), manyRead, "error: line 5001 contains a NUL byte"},
		{"utf-8", "\xe9\n", "", "error: line 1 is not UTF-8"},
		{"utf-8", "a\x00\n", "a\x00", ""},
		{"cp1252", wide("a\n", binary.LittleEndian), "", "error: line 1 contains a NUL byte"},
		{"", wide("\ufeff😀\nab", binary.LittleEndian) + "c", "😀", "error: line 2 is not UTF-16"},
		{"", "\xff\xfea\x00\x00\xd8a\x00", "", "error: line 1 is not UTF-16"},
		{"", "a\n\ufeffb\n", "a|b", ""},
		{"", "P", "P", ""},
		{"", "\xff\xfe", "", ""},
		{"", "PK\x03\x04\x14\x00\x06\x00", "", "Excel workbook"},
		{"ebcdic", "", "", "unsupported encoding"},
	} {
		check(t, fmt.Sprintf("%.80q", c.in), lines, textfile.Options{Encoding: c.encoding}, c.in, c.want, c.message)
	}
	_, err := textfile.Decode([]byte("a=1\n" + wide("secret=hunter2\n", binary.LittleEndian)))
	if err == nil || !strings.HasPrefix(err.Error(), "line 2 contains a NUL byte") {
		t.Errorf("UTF-16 appended to UTF-8: %v", err)
	}
}

func TestBinaryLinesKeepTheirBytes(t *testing.T) {
	for _, in := range []string{
		"\xff\x00\x01\x02\n\x80", "a\x00b\x00\nc", "\x08\x0d\n\x08\x0d", "\x1f\x8b\x08\r\x00", "10%\r20%\ndone",
		"\x80\n\x90\r\nA\r", "\x01\n\r\nA", "\x00\n\x01\nA",
	} {
		got, _ := readAll(lines, strings.NewReader(in), textfile.Options{KeepInvalid: true})
		if got != strings.ReplaceAll(in, "\n", "|") {
			t.Errorf("%q became %q", in, got)
		}
	}
	check(t, "CR", lines, textfile.Options{KeepInvalid: true}, "a\rb\r", "a|b", "reading every CR as a line end")
	check(t, "Latin-1", lines, textfile.Options{KeepInvalid: true}, "a\r\n\xe9\r\n", "a|\xe9",
		"line 2 is not UTF-8 text; its bytes are kept")
	check(t, "unmarked UTF-16", lines, textfile.Options{KeepInvalid: true}, "a\x00", "a\x00", "its bytes are kept")
	check(t, "marked UTF-16", lines, textfile.Options{KeepInvalid: true}, "\xff\xfea\x00", "a",
		"warning: line 1 starts")
	check(t, "binary after a mark", lines, textfile.Options{KeepInvalid: true}, "\xff\xfe\x00\x01\x02", "", "error: ")
	for name, in := range encodedVariants("café\nb\n") {
		check(t, name, lines, textfile.Options{Encoding: textfile.Binary}, in,
			strings.ReplaceAll(strings.TrimSuffix(in, "\n"), "\n", "|"), "")
	}
}

func TestTables(t *testing.T) {
	type opts = textfile.TableOptions
	type types = map[string]textfile.Type
	const two = `{"n":1,"city":"Oslo"}|{"n":2,"city":"Rome"}`
	for _, c := range []struct {
		o                 opts
		in, want, message string
	}{
		// Cases for CSV dialects.
		{opts{}, "n;city\n1;Oslo\n2;Rome\n", two, ""},
		{opts{}, "n\tcity\n1\tOslo\n2\tRome\n", two, ""},
		{opts{}, "sep=:\nn:city\n1:Oslo\n2:Rome\n", two, ""},
		{opts{Separator: ";"}, "\"sep=;\"\nn;city\n1;Oslo\n2;Rome\n", two, ""},
		{opts{}, "n , city \n1, \"Oslo\"\n 2, Rome \n", two, "line 1 has spaces around the column names"},
		{opts{}, "a,b ,c\n x ,y , 5\n", `{"a":" x ","b ":"y ","c":5}`, ""},
		{opts{}, "a\n x \n", `{"a":" x "}`, ""},
		{opts{Nulls: []string{"-"}}, "a,b\nx, -\n", `{"a":"x","b":null}`, ""},
		{opts{TrimSpaces: true}, "a,b\n x ,y\n", `{"a":"x","b":"y"}`, ""},
		{opts{}, "\n\"n\",\"city\",\n\"1\",\"Oslo\",\n  \n,,\n\"2\",\"Rome\",\n,,\n,,\n", two, ""},
		{opts{}, "n,city\n1,Oslo\n\ufeffn,city\n2,Rome\n", two, "line 3 repeats the header"},
		{opts{KeepSpaces: true}, "a, b\n x ,y\n", `{"a":" x "," b":"y"}`, ""},
		{opts{}, "a,b\r\n\"x\r\n\r\n\"\"y\"\"\",7\" <disk>\r\n", `{"a":"x\n\n\"y\"","b":"7\" <disk>"}`, ""},
		{opts{}, "tags\na;b\nc;d\n\"\"\n", `{"tags":"a;b"}|{"tags":"c;d"}|{"tags":""}`, ""},
		{opts{}, ",a\nx,y\nz,w\n", `{"":"x","a":"y"}|{"":"z","a":"w"}`, ""},
		{opts{}, "a,b\n\nx,y\n", `{"a":"x","b":"y"}`, ""},
		{opts{}, "a,b\n|,;\n|,;\n", `{"a":"|","b":";"}|{"a":"|","b":";"}`, ""},
		// Cases with title rows above the header.
		{opts{}, "Cities, 2026\n\nn;city\n1;Oslo\n2;Rome\n", two, "line 3 is treated as the header"},
		{opts{}, "Cities,\nn,city\n1,Oslo\n2,Rome\n", two, "line 2 is treated as the header"},
		{opts{}, "Cities\nn,city\n1,Oslo\n2,Rome\n", two, "line 2 is treated as the header"},
		{
			opts{},
			"By,anna\nOn,Monday\n\na,b,c\nx,y,z\n",
			`{"a":"x","b":"y","c":"z"}`,
			"line 4 is treated as the header",
		},
		{opts{HeaderLine: 3}, "By,anna\n\"On,Monday\nn,city\n1,Oslo\n2,Rome\n", two, ""},
		{opts{}, "who,city\nanna,Oslo, East\notto,Rome, West\n", "", "error: line 2 has 3 cells"},
		{opts{}, "1,Oslo\n2,Rome\n", `{"1":2,"Oslo":"Rome"}`, "looks like data"},
		// Cases for column types.
		{
			opts{},
			"zip,part\n10115,3E4\n00501,15E2\n",
			`{"zip":"10115","part":"3E4"}|{"zip":"00501","part":"15E2"}`,
			`column "part" has values like 12E3`,
		},
		{
			opts{},
			"x,ok\n1.50,TRUE\n,\"\"\n-2e-3,\n1E3,false\n",
			`{"x":1.50,"ok":true}|{"x":-2e-3,"ok":null}|{"x":1E3,"ok":false}`,
			"",
		},
		{opts{}, "x,y\n1,a\nn/a,b\n", `{"x":"1","y":"a"}|{"x":"n/a","y":"b"}`, `line 3 has "n/a"`},
		{
			opts{Nulls: []string{"n/a"}},
			"x,y\n1,a\nn/a,b\n,c\n",
			`{"x":1,"y":"a"}|{"x":null,"y":"b"}|{"x":null,"y":"c"}`,
			"",
		},
		{opts{}, "x;y\n1,5;a\n2,5;b\n", `{"x":1.5,"y":"a"}|{"x":2.5,"y":"b"}`, ""},
		{opts{}, "x;y\n12,5;3\n1,5;1.200\n", `{"x":12.5,"y":3}|{"x":1.5,"y":1200}`, ""},
		{opts{}, "x;y\n12,5;10.100.200.100\n", `{"x":12.5,"y":"10.100.200.100"}`, ""},
		{opts{}, "x;y;z\n12,5;0.5;1.200\n", "", `error: line 2 has the ambiguous number "1.200"`},
		{opts{}, "x;y\na;1,200\n", "", `error: line 2 has the ambiguous number "1,200"`},
		{opts{}, "x;y\n0.5;1.200\n", `{"x":0.5,"y":1.200}`, ""},
		{opts{Types: types{"y": textfile.Number}}, "x;y\na;1.200\n", `{"x":"a","y":1.200}`, ""},
		{opts{Types: types{"y": textfile.Number}}, "x;y\na;12,50\n", `{"x":"a","y":12.50}`, ""},
		{opts{}, "x;y\n12,5;1\u00a0200\n", `{"x":12.5,"y":1200}`, ""},
		{opts{}, "x,y\n\"1,234.5\",\"1,200\"\n", `{"x":1234.5,"y":1200}`, ""},
		// Cases with a row of totals.
		{opts{}, "id,n\n1,2\n2,3\n\nTotal,9\n", `{"id":1,"n":2}|{"id":2,"n":3}`, "line 5 has the totals"},
		{opts{}, "a;n\nx;2,5\ny;3\nSumme:;5,5\n", `{"a":"x","n":2.5}|{"a":"y","n":3}`, "line 4 has the totals"},
		{opts{}, "a,n\nBP,2\nTotal,3\n", `{"a":"BP","n":2}|{"a":"Total","n":3}`, "reading it as data"},
		{opts{}, "a,n\nTotal,2\nBP,2\n", `{"a":"Total","n":2}|{"a":"BP","n":2}`, ""},
		{opts{}, "x,y\n\"2,50 €\",-1.200\n", `{"x":"2,50 €","y":"-1.200"}`, `"-1.200" in column "y"`},
		{opts{}, "x;y\na;1.200\n", "", `error: line 2 has the ambiguous number "1.200"`},
		{opts{}, "x;y\na;1.200\nb;0.125\n", `{"x":"a","y":1.200}|{"x":"b","y":0.125}`, ""},
		{opts{}, "x,y\n\"1,234\",1.200\n", `{"x":"1,234","y":1.200}`, `line 2 has "1,234"`},
		{opts{DecimalMark: ','}, "x;y\n12,5;1.200\n", `{"x":12.5,"y":1200}`, ""},
		{opts{DecimalMark: ','}, "x;y\n-1.234,5;1.5\n", `{"x":-1234.5,"y":"1.5"}`, `line 2 has "1.5"`},
		{
			opts{Types: types{"*": textfile.Text, "N": textfile.Number}},
			"n,m\n007,1\n+.5,2\n0,3\n",
			`{"n":7,"m":"1"}|{"n":0.5,"m":"2"}|{"n":0,"m":"3"}`,
			"",
		},
		{opts{Types: types{"n": textfile.Number}}, "n\nx\n", "", `error: line 2 has "x" in column "n"`},
		{opts{Types: types{"m": textfile.Number}}, "n\n1\n", "", `error: line 1 has no column "m"`},
		{
			opts{Schema: types{"zip": textfile.Text, "kind": textfile.Number}},
			"ZIP,kind\n10115,RED\n",
			`{"zip":"10115","kind":"RED"}`,
			"",
		},
		// Cases that must fail.
		{opts{}, "a,b\n1,2\n3\n", "", "error: line 3 has 1 cells"},
		{opts{}, "a,b\n1,\"2\n3,4\n", "", "error: line 2 has a quote that is never closed"},
		{opts{}, "a,a\n1,2\n", "", `has the duplicate column name "a"`},
		{opts{}, "sku;weight, kg\n7;1,25\n", `{"sku":7,"weight, kg":1.25}`, ""},
		{opts{}, "name, first\tcity\nDoe, Jo\tOslo\n", `{"name, first":"Doe, Jo","city":"Oslo"}`, ""},
		{opts{}, "id,size;unit\n1,5;kg\n", "", `error: line 1 has an ambiguous separator`},
		{opts{}, "id, size;unit\n1, 5;kg\n", "", `error: line 1 has an ambiguous separator`},
		{opts{}, "a;b|c\n1;2|3\n", "", `error: line 1 has an ambiguous separator`},
		{opts{Separator: ","}, "id,size;unit\n1,5;kg\n", `{"id":1,"size;unit":"5;kg"}`, ""},
		{opts{}, "id,tags\n1,a;b\n2,c;d\n", `{"id":1,"tags":"a;b"}|{"id":2,"tags":"c;d"}`, ""},
		{opts{Separator: ","}, "a;b\n1;2\n", "", `error: line 1 has one column, "a;b"`},
		{opts{}, "a" + strings.Repeat(",a", textfile.MaxColumns) + "\n", "", "exceeds the limit of 16384 cells"},
		{opts{}, "a,b\n", "", "no rows follow"},
		{opts{}, "", "", ""},
	} {
		check(t, fmt.Sprintf("%.80q", c.in), table(c.o), textfile.Options{}, c.in, c.want, c.message)
	}
}

func TestACellAfterTheLookAheadMustFitItsColumn(t *testing.T) {
	for rows, want := range map[int]string{
		textfile.LookAheadRows - 1: `{"zip":"10115"}`, textfile.LookAheadRows: `{"zip":10115}`,
	} {
		got, messages := readAll(
			table(textfile.TableOptions{}),
			strings.NewReader("zip\n"+strings.Repeat("10115\n", rows)+"00501\n"),
			textfile.Options{},
		)
		failed := strings.Contains(messages, fmt.Sprintf(`error: line %d has "00501" in column "zip"`, rows+2))
		if strings.Count(got, want) != rows || failed != (rows == textfile.LookAheadRows) {
			t.Errorf("%d rows before the odd one: %.40s, %s", rows, got, messages)
		}
	}
}

func TestJSONArrays(t *testing.T) {
	for _, c := range []struct {
		arrays            textfile.Arrays
		in, want, message string
	}{
		{textfile.AutoArrays, " [\n {\"a\": [1]},\n {\"a\": 2}\n]\n", `{"a":[1]}|{"a":2}`, ""},
		{textfile.AutoArrays, "[]", "", "empty JSON array"},
		{textfile.AutoArrays, "[{},2]", `[{},2]`, "the input is a JSON array"},
		{textfile.AutoArrays, "[{\"a\":1}]\n[{\"a\":2}]\n[]\n", `[{"a":1}]|[{"a":2}]|[]`, ""},
		{textfile.AutoArrays, "[]\n[1]\n", `[]|[1]`, ""},
		{textfile.AutoArrays, "7 [{}]", `7|[{}]`, ""},
		{textfile.AutoArrays, "[1, 2]", `[1,2]`, "the input is a JSON array"},
		{textfile.SplitArrays, "[1, [2]] 3 [4]", `1|[2]|3|4`, ""},
		{textfile.KeepArrays, "[{}]", `[{}]`, ""},
		{textfile.AutoArrays, "[{},{}", "", "error: "},
		{textfile.AutoArrays, `{"a":1,}`, "", "no trailing comma"},
		{textfile.AutoArrays, "// x\n{}", "", "JSON does not support comments"},
	} {
		check(t, c.in, values(c.arrays), textfile.Options{}, c.in, c.want, c.message)
	}
}

// endless is a reader that repeats a string indefinitely and counts the bytes read.
type endless struct {
	text string
	n    int
}

func (e *endless) Read(p []byte) (int, error) {
	for i := range p {
		p[i] = e.text[(e.n+i)%len(e.text)]
	}
	e.n += len(p)
	return len(p), nil
}

func TestEndlessInputIsReadWithinBounds(t *testing.T) {
	const limit = 100_000
	for _, c := range []struct {
		open             reader
		start, more, err string
		most             int
	}{
		{lines, "", "x", "exceeds the limit of 100000 bytes", 3 * limit},
		{table(textfile.TableOptions{}), "a\n\"", "x\n", "exceeds the limit of 100000 bytes", 3 * limit},
		{values(textfile.AutoArrays), "\"", "x", "exceeds the limit of 100000 bytes", 3 * limit},
		{values(textfile.AutoArrays), "[", "1234567,", "exceeds the limit of 100000 bytes", 3 * limit},
		{table(textfile.TableOptions{}), "a\n", "1\n", "", 3 * limit},
		{
			table(textfile.TableOptions{}), "a\n", strings.Repeat("x", 9999) + "\n", "",
			textfile.LookAheadBytes + 3*limit,
		},
		{
			values(textfile.AutoArrays), "[", `{"a":"` + strings.Repeat("x", 9999) + `"},`, "",
			textfile.LookAheadBytes + 3*limit,
		},
	} {
		src := &endless{text: c.more}
		next, err := c.open(io.MultiReader(strings.NewReader(c.start), src), textfile.Options{MaxRecord: limit})
		if err == nil {
			_, err = next()
		}
		if (err == nil) != (c.err == "") || !strings.Contains(fmt.Sprint(err), c.err) || src.n > c.most {
			t.Errorf("%q, then %.10q: %v after %d bytes", c.start, c.more, err, src.n)
		}
	}
}

func TestALiveSourceDoesNotStall(t *testing.T) {
	const wait = time.Second
	for _, c := range []struct {
		open  reader
		steps []string // pairs of input to write and the record that must then be returned
	}{
		{lines, []string{"a\n", "a", "b\r\n", "b"}},
		{lines, []string{"a\r", "a", "\nb\r", "b"}},
		{values(textfile.AutoArrays), []string{"{}", "{}", "[1]\n", "[1]"}},
		{values(textfile.AutoArrays), []string{"[{}", "", ",{}]\n", "[{},{}]", "[{}]\n", "[{}]"}},
		{values(textfile.AutoArrays), []string{"[{}]\n", "[{}]", "[{}]\n", "[{}]"}},
		{table(textfile.TableOptions{}), []string{"n\n1\n", `{"n":1}`, "2\r", `{"n":2}`, "\n3\n", `{"n":3}`}},
		{table(textfile.TableOptions{}), []string{"Title\n\na;b\n", "", "1;2\n", `{"a":1,"b":2}`}},
	} {
		synctest.Test(t, func(t *testing.T) {
			r, w := io.Pipe()
			defer w.Close()
			next, err := c.open(r, textfile.Options{Wait: wait})
			if err != nil {
				t.Fatal(err)
			}
			records := make(chan string, len(c.steps))
			go func() {
				for b, err := next(); err == nil; b, err = next() {
					records <- string(b)
				}
			}()
			for i := 0; i < len(c.steps); i += 2 {
				_, _ = io.WriteString(w, c.steps[i])
				time.Sleep(wait)
				synctest.Wait()
				got := ""
				if len(records) > 0 {
					got = <-records
				}
				if got != c.steps[i+1] {
					t.Errorf("%q: after step %d got %q", c.steps, i/2, got)
				}
			}
		})
	}
}

func TestRowsBeforeAFailureOfTheSourceAreReturned(t *testing.T) {
	src := io.MultiReader(strings.NewReader("n\n1\n2"), iotest.ErrReader(errors.New("interrupt")))
	got, messages := readAll(table(textfile.TableOptions{}), src, textfile.Options{})
	if got != `{"n":1}` || messages != "error: interrupt" {
		t.Errorf("%s, %s", got, messages)
	}
}

func FuzzReaders(f *testing.F) {
	for _, s := range []string{
		"sep=;\nTitle\n\na;b\n1,5;\"x\"\"\n\"\n", "[{\"a\":1}]", "\xff\xfea\x00\n\x00", "a,,\n,,\n-,+,\xe9",
		"\"\",\"\"\n",
	} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, in string) {
		for _, open := range []reader{
			table(textfile.TableOptions{}),
			table(textfile.TableOptions{DecimalMark: ',', Schema: map[string]textfile.Type{"a": textfile.Number}}),
			values(textfile.AutoArrays),
		} {
			next, err := open(strings.NewReader(in), textfile.Options{})
			for err == nil {
				var b []byte
				if b, err = next(); err == nil && !json.Valid(b) {
					t.Fatalf("not JSON: %q", b)
				}
			}
		}
	})
}
