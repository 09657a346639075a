package textfile_test

import (
	"fmt"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/text/textfile"
)

func TestKeepBadRowsAndNames(t *testing.T) {
	late := "a,b\n" + strings.Repeat("0,0\n", textfile.LookAheadRows+5)
	for _, c := range []struct {
		names       []string
		input, want string
	}{
		{nil, "a,b\n1,2\n3\n\"4\"x,5\n6,7\n8,9,0\n", `{"a":1,"b":2} bad 3 bad 4 {"a":6,"b":7} bad 6 EOF`},
		{
			nil,
			"\"a\"x,b\n1,2\n3,4\n",
			`line 1 has text after the closing quote of cell 1; a quote inside a quoted cell must be doubled ("")`,
		},
		{nil, late + "\"1\"x,2\n3\n4,5\n", `bad 10007 bad 10008 {"a":4,"b":5} EOF`},
		{nil, "a,b\n1,2\n3,\"4\n5,6\n", `{"a":1,"b":2} line 3 has a quote that is never closed`},
		{nil, late + "Total,0\n\n", "EOF"},
		{[]string{"x", "y"}, "1;2\n3\n4;5\n", `{"x":1,"y":2} bad 2 {"x":4,"y":5} EOF`},
	} {
		table, err := textfile.NewTable(strings.NewReader(c.input),
			textfile.TableOptions{Names: c.names, KeepBadRows: true})
		var got strings.Builder
		for err == nil {
			var row textfile.Row
			if row, err = table.Next(); row.Err != nil {
				fmt.Fprintf(&got, "bad %d ", row.Line)
			} else if err == nil {
				text, _ := row.AppendJSON(nil)
				fmt.Fprintf(&got, "%s ", text)
			}
		}
		if text := strings.ReplaceAll(got.String(), `{"a":0,"b":0} `, "") + err.Error(); text != c.want {
			t.Errorf("got  %s\nwant %s", text, c.want)
		}
	}
}

func TestSkipLong(t *testing.T) {
	lines, _ := textfile.NewLines(
		strings.NewReader("a\r\n12345678\r\nb\n"+strings.Repeat("x", 200000)+"\nc\n12345678"),
		textfile.Options{MaxRecord: 5},
	)
	got := ""
	for {
		line, err := lines.Next()
		if err == nil {
			got += string(line)
		} else if lines.SkipLong() {
			got += "-"
		} else {
			break
		}
	}
	if got != "a-b-c-" {
		t.Error(got)
	}
}
