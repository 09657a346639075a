package cli_test

import (
	"bytes"
	"io"
	"regexp"
	"strings"
	"testing"

	"ottla.dev/ottla"
	"ottla.dev/ottla/internal/cli"
	"ottla.dev/ottla/internal/cli/command"
	clioutput "ottla.dev/ottla/internal/cli/output"
)

func TestATerminalHidesInternalTopics(t *testing.T) {
	s := &testCluster{t: t, nodes: map[int]*ottla.Node{}}
	s.start(1)
	s.run("topic create orders connect-me _schemas connect-configs _ottla_sql __ottla_iceberg")
	const all = "__ottla_iceberg _ottla_sql _schemas connect-configs connect-me orders"
	names := regexp.MustCompile(strings.ReplaceAll(all, " ", "|"))
	for _, c := range []struct{ line, want, note string }{
		{"topic list", "connect-me orders", "4 internal topics are hidden; --internal shows all\n"},
		{"topic list --internal", all, ""},
		{"topic list -o json", all, ""},
		{"topic describe", "connect-me", "4 internal topics are hidden; `ottla topic list --internal` shows all\n"},
		{"topic describe _schemas", "_schemas", ""},
	} {
		terminal := clioutput.OpenScreen(io.Discard)
		var stderr bytes.Buffer
		args := append(strings.Fields(c.line), "-b", s.nodes[1].Addr("PLAINTEXT"))
		code := cli.RunContext(t.Context(), command.Host{Args: args, Out: terminal, Err: &stderr})
		got := strings.Join(names.FindAllString(terminal.String(), -1), " ")
		if code != 0 || !strings.HasPrefix(got, c.want) || stderr.String() != c.note {
			t.Errorf("%s: exit code %d, topics %q, stderr %q", c.line, code, got, &stderr)
		}
	}
	s.want("topic list -o {topic}", 0, strings.ReplaceAll(all, " ", "\n")+"\n", "")
	s.want("topic list", 0, strings.ReplaceAll(all, " ", "\t1\t1\n")+"\t1\t1\n", "")
}
