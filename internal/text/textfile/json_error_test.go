package textfile_test

import (
	"bytes"
	"io"
	"slices"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/text/textfile"
)

func TestJSONErrorsHaveTheirPositionAndCause(t *testing.T) {
	for _, c := range []struct{ text, position, cause string }{
		{"{\n\"é\": “b”}", "line 2, column 6", "'“': replace the typographic quotes"},
		{"{\"a\":\u00a01}", "line 1, column 6", `'\u00a0': delete this invisible`},
		{"[1,\n\n NaN]", "line 3, column 2", "JSON has no NaN"},
		{"[nan]", "line 1, column 3", "JSON has no NaN"},
		{"[-Infinity]", "line 1, column 3", "JSON has no NaN or Infinity"},
		{"[None]", "line 1, column 2", "true, false and null"},
		{"{a: 1}", "line 1, column 2", "need double quotes"},
		{"{\"a\": 1\n\"b\": 2}", "line 2, column 1", "a comma is missing"},
		{"{\"a\": \"b\n}", "line 1, column 9", "lacks its closing quote"},
		{`["C:\data"]`, "line 1, column 6", "write a backslash"},
		{"{\"a\": [1,\n]}", "line 2, column 1", "no trailing comma"},
		{"{\n\"a\": 1", "line 2, column 7", "ends inside a value"},
		{`["\u12x"]`, "line 1, column 7", "write a backslash"},
		{"[tru ", "line 1, column 5", "invalid character ' '"},
		{"{} x", "line 1, column 4", "invalid character 'x'"},
		{"[tru", "line 1, column 5", "ends inside a value"},
		{"", "line 1, column 1", "ends inside a value"},
	} {
		err := textfile.JSONError([]byte(c.text))
		if err == nil || !strings.HasPrefix(err.Error(), "invalid JSON in "+c.position+": ") ||
			!strings.Contains(err.Error(), c.cause) {
			t.Errorf("%q: got %v, want %s and %q", c.text, err, c.position, c.cause)
		}
	}
}

func TestAStreamsJSONErrorHasItsLineInTheInput(t *testing.T) {
	manyLines := strings.Repeat("{\"a\": 1}\n", 10_000) // more than the decoder buffers
	for input, want := range map[string]string{
		manyLines + "{\"a\":\nNaN}\n" +
			manyLines: "line 10002: invalid character 'N' looking for beginning of value: JSON has no",
		"[\n{},\n{}\n{}\n]\n": "line 4: expected comma after array element",
		"[\n{},\n{\n\nx}]":    "line 5: invalid character 'x'",
		"[\n{},\n{}\n}\n\n":   "line 4: invalid character '}'",
	} {
		values, err := textfile.NewValues(strings.NewReader(input), textfile.Options{}, textfile.SplitArrays)
		for err == nil {
			_, err = values.Next()
		}
		if !strings.Contains(err.Error(), want) {
			t.Errorf("%.30q: got %v, want %s", input, err, want)
		}
	}
}

// Values that the end of a read cuts, and those that nest too deeply for the fast scanner, take another path.
func TestValuesDoNotDependOnWhereReadsEnd(t *testing.T) {
	deep := strings.Repeat("[", 300) + strings.Repeat("]", 300)
	long := `"` + strings.Repeat("é€", 100_000) + `"`
	input := strings.Repeat("12345 {\"a\": [1,\r\n\"é b\"]}\"x\"true\r\n-1.5e3 "+deep+"\n", 200) + long + " 7\n\n\xff"
	want := strings.Repeat(`12345|{"a":[1,"é b"]}|"x"|true|-1.5e3|`+deep+"|", 200) + long + "|7"
	for _, size := range []int{1, 2, 3, 7, 100, 4099, len(input)} {
		var parts []io.Reader
		for part := range slices.Chunk([]byte(input), size) {
			parts = append(parts, bytes.NewReader(part))
		}
		got, messages := readAll(values(textfile.KeepArrays), io.MultiReader(parts...), textfile.Options{})
		if got != want || !strings.Contains(messages, "line 603") {
			t.Errorf("reads of %d bytes: got %.200q, %s", size, got, messages)
		}
	}
}
