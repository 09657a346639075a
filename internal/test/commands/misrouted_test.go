package commands

import (
	"bytes"
	"context"
	"net"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"

	"ottla.dev/ottla/internal/cli"
	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/test/memcluster"
)

// A gateway leads the address of a partition's leader to another broker.
func TestCommandsNameAWrongRoute(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := memcluster.Start(t, 2, nil)
		c.CreateTopic("orders", 1, nil)
		leader := c.Leader("orders", 0)
		other := c.Node(3 - leader.ID).BrokerAddr()
		dial := memcluster.Paced(c.Net.Dialer(memcluster.ClientHost))
		gateway := func(ctx context.Context, network, _ string) (net.Conn, error) { return dial(ctx, network, other) }

		const hint = "Another node responds at a broker's advertised address"
		for line, want := range map[string]string{
			"consume orders --from-beginning -n 1": hint,
			"topic describe orders":                hint,
			"produce orders":                       "1 record was not acknowledged(?s:.*)" + hint,
			"doctor " + t.TempDir():                `^broker \d cannot be reached, so some checks wait`,
		} {
			var errs bytes.Buffer
			code := cli.RunContext(t.Context(), command.Host{
				Args: append(strings.Fields(line), "--bootstrap-server", other),
				In:   strings.NewReader("a\n"),
				Out:  new(bytes.Buffer),
				Err:  &errs,
				Dial: gateway,
			})
			if code == 0 || !regexp.MustCompile(want).Match(errs.Bytes()) || strings.Count(errs.String(), hint) > 1 {
				t.Errorf("%s exited with %d, and printed\n%s\nwant %s", line, code, &errs, want)
			}
		}
	})
}
