package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/text/human"
)

func newTopic(h command.Host) *cobra.Command {
	c := new(command.Cluster)
	cmd := command.Group(&cobra.Command{
		Use:   "topic",
		Short: "Manage topics, and keep them as Iceberg tables",
	})
	c.AddFlags(cmd)
	cmd.AddCommand(newTopicCreate(h, c), newTopicList(h, c), newTopicDescribe(h, c), newTopicAlter(h, c),
		newTopicAddPartitions(h, c), newTopicDeleteRecords(h, c), newTopicDelete(h, c))
	cmd.AddCommand(newTopicUndelete(h, c), newTopicAcceptLoss(h, c), topicTableCommand(h, cmd, c))
	return cmd
}

func newTopicCreate(h command.Host, c *command.Cluster) *cobra.Command {
	var partitions int32
	var factor int16
	var configs []string
	var lenient bool
	cmd := &cobra.Command{
		Use:     "create TOPIC…",
		Short:   "Create topics",
		Example: "  ottla topic create orders --partitions 6 --config retention.ms=86400000",
		Args:    command.Arguments(1, -1),
		RunE: func(cmd *cobra.Command, names []string) error {
			settings, err := command.ParsePairs(configs)
			if err != nil {
				return err
			}
			var specs []admin.TopicSpec
			for _, name := range names {
				specs = append(specs,
					admin.TopicSpec{Name: name, Partitions: partitions, ReplicationFactor: factor, Configs: settings})
			}
			var created []string
			err = c.WithClient(cmd.Context(), func(ctx context.Context, client *kgo.Client) error {
				resp, err := admin.CreateTopics(ctx, client, admin.CreateOptions{}, specs...)
				if err != nil {
					return err
				}
				var errs []error
				for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
					r := resp[name]
					var failure error
					if !lenient || !errors.Is(r.Err, kerr.TopicAlreadyExists) {
						failure = c.Admin(client).ConfirmTopic(ctx, specs[slices.Index(names, name)], r.Err)
					}
					switch {
					case r.Err == nil:
						created = append(created, name)
						fmt.Fprintf(h.Out, "created %s: %s, replication factor %d, id %s\n",
							name, human.Count(int64(r.Partitions), "partition", "partitions"), r.ReplicationFactor,
							model.UUID(r.ID))
					case failure == nil:
						fmt.Fprintf(h.Out, "%s exists\n", name)
					default:
						errs = append(errs, notCreated(name, failure))
					}
				}
				if len(created) > 0 {
					findings := c.Admin(client).NewTopicFindings(ctx, settings)
					h.WarnOf("topic "+strings.Join(created, ", ")+": ", findings)
				}
				return errors.Join(errs...)
			})
			changes, _ := changesOf(configs, nil) // ParsePairs has accepted them
			warnOfValidation(cmd.Context(), h, c, changes, created)
			return err
		},
	}
	cmd.Flags().Int32VarP(&partitions, "partitions", "p", -1, "`number` of partitions; -1 uses the cluster default")
	cmd.Flags().Int16VarP(&factor, "replication-factor", "r", -1,
		"`number` of replicas per partition; -1 uses the cluster default")
	cmd.Flags().StringArrayVarP(&configs, "config", "c", nil, "topic config, `key=value` (may be repeated)")
	cmd.Flags().BoolVar(&lenient, "if-not-exists", false, "do not fail if a topic already exists")
	return cmd
}

func notCreated(topic string, err error) error {
	if errors.Is(err, kerr.TopicAlreadyExists) {
		return fmt.Errorf("topic %s already exists; use --if-not-exists to ignore this", topic)
	}
	return fmt.Errorf("topic %s: %w", topic, err)
}
