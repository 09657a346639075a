package jsonpath

import (
	"errors"
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/internal/test/testbed"
)

var update = flag.Bool("update", false, "record Jayway's results in "+recorded)

// recorded has a document, and then a line for each path with Jayway's result.
const recorded = "testdata/jayway.txt"

func readFile(tb testing.TB, path string) string {
	data, err := os.ReadFile(path)
	if err != nil {
		tb.Fatal(err)
	}
	return string(data)
}

func cases(tb testing.TB) (document any, lines []string) {
	lines = strings.Split(strings.TrimSpace(readFile(tb, recorded)), "\n")
	document, err := convert.ParseJSON([]byte(lines[0]))
	if err != nil {
		tb.Fatal(err)
	}
	return document, lines[1:]
}

func TestRecordedResultsAreJayways(t *testing.T) {
	testbed.Require(t)
	out := filepath.Join(t.TempDir(), "out")
	if *update {
		out = recorded
	}
	jars := testbed.Jars(t, "com.jayway.jsonpath:json-path:2.9.0")
	testbed.Run(t, exec.Command(testbed.Program(t, "java"), "-XX:TieredStopAtLevel=1", "-cp", jars+"/*",
		"testdata/Jayway.java", recorded, out))
	if got := readFile(t, out); got != readFile(t, recorded) {
		t.Errorf("%s does not have Jayway's results:\n%s", recorded, got)
	}
}

// evaluate returns what Jayway.java writes.
func evaluate(expr string, document any) string {
	path, err := Compile(expr)
	if err != nil {
		return "error"
	}
	value, err := path.Read(document)
	if errors.Is(err, ErrMissing) {
		return "missing"
	} else if err != nil {
		return "error"
	}
	encoded, _ := convert.AppendJSON(nil, nil, value)
	return string(encoded)
}

func TestResultsEqualJayways(t *testing.T) {
	document, lines := cases(t)
	for _, line := range lines {
		expr, want, _ := strings.Cut(line, " => ")
		if got := evaluate(expr, document); got != want {
			t.Errorf("%s: got %s, want %s", expr, got, want)
		}
	}
}

func TestUnsupportedSyntaxIsRejected(t *testing.T) {
	for expr, want := range map[string]string{
		"$.a[1:2]":               "slices are not supported",
		"$['a','b']":             "expected ]",
		"$.a.sum()":              "the only function",
		"$[?(@.a == {'b':1})]":   "expected a path",
		"$[?(@.a[?(@.b == 1)])]": "needs an operator",
		"$[?(!@.a == 1)]":        "expected )",
		"$[?(@.a =~ /(?=b)/)]":   "regular expression",
		"$[?(@.a == 'b)]":        "not closed",
		"":                       "expected the name",
	} {
		if _, err := Compile(expr); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got the error %v, want %q", expr, err, want)
		}
	}
}

// Each prefix of a valid path is an error or a path, and never a panic.
func TestTruncatedPaths(t *testing.T) {
	document, lines := cases(t)
	for _, line := range lines {
		expr, _, _ := strings.Cut(line, " => ")
		for end := range len(expr) {
			open := strings.Count(expr[:end], "[") > strings.Count(expr[:end], "]")
			if got := evaluate(expr[:end], document); open && got != "error" {
				t.Errorf("%s: got %s, want an error", expr[:end], got)
			}
		}
	}
}
