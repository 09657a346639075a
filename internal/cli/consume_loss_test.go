package cli_test

import (
	"context"
	"io"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/cli"
	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/ottlatest"
)

// consumeT runs consume on the topic t until it ends by itself.
func consumeT(t *testing.T, bootstrap string, out io.Writer, flags ...string) (code int, errs string) {
	ctx, cancel := context.WithTimeout(t.Context(), testbed.Timeout)
	defer cancel()
	var stderr watched
	args := append([]string{"consume", "t", "-b", bootstrap}, flags...)
	code = cli.RunContext(ctx, command.Host{Args: args, Out: out, Err: &stderr})
	if ctx.Err() != nil {
		t.Error("consume has not ended")
	}
	return code, stderr.text.String()
}

func recordOfT(value string) *kgo.Record {
	return &kgo.Record{Topic: "t", Key: []byte(value), Value: []byte(value)}
}

// afterOutput calls a function during the first write, while consume waits.
type afterOutput struct {
	once sync.Once
	call func()
}

func (a *afterOutput) Write(p []byte) (int, error) {
	a.once.Do(a.call)
	return len(p), nil
}

func TestConsumeEndsAtACompactionGap(t *testing.T) {
	t.Parallel()
	bootstrap := ottlatest.NewCluster(t, ottlatest.Property("log.cleaner.backoff.ms", "20")).Bootstrap()[0]
	testbed.EndInGap(t, bootstrap, recordOfT("a"))
	var out strings.Builder
	if code, errs := consumeT(t, bootstrap, &out, "--end", "--read-committed"); code != 0 || out.String() != "a\n" {
		t.Errorf("exit code %d, output %q: %s", code, &out, errs)
	}
}

func TestConsumeWarnsOfDeletedRecords(t *testing.T) {
	for name, until := range map[string]string{"before others": "4", "up to the end": "3"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			bootstrap := ottlatest.NewCluster(t).Bootstrap()[0]
			testbed.Produce(t, bootstrap, recordOfT("a"))
			out := &afterOutput{call: func() {
				testbed.Produce(t, bootstrap, recordOfT("b")) // completes the fetch that the client has sent ahead
				testbed.Produce(t, bootstrap, recordOfT("c"))
				admin := kadm.NewClient(testbed.Client(t, bootstrap))
				if _, err := admin.DeleteRecords(t.Context(), kadm.Offsets{"t": {0: {Topic: "t", At: 3}}}); err != nil {
					t.Error(err)
				}
				if until == "4" {
					testbed.Produce(t, bootstrap, recordOfT("d"))
				}
			}}
			code, errs := consumeT(t, bootstrap, out, "--until", until)
			if code != 0 || strings.Count(errs, "to 2 were deleted before they were read") != 1 {
				t.Errorf("exit code %d: %s", code, errs)
			}
		})
	}
}

func TestConsumeFailsAfterATruncation(t *testing.T) {
	testbed.Require(t)
	t.Parallel()
	cluster := ottlatest.NewCluster(t, ottlatest.Nodes(testbed.UncleanNodes))
	bootstrap := cluster.Bootstrap()[0]
	unclean := testbed.CreateUncleanTopic(t, cluster, testbed.Client(t, bootstrap), "t", "delete")
	unclean.StopFollower()
	testbed.Produce(t, bootstrap, recordOfT("lost"))
	out := &afterOutput{call: func() {
		unclean.ElectFollower()
		testbed.Produce(t, bootstrap, recordOfT("a"), recordOfT("b"))
	}}
	if code, errs := consumeT(t, bootstrap, out); code != 1 || !strings.Contains(errs, "lost records") {
		t.Errorf("exit code %d: %s", code, errs)
	}
}
