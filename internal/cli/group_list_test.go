package cli_test

import (
	"bytes"
	"io"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/cli"
	"ottla.dev/ottla/internal/cli/command"
	clioutput "ottla.dev/ottla/internal/cli/output"
)

func TestGroupListShowsLagOnATerminal(t *testing.T) {
	t.Parallel()
	s, p := behindProxy(t, "offsets.topic.num.partitions", "1")
	for _, topic := range []string{"t", "u"} {
		s.run("topic create " + topic)
		if _, stderr, code := s.feed(t.Context(), strings.NewReader("a\nb\nc\n"), "produce", topic); code != 0 {
			t.Fatal(stderr)
		}
		s.run("group reset-offsets g --to-offset 1 --execute --topic " + topic)
	}
	expect := func(line, ending, warning string) {
		t.Helper()
		terminal := clioutput.OpenScreen(io.Discard)
		var stderr bytes.Buffer
		args := append(strings.Fields(line), "-b", p.addr)
		code := cli.RunContext(t.Context(), command.Host{Args: args, Out: terminal, Err: &stderr})
		got := strings.Join(strings.Fields(terminal.String()), " ")
		warned := strings.Contains(stderr.String(), warning) && (warning != "" || stderr.Len() == 0)
		if code != 0 || !strings.HasSuffix(got, ending) || !warned {
			t.Errorf("%s: exit code %d, output %q and %q; want %q and %q", line, code, got, &stderr, ending, warning)
		}
	}
	const row = "COORDINATOR LAG g classic - Empty 1 "
	expect("group list", row+"4", "")
	expect("group list -o json", `"coordinator":1}`, "")
	s.want("group list", 0, "g\tclassic\t-\tEmpty\t1\n", "")

	changing(p, func(r *kmsg.ListOffsetsResponse) {
		for _, topic := range r.Topics { // in random order, and with topics that the group does not read
			if topic.Topic == "t" {
				topic.Partitions[0].ErrorCode = kerr.UnknownServerError.Code
			}
		}
	})
	expect("group list", row+">=2", "are unknown: UNKNOWN_SERVER_ERROR")

	changing(p, func(r *kmsg.OffsetFetchResponse) { r.Groups[0].ErrorCode = kerr.GroupAuthorizationFailed.Code })
	expect("group list", row+"?", "the lag of group g is incomplete")

	// A broker leaves out the offsets of the topics that the user may not describe.
	changing(p, func(r *kmsg.OffsetFetchResponse) { r.Groups[0].Topics = nil })
	expect("group list", row+"-", "")

	changing(p, func(*kmsg.ListOffsetsResponse) { <-t.Context().Done() })
	expect("group list", row+"?", "the lag of group g is incomplete")
}
