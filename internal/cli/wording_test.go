package cli_test

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/cli"
	"ottla.dev/ottla/internal/cli/command"
	clioutput "ottla.dev/ottla/internal/cli/output"
)

type capturedOutput interface {
	io.Writer
	String() string
}

func TestOnlyTextOnATerminalHasTheStandardWording(t *testing.T) {
	dir := t.TempDir()
	logDir := filepath.Join(dir, "data")
	index := filepath.Join(dir, "00000000000000000000.index")
	meta := "version=1\nnode.id=1\ncluster.id=MkU3OEVBNTcwNTJENDM2Qg\n"
	if err := os.Mkdir(logDir, 0o755); err != nil {
		t.Fatal(err)
	}
	for path, data := range map[string]string{
		index:                                    "",
		filepath.Join(logDir, "meta.properties"): meta,
		filepath.Join(logDir, "stray"):           "",
	} {
		if err := os.WriteFile(path, []byte(data), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	for _, c := range []struct {
		args            []string
		terminal, piped string
	}{
		{[]string{"man", filepath.Join(dir, "man")}, " man pages to ", " pages are in "},
		{[]string{"dump", index}, ": offset index, ", ": index of offsets, "},
		{[]string{"dump", index, "-o", "json"}, `"what":"index of offsets"`, `"what":"index of offsets"`},
		{[]string{"log", "check", logDir}, "0 logs: no problems found\n", "0 logs: sound\n"},
		{[]string{"log", "check", logDir}, "  note stray: ", "  remark stray: "},
		{[]string{"log", "check", logDir, "-o", "json"}, `"grade":"remark"`, `"grade":"remark"`},
	} {
		check := func(out capturedOutput, want string) {
			var stderr bytes.Buffer
			code := cli.RunContext(t.Context(), command.Host{Args: c.args, Out: out, Err: &stderr})
			if code != 0 || !strings.Contains(out.String(), want) {
				t.Errorf("%v to a %T: exit code %d, stdout %q, stderr %q; want %q",
					c.args, out, code, out, &stderr, want)
			}
		}
		check(clioutput.OpenScreen(io.Discard), c.terminal) // a Screen counts as a terminal
		check(new(bytes.Buffer), c.piped)
	}
}
