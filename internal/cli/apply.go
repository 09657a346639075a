package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/apply"
	"ottla.dev/ottla/internal/client/apply/manifest"
	"ottla.dev/ottla/internal/client/apply/plan"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/text/human"
)

const applyLong = `Makes topics, configs, users, ACLs, quotas, schemas, connectors and views match YAML files. It
prints the differences, and changes the cluster only with --execute. PATH is a file, a directory,
or - for standard input. The files may also have Strimzi's KafkaTopic, KafkaUser and KafkaConnector.

  topics:
    - name: orders
      partitions: 6
      config: {retention.ms: 604800000}
  users:
    - name: billing
      password: {env: BILLING_PASSWORD}
  acls:
    - {principal: "User:billing", topic: orders, operations: [read]}
  roles:
    - {name: analysts, members: [alice, bob], acls: [{topic: orders, operations: [read]}]}

'ottla export' writes such files. A resource that is not in the files is deleted only if --prune
selects it. KIND is topics, brokers, groups, users, acls, roles, quotas, schemas, connectors or views,
and * in PATTERN matches any text. The pattern for acls is that of the principal.

The plan shows each right that is gained or lost. If a topic would keep less, a resource would become
open to everyone, or a node or service could lose its access, --execute also needs --accept-loss.

Without --execute, the exit code is 3 if there are differences, or a connector or view has failed.`

// exitDrift is the exit code for a cluster that differs from the files.
const exitDrift = 3

type applyCommand struct {
	host           command.Host
	target         applyTarget
	form           command.Output
	execute        bool
	prune          []string
	rewriteSecrets bool
	acceptLoss     bool
	encoding       string
	secretsDir     string
	wait           time.Duration
}

func newApply(h command.Host) *cobra.Command {
	a := &applyCommand{host: h}
	cmd := &cobra.Command{
		Use:   "apply PATH…",
		Short: "Make a cluster match YAML files",
		Long:  applyLong,
		Example: "  ottla apply cluster/\n" +
			"  ottla apply cluster/ --execute\n" +
			"  ottla apply orders.yaml --prune 'topics:orders.*' --execute",
		Args: command.Arguments(1, -1),
		RunE: func(cmd *cobra.Command, paths []string) error { return a.run(cmd.Context(), paths) },
	}
	a.target.flags(cmd)
	a.form.AddFlag(cmd)
	command.ExecuteFlag(cmd, &a.execute)
	flags := cmd.Flags()
	flags.StringArrayVar(&a.prune, "prune", nil,
		"delete what matches `KIND:PATTERN` and is not in the files (may be repeated)")
	flags.BoolVar(&a.acceptLoss, "accept-loss", false,
		"accept the loss of records, of a resource's protection, or of a node's or service's access")
	flags.StringVar(&a.encoding, "encoding", "",
		"`name` of the encoding of files that are not Unicode, such as windows-1252")
	flags.BoolVar(&a.rewriteSecrets, "rewrite-secrets", false, "write the passwords that cannot be compared")
	flags.StringVar(&a.secretsDir, "secrets-dir", "", "`directory` with the Secrets of KafkaUsers, as NAME/KEY")
	flags.DurationVar(&a.wait, "wait", 0, "how much `time` to wait for a cluster or a service that is starting")
	return cmd
}

func (a *applyCommand) run(ctx context.Context, paths []string) error {
	scope, err := parseScope(a.prune, false)
	if err != nil {
		return command.UsageErrorf("invalid --prune: %w", err)
	}
	want, err := a.load(ctx, paths)
	if err != nil {
		return err
	}
	if err := plan.CheckScope(want, scope); err != nil {
		return err
	}
	cluster, err := a.target.open(a.host)
	if err != nil {
		return err
	}
	defer cluster.Client.Close()
	options := plan.Options{Prune: scope, RewriteSecrets: a.rewriteSecrets, AcceptLoss: a.acceptLoss}
	run, err := a.prepare(ctx, cluster, want, options)
	if err != nil {
		return err
	}
	if a.execute {
		run.Problems = append(run.Problems, run.Denied...)
	} else if len(run.Denied) > 0 {
		a.host.Warn("%s not validated, because the user may not make them; the first is %v",
			human.Count(len(run.Denied), "change was", "changes were"), run.Denied[0])
	}
	users := &appliedUsers{Host: a.host, admin: a.target.Admin(cluster.Client), want: want, changes: run.Changes}
	inherited, err := users.checkNew(ctx)
	if err != nil {
		return err
	}
	if problems := append(run.Problems, inherited...); len(problems) > 0 {
		return problemsError(problems)
	}
	return a.finish(ctx, cluster, run, users)
}

// finish prints a valid plan, and executes it if that is requested and allowed.
func (a *applyCommand) finish(ctx context.Context, cluster *apply.Cluster, run *apply.Run, users *appliedUsers) error {
	if a.form.IsText() {
		printPlan(a.host.Out, run)
	}
	users.review(ctx)
	warnOfDeletedTopics(ctx, a.host, a.target.Admin(cluster.Client), run.Changes)
	if a.execute && len(run.Changes) > 0 && !run.Refused {
		return a.executePlan(ctx, cluster, run, users)
	}
	if !a.form.IsText() {
		if err := a.form.Print(a.host.Out, planRows(run, nil)); err != nil {
			return err
		}
	}
	switch {
	case a.execute && run.Refused:
		return risksError(run.Risks)
	case a.execute:
		return failuresError(run.Failures)
	case len(run.Risks) > 0:
		return command.ExitError(exitDrift,
			errors.New("the cluster differs from the files; --execute needs --accept-loss"))
	case len(run.Changes) > 0:
		return command.ExitError(exitDrift, errors.New("the cluster differs from the files; add --execute to apply"))
	case len(run.Failures) > 0:
		return command.ExitError(exitDrift, failuresError(run.Failures))
	}
	return nil
}

// waitPause is the time between the attempts of --wait.
const waitPause = time.Second

// prepare repeats the planning for the time of --wait while the cluster cannot be read, or lacks brokers.
func (a *applyCommand) prepare(
	ctx context.Context, cluster *apply.Cluster, want *manifest.Set, options plan.Options,
) (run *apply.Run, err error) {
	reported := ""
	for attempt := range retry.Every(waitPause).Within(a.wait).Loop(ctx) {
		run, err = cluster.Prepare(ctx, want, options)
		err = a.target.Explain(err)
		obstacle := err
		if err == nil {
			lacksBrokers := func(p plan.Problem) bool { return errors.Is(p, kerr.InvalidReplicationFactor) }
			if i := slices.IndexFunc(run.Problems, lacksBrokers); i >= 0 {
				obstacle = run.Problems[i]
			}
		}
		if obstacle == nil || attempt.IsLast() {
			break
		}
		if obstacle.Error() != reported {
			reported = obstacle.Error()
			fmt.Fprintf(a.host.Err, "waiting: %s\n", reported)
		}
	}
	return run, err
}

// progressThreshold is the number of changes from which their progress is shown.
const progressThreshold = 100

func (a *applyCommand) executePlan(
	ctx context.Context, cluster *apply.Cluster, run *apply.Run, users *appliedUsers,
) (err error) {
	line := output.NewProgress(a.host.Err)
	if len(run.Changes) >= progressThreshold {
		shown := 0
		cluster.Progress = func(done, total int) {
			const steps = 20
			if step := done * steps / total; step > shown {
				shown = step
				line.Bar(done, total, fmt.Sprintf("%d of %d changes", done, total))
			}
		}
	}
	planned := len(run.Notes)
	outcomes := run.Execute(ctx)
	line.End()
	// The plan's own error comes first, because it has the exit code.
	removalErr := users.removeRights(ctx, outcomes)
	defer func() { err = cmp.Or(err, removalErr) }()

	counts := map[apply.Status]int{}
	for change, outcome := range outcomes {
		counts[outcome.Status]++
		if outcome.Err != nil {
			outcome.Err = a.target.Explain(outcome.Err)
			outcomes[change] = outcome
		}
	}
	if a.form.IsText() {
		printOutcomes(a.host.Out, run.Changes, outcomes)
		printNotes(a.host.Out, run.Notes[planned:])
	} else if err := a.form.Print(a.host.Out, planRows(run, outcomes)); err != nil {
		return err
	}
	if counts[apply.Done] < len(run.Changes) {
		return fmt.Errorf("of %s, %d done, %d failed and %d skipped; the next run continues with the rest",
			human.Count(len(run.Changes), "change", "changes"),
			counts[apply.Done], counts[apply.Failed], counts[apply.Skipped])
	}
	if a.form.IsText() {
		fmt.Fprintf(a.host.Out, "applied %s\n", human.Count(len(run.Changes), "change", "changes"))
	}
	return failuresError(run.Failures)
}

// parseScope is plan.ParseScope, but also accepts a role as Group:NAME, as the role commands do.
func parseScope(words []string, bareKinds bool) (plan.Scope, error) {
	scope, err := plan.ParseScope(words, bareKinds)
	for i, pattern := range scope[manifest.Roles] {
		scope[manifest.Roles][i] = admin.RoleName(pattern)
	}
	return scope, err
}
