package cli

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/servecmd"
	"ottla.dev/ottla/internal/client/admin"
)

const configLong = `Shows and changes the dynamic configs of a running cluster. KIND and NAME select the entity:

  topic NAME           a topic
  broker ID            one broker
  cluster              the default for all brokers
  group NAME           a group
  client-metrics NAME  a client metrics subscription

The order of precedence for a broker is: per-broker config, cluster-wide config, properties
file, built-in default.`

func newConfig(h command.Host) *cobra.Command {
	c := new(command.Cluster)
	cmd := command.Group(&cobra.Command{
		Use:   "config",
		Short: "Show and change configs of topics, brokers, groups and client metrics",
		Long:  configLong,
	})
	c.AddFlags(cmd)
	cmd.AddCommand(newConfigList(h, c), newConfigDescribe(h, c), newConfigSet(h, c), newConfigDelete(h, c),
		servecmd.NewConfigValidate(h))
	return cmd
}

// entityOf parses the entity at the start of args and returns the remaining arguments.
func entityOf(args []string) (e entity, rest []string, err error) {
	if len(args) > 0 && args[0] == clusterKind {
		return entity{kind: kmsg.ConfigResourceTypeBroker}, args[1:], nil
	}
	for _, k := range kinds {
		switch {
		case len(args) == 0 || k.word != args[0]:
		case len(args) == 1:
			return e, nil, command.UsageErrorf("missing name after %q", k.word)
		default:
			return entity{k.kind, args[1]}, args[2:], nil
		}
	}
	return e, nil, command.UsageErrorf(
		"invalid entity %q: expected topic NAME, broker ID, cluster, group NAME or client-metrics NAME",
		strings.Join(args, " "))
}

// configSet is a row of `config list`: a dynamic config override.
type configSet struct {
	Kind    string  `json:"kind"`
	Of      string  `json:"name"`
	Name    string  `json:"config"`
	Value   *string `json:"value"`
	Default *string `json:"default"`
}

func newConfigList(h command.Host, c *command.Cluster) *cobra.Command {
	var f command.Output
	cmd := &cobra.Command{
		Use:     "list [KIND]",
		Aliases: []string{"ls"},
		Short:   "List all dynamic config overrides",
		Long: "Lists the dynamic configs of topics, brokers, groups and client metrics, or of one KIND.\n" +
			"Values from the brokers' properties files are not included. Columns: kind, name, config,\nvalue, default.",
		Example: "  ottla config list\n  ottla config list topic",
		Args:    command.Arguments(0, 1),

		ValidArgsFunction: cobra.FixedCompletions(kindNames(), cobra.ShellCompDirectiveNoFileComp),

		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 1 && !slices.Contains(kindNames(), args[0]) {
				return command.UsageErrorf("invalid entity kind %q: expected one of %s",
					args[0], strings.Join(kindNames(), ", "))
			}
			return c.WithClient(cmd.Context(), func(ctx context.Context, client *kgo.Client) error {
				var items []configSet
				err := admin.RetryListing(ctx, func() (err error) {
					items, err = listOverrides(ctx, client, strings.Join(args, ""))
					return err
				})
				if err != nil {
					return err
				}
				return f.Print(h.Out, items)
			})
		},
	}
	f.AddFlag(cmd)
	return cmd
}

// listOverrides returns the dynamic configs of one kind of entity, or of all kinds if only is empty.
func listOverrides(ctx context.Context, client *kgo.Client, only string) ([]configSet, error) {
	of, err := configured(ctx, client, only)
	if err != nil {
		return nil, err
	}
	of = slices.DeleteFunc(of, func(e entity) bool {
		kind, _ := e.kindAndName()
		return only != "" && kind != only
	})
	described, err := describeConfigs(ctx, client, of, nil)
	if err != nil {
		return nil, err
	}
	items := []configSet{}
	for i, e := range of {
		kind, name := e.kindAndName()
		for _, c := range described[i] {
			if c.own(e) {
				items = append(items, configSet{kind, name, c.Name, c.Value, c.Default})
			}
		}
	}
	return items, nil
}

func kindNames() (words []string) {
	for _, k := range kinds {
		words = append(words, k.word)
	}
	return append(words, clusterKind)
}

func newConfigDescribe(h command.Host, c *command.Cluster) *cobra.Command {
	var f command.Output
	var all bool
	cmd := &cobra.Command{
		Use:   "describe KIND [NAME] [CONFIG…]",
		Short: "Show config values with their sources and defaults",
		Long: "Shows the non-default configs, the named configs, or all configs (--all). Columns: config,\n" +
			"value, source, default. The source is topic, broker, cluster, group or client-metrics for a\n" +
			"dynamic config, and otherwise file or default. Sensitive values are not shown.",
		Example: "  ottla config describe topic orders\n  ottla config describe broker 1 log.retention.ms " +
			"num.io.threads\n  ottla config describe cluster",
		Args: command.Arguments(1, -1),

		ValidArgsFunction: completeEntity(c, ""),

		RunE: func(cmd *cobra.Command, args []string) error {
			e, names, err := entityOf(args)
			if err != nil {
				return err
			}
			return c.WithClient(cmd.Context(), func(ctx context.Context, client *kgo.Client) error {
				described, err := describeConfigs(ctx, client, []entity{e}, names)
				if err != nil {
					return err
				}
				items := described[0]
				for _, name := range names {
					if !slices.ContainsFunc(items, func(c configItem) bool { return c.Name == name }) {
						return unknownConfigError(e, name)
					}
				}
				if !all && len(names) == 0 {
					items = changed(items)
				}
				return f.Print(h.Out, items)
			})
		},
	}
	cmd.Flags().BoolVarP(&all, "all", "a", false, "include configs that have their default value")
	f.AddFlag(cmd)
	return cmd
}

func newConfigSet(h command.Host, c *command.Cluster) *cobra.Command {
	var try bool
	var guard topicGuard
	cmd := &cobra.Command{
		Use:   "set KIND [NAME] CONFIG=VALUE…",
		Short: "Set configs atomically",
		Long: "Sets configs atomically. For a list config, += appends an element and -= removes one.\n" +
			"A config that ends in .ms also takes a duration, such as 90m or 7d, and one that ends in\n" +
			".bytes a size, such as 10GB or 512MiB.\n\n" + configGuardLong,
		Example: "  ottla config set topic orders retention.ms=1d cleanup.policy+=compact\n" +
			"  ottla config set cluster log.retention.ms=1d",
		Args: command.Arguments(1, -1),

		ValidArgsFunction: completeEntity(c, "="),

		RunE: func(cmd *cobra.Command, args []string) error {
			e, words, err := entityOf(args)
			if err != nil {
				return err
			}
			changes, err := changesOf(words, nil)
			if err == nil && len(changes) == 0 {
				err = command.UsageErrorf("nothing to set: specify CONFIG=VALUE")
			}
			if err != nil {
				return err
			}
			guard.yes = guard.yes || try
			if err := guard.checkConfigs(cmd.Context(), h, c, e, changes); err != nil {
				return err
			}
			return c.WithClient(cmd.Context(), func(ctx context.Context, client *kgo.Client) error {
				return alterConfigs(ctx, h, client, e, changes, try)
			})
		},
	}
	cmd.Flags().BoolVar(&try, "dry-run", false, "validate the changes without applying them")
	guard.flags(cmd)
	return cmd
}

func newConfigDelete(h command.Host, c *command.Cluster) *cobra.Command {
	var guard topicGuard
	cmd := &cobra.Command{
		Use:     "delete KIND [NAME] CONFIG…",
		Aliases: []string{"rm"},
		Short:   "Remove config overrides, restoring the inherited or default values",
		Long:    "Removes config overrides, so that the inherited or default values apply.\n\n" + configGuardLong,
		Example: "  ottla config delete topic orders retention.ms",
		Args:    command.Arguments(1, -1),

		ValidArgsFunction: completeEntity(c, ""),

		RunE: func(cmd *cobra.Command, args []string) error {
			e, names, err := entityOf(args)
			if err == nil && len(names) == 0 {
				err = command.UsageErrorf("nothing to delete: specify at least one config name")
			}
			if err != nil {
				return err
			}
			changes, err := changesOf(nil, names)
			if err != nil {
				return err
			}
			if err := guard.checkConfigs(cmd.Context(), h, c, e, changes); err != nil {
				return err
			}
			return c.WithClient(cmd.Context(), func(ctx context.Context, client *kgo.Client) error {
				return alterConfigs(ctx, h, client, e, changes, false)
			})
		},
	}
	guard.flags(cmd)
	return cmd
}

// completeEntity returns a shell completion function for entity kinds, entity names and config
// names. The follows argument is a suffix to append to each config name.
func completeEntity(c *command.Cluster, follows string) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, prefix string) ([]cobra.Completion, cobra.ShellCompDirective) {
		if len(args) == 0 {
			return kindNames(), cobra.ShellCompDirectiveNoFileComp
		}
		var words []string
		c.Timeout = min(c.Timeout, 2*time.Second) // keep shell completion responsive
		_ = c.WithClient(cmd.Context(), func(ctx context.Context, client *kgo.Client) error {
			e, _, err := entityOf(args)
			if err != nil { // the entity name is the word being completed
				all, err := configured(ctx, client, args[0])
				for _, e := range all {
					if kind, name := e.kindAndName(); kind == args[0] && strings.HasPrefix(name, prefix) {
						words = append(words, name)
					}
				}
				return err
			}
			described, err := describeConfigs(ctx, client, []entity{e}, nil)
			if err != nil {
				return err
			}
			for _, item := range described[0] {
				if !bool(item.ReadOnly) && strings.HasPrefix(item.Name, prefix) {
					words = append(words, item.Name+follows)
				}
			}
			return nil
		})
		if len(words) > 0 && follows != "" && strings.HasSuffix(words[0], follows) {
			return words, cobra.ShellCompDirectiveNoFileComp | cobra.ShellCompDirectiveNoSpace
		}
		return words, cobra.ShellCompDirectiveNoFileComp
	}
}
