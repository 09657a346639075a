package textfile_test

import (
	"strings"
	"testing"

	"ottla.dev/ottla/internal/text/textfile"
)

func TestRowsHaveTheEscapesOfEncodingJSON(t *testing.T) {
	const (
		input = "a\\b,n,padded,cut\n\"<é😀\x7f\"\"\t\x1b\u2028\",-1.5e+3,007,1e\n"
		want  = `{"a\\b":"<é😀` + "\x7f" + `\"\t\u001b\u2028","n":-1.5e+3,"padded":"007","cut":"1e"}`
	)
	rows, err := textfile.NewTable(strings.NewReader(input), textfile.TableOptions{})
	if err != nil {
		t.Fatal(err)
	}
	row, err := rows.Next()
	if err != nil {
		t.Fatal(err)
	}
	if got, err := row.AppendJSON(nil); err != nil || string(got) != want {
		t.Errorf("got %s, %v; want %s", got, err, want)
	}
}
