package standbycmd

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/client/standbyctl"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/text/human"
)

const standbyCreateLong = `Makes this cluster copy the topics of a source, including those that it gets later. The source can be
any Kafka cluster, on which the standby needs only the rights Read, Describe and DescribeConfigs.
With --execute, the command follows the first copy until it has a checkpoint. The copy continues
if you interrupt it. The exit code is 3 if the plan has a problem.

This cluster's brokers connect to the source, and store --source-config for that. References such as
${env:PASSWORD} are resolved on this machine, and PEM files are sent along. Each broker needs any
other file, such as a JKS truststore, at the same path.

Running the command again replaces the standby's settings, so repeat those that are to stay. Without
--source and --source-config, it keeps its connection to the source. It keeps those to the registries
unless you pass new ones or --no-registry. --login-only replaces just the connection to the source,
also after a promotion, and keeps all other settings.

A schema registry's topic is copied like any other. For a hosted registry, --source-registry copies
the schemas and their IDs to --target-registry. --registry-config has basic.auth.user.info and ssl.*
for the first, and the same with the prefix "target." for the second.`

type standbyCreation struct {
	h    command.Host
	form command.Output

	definition                                     mirror.Standby
	source, sourceConfig                           string
	sourceRegistry, targetRegistry, registryConfig string
	storedSource                                   string // the address that --login-only keeps by default
	topicConfigs                                   []string
	execute, noWait, loginOnly, noRegistry         bool
}

func newStandbyCreate(h command.Host, c *command.Cluster) *cobra.Command {
	s := &standbyCreation{h: h}
	cmd := &cobra.Command{
		Use:   "create NAME",
		Short: "Start copying another cluster, or change what a standby copies",
		Long:  standbyCreateLong,
		Example: `  ottla standby create main --source kafka-1:9092
  ottla standby create main --source kafka-1:9093 --source-config reader.properties --topics 'orders.*' --execute`,
		Args: command.Arguments(1, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if s.loginOnly {
				return s.renewLogin(cmd, c, args[0])
			}
			if err := s.define(args[0]); err != nil {
				return err
			}
			return withStandby(cmd.Context(), c, s.run)
		},
	}
	d := &s.definition
	flags := cmd.Flags()
	flags.StringVar(&s.source, "source", "", "the source's bootstrap brokers, as `host:port`,…")
	flags.StringVar(&s.sourceConfig, "source-config", "", "client properties `file` with TLS and SASL for the source")
	topicsFlag(cmd, &d.Topics.Include)
	flags.StringArrayVar(&d.Topics.Exclude, "exclude-topics", nil, "leave out the topics that match this `regexp`")
	flags.StringArrayVar(&d.Groups.Include, "groups", nil, "only the groups that match this `regexp` (may be repeated)")
	flags.StringArrayVar(&d.Groups.Exclude, "exclude-groups", nil, "leave out the groups that match this `regexp`")
	flags.Int16Var(&d.ReplicationFactor, "replication-factor", 0,
		"`number` of replicas of new standby topics (default: this cluster's)")
	flags.StringArrayVar(&s.topicConfigs, "topic-config", nil,
		"config of new standby topics instead of the source's, as `key=value` (may be repeated)")
	flags.BoolVar(&d.NoACLs, "no-acls", false, "do not copy ACLs")
	flags.BoolVar(&d.NoQuotas, "no-quotas", false, "do not copy client quotas")
	flags.StringVar(&s.sourceRegistry, "source-registry", "", "`URL` of a hosted schema registry to copy")
	flags.StringVar(&s.targetRegistry, "target-registry", "", "`URL` of this cluster's schema registry, for that copy")
	flags.StringVar(&s.registryConfig, "registry-config", "", "properties `file` with the logins of both registries")
	flags.BoolVar(&s.noRegistry, "no-registry", false, "stop copying a hosted schema registry")
	flags.BoolVar(&s.noWait, "no-wait", false, "do not wait for the first checkpoint")
	flags.BoolVar(&s.loginOnly, "login-only", false, "change only --source and --source-config of an existing standby")
	command.ExecuteFlag(cmd, &s.execute)
	s.form.AddFlag(cmd)
	return cmd
}

// define completes the definition from the flags.
func (s *standbyCreation) define(name string) (err error) {
	d := &s.definition
	d.Name = name
	if d.ReplicationFactor < 0 {
		return command.UsageErrorf("invalid --replication-factor %d", d.ReplicationFactor)
	}
	configs, err := command.ParsePairs(s.topicConfigs)
	if err != nil {
		return err
	}
	d.TopicConfigs = make(map[string]string, len(configs))
	for key, value := range configs {
		d.TopicConfigs[key] = *value
	}
	if d.Client, err = s.client(); err != nil {
		return err
	}
	d.Registry, err = s.registry()
	return err
}

// client returns nil if no flag describes the source.
func (s *standbyCreation) client() (props map[string]string, err error) {
	if s.source == "" && s.sourceConfig == "" {
		return props, nil
	}
	props = map[string]string{}
	if s.sourceConfig != "" {
		if props, err = readBrokersLogin(s.h, "--source-config", s.sourceConfig); err != nil {
			return nil, err
		}
	}
	s.source = cmp.Or(s.source, props[bootstrapServers], s.storedSource)
	if s.source == "" {
		return nil, command.UsageErrorf("--source is required, since --source-config has no bootstrap.servers")
	}
	seeds, err := command.SeedBrokers(s.source)
	props[bootstrapServers] = strings.Join(seeds, ",")
	return props, err
}

// registry returns nil if no flag describes one.
func (s *standbyCreation) registry() (props map[string]string, err error) {
	if s.sourceRegistry == "" && s.targetRegistry == "" && s.registryConfig == "" {
		return props, nil
	}
	if s.noRegistry {
		return nil, command.UsageErrorf(
			"--no-registry excludes --source-registry, --target-registry and --registry-config")
	}
	if s.sourceRegistry == "" || s.targetRegistry == "" {
		return nil, command.UsageErrorf("to copy a registry, specify both --source-registry and --target-registry")
	}
	props = map[string]string{}
	if s.registryConfig != "" {
		if props, err = readResolved(s.registryConfig); err != nil {
			return nil, fmt.Errorf("--registry-config %s: %w", s.registryConfig, err)
		}
		makePortable(s.h, "--registry-config", props)
	}
	props["url"] = s.sourceRegistry
	props["target.url"] = s.targetRegistry
	return props, nil
}

func (s *standbyCreation) run(ctx context.Context, standby *standbyctl.Cluster) error {
	name := s.definition.Name
	if s.definition.Client == nil {
		status, err := standby.Status(ctx, name)
		if standbyctl.IsUnknown(err) {
			return command.UsageErrorf("--source is required for a new standby: the source's bootstrap brokers")
		} else if err != nil {
			return err
		}
		s.source = status.Source
	}
	req := standbyop.CreateRequest{Standby: s.definition, NoRegistry: s.noRegistry, Execute: s.execute}
	plan, err := standby.Create(ctx, req)
	if err != nil && len(plan.Problems) == 0 {
		return err
	}
	if printErr := s.print(plan); printErr != nil || err != nil {
		return cmp.Or(printErr, withProblems(s.h, err))
	}
	if !s.execute {
		s.h.PrintDryRun()
		return nil
	}
	if s.noWait {
		fmt.Fprintf(s.h.Err, "standby %s is copying; `%s standby status %[1]s` shows how far it is\n",
			name, s.h.Name())
		return nil
	}
	progress := newStandbyProgress(s.h)
	status, err := standby.AwaitCopy(ctx, name, progress.show)
	progress.end()
	if err == nil && s.form.IsText() {
		fmt.Fprintf(s.h.Out, "standby %s has copied %s, and keeps copying\n", name,
			human.Count(countMirrors(status), "topic", "topics"))
	}
	return err
}

// plannedMirror is a row in the plan of `standby create`.
type plannedMirror struct {
	Topic      string `json:"topic"`
	Partitions int32  `json:"partitions"`
	Action     string `json:"action"`
	Offsets    int64  `json:"offsets" head:"offsets to copy"`
}

func (s *standbyCreation) print(plan standbyop.CreatePlan) error {
	defer s.h.WarnEach(plan.Warnings)
	defer printStandbyEffects(s.h, plan.Effects, "here")
	if !s.form.IsText() {
		return s.form.Print(s.h.Out, []standbyop.CreatePlan{plan})
	}
	if plan.SourceID == "" { // the source has not responded
		return nil
	}
	rows := make([]plannedMirror, len(plan.Topics))
	for i, t := range plan.Topics {
		rows[i] = plannedMirror{Topic: t.Name, Partitions: t.Partitions, Action: t.Action, Offsets: t.Offsets}
	}
	if err := s.form.Print(s.h.Out, rows); err != nil {
		return err
	}
	fmt.Fprintf(s.h.Out, "source: %s, cluster %s\n", s.source, plan.SourceID)
	fmt.Fprintf(s.h.Out, "also copied: the offsets of %s, %s and %s\n",
		human.Count(len(plan.Groups), "group", "groups"), human.Count(plan.ACLs, "ACL", "ACLs"),
		human.Count(plan.Quotas, "quota", "quotas"))
	if plan.Instant {
		fmt.Fprintln(s.h.Out, "a failover is transactionally consistent")
	} else {
		fmt.Fprintln(s.h.Out, "a failover keeps all copied records, and is not transactionally consistent")
	}
	return nil
}
