package streamscmd

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/cli"
	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/ottlatest"
)

func TestResetPreviewsAndDeletesOnlyTheApplication(t *testing.T) {
	c := ottlatest.NewCluster(t, ottlatest.Property("offsets.topic.num.partitions", "1"))
	cl, err := kgo.NewClient(kgo.SeedBrokers(c.Bootstrap()...))
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	adm := kadm.NewClient(cl)
	created, err := adm.CreateTopics(t.Context(), 1, 1, nil, "in", "app-out", "app-s-changelog",
		"app-r-repartition", "app-eu-s-changelog")
	offsets := kadm.Offsets{}
	offsets.AddOffset("in", 0, 0, -1)
	if err := errors.Join(err, created.Error(),
		adm.CommitAllOffsets(t.Context(), "app", offsets),
		adm.CommitAllOffsets(t.Context(), "app-eu", offsets)); err != nil {
		t.Fatal(err)
	}
	grown, err := adm.UpdatePartitions(t.Context(), 2, "in", "app-r-repartition")
	if err := errors.Join(err, grown.Error()); err != nil {
		t.Fatal(err)
	}
	const plan = "group\tapp\ntopic\tapp-r-repartition\ntopic\tapp-s-changelog\n"
	for _, step := range []struct {
		args, out string
		errs      []string
		code      int
	}{
		{"streams reset app", plan, []string{"dry run", "beginning: in\n", "app-eu-s-changelog is not deleted"}, 0},
		{"streams reset app --execute", plan, []string{"topic in: ", "call Repartition"}, 0},
		{"streams reset app", "", []string{`application "app" not found`}, 1},
		{"streams reset a/b", "", []string{"invalid application ID"}, 2},
		{"topic list -o {topic}", "app-eu-s-changelog\napp-out\nin\n", nil, 0},
	} {
		var out, errs strings.Builder
		args := append(strings.Fields(step.args), "-b", c.Bootstrap()[0])
		code := cli.Run(command.Host{Args: args, In: strings.NewReader(""), Out: &out, Err: &errs, Streams: New})
		if code != step.code || out.String() != step.out ||
			slices.ContainsFunc(step.errs, func(s string) bool { return !strings.Contains(errs.String(), s) }) {
			t.Errorf("%s: exit code %d, output %q, errors %q", step.args, code, &out, &errs)
		}
	}
}
