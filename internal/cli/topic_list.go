package cli

import (
	"context"
	"fmt"
	"maps"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/text/human"
)

// topicListed is a row of `topic list`.
type topicListed struct {
	Topic      string     `json:"topic"`
	Partitions int        `json:"partitions"`
	Replicas   int        `json:"replicas"` // the replication factor
	ID         string     `json:"topic_id" show:"wide"`
	Internal   human.Bool `json:"internal" show:"wide"`
	State      string     `json:"state,omitempty" show:"if-set"` // see standbyStates
}

func newTopicList(h command.Host, c *command.Cluster) *cobra.Command {
	var internal, deleted bool
	var f command.Output
	cmd := &cobra.Command{
		Use:     "list",
		Aliases: []string{"ls"},
		Short:   "List topics",
		Long: `Lists topics. A table on a terminal hides the internal topics of Kafka, Connect, SQL, the schema
registry and the Iceberg catalog. A pipe, JSON and YAML also get those of the services, as in Kafka.
A last column marks standby topics, and topics that are read-only after a switch-over.`,
		Args: command.Arguments(0, 0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if deleted && internal {
				return command.UsageErrorf("--deleted and --internal cannot be combined")
			}
			if deleted {
				return listDeleted(cmd.Context(), h, c, &f)
			}
			return c.WithClient(cmd.Context(), func(ctx context.Context, client *kgo.Client) error {
				return topicLister{h, c, f}.list(ctx, client, internal)
			})
		},
	}
	cmd.Flags().BoolVar(&internal, "internal", false, "include internal topics")
	cmd.Flags().BoolVar(&deleted, "deleted", false, "list the deleted topics that can be undeleted instead")
	f.AddFlag(cmd)
	return cmd
}

// A topicLister is a command that prints all topics.
type topicLister struct {
	host    command.Host
	cluster *command.Cluster
	form    command.Output
}

func (l topicLister) list(ctx context.Context, client *kgo.Client, withInternal bool) error {
	topics, err := kadm.NewClient(client).ListTopicsWithInternal(ctx)
	if err != nil {
		return err
	}
	l.markInternal(ctx, client, topics)
	states := standbyStates(ctx, client)
	items := []topicListed{}
	for _, t := range topics.Sorted() {
		if t.Err != nil {
			l.host.Warn("topic %s: %v", t.Topic, t.Err)
		}
		// A pipe gets the topics of the services, as in Kafka. The registry's ID topic has no counterpart there, and
		// scripts do not expect it.
		isInternal := t.IsInternal || strings.HasPrefix(t.Topic, model.RegistryIDsPrefix)
		if isInternal && !withInternal {
			continue
		}
		items = append(items, topicListed{
			Topic:      t.Topic,
			Partitions: len(t.Partitions),
			Replicas:   t.Partitions.NumReplicas(),
			ID:         model.UUID(t.ID).String(),
			Internal:   human.Bool(isInternal),
			State:      string(states[t.Topic].State),
		})
	}
	if err := l.form.Print(l.host.Out, items); err != nil {
		return err
	}
	l.printHidden(len(topics)-len(items), "--internal")
	return nil
}

// standbyStates returns those of some topics, or of all, that reject records because of a standby.
func standbyStates(ctx context.Context, client *kgo.Client, topics ...string) map[string]mirror.Topic {
	states, _ := admin.StandbyStates(ctx, admin.AnyBroker(client), topics...) // the rest of the output is still useful
	maps.DeleteFunc(states.Topics, func(_ string, t mirror.Topic) bool { return !t.State.RejectsWrites() })
	return states.Topics
}

// isForPeople is false for the output that scripts read, which never changes.
func (l topicLister) isForPeople() bool { return l.form.IsText() && output.IsTerminal(l.host.Out) }

// markInternal sets IsInternal for the topics of the services, if the output is for people. topics must be all topics.
func (l topicLister) markInternal(ctx context.Context, client *kgo.Client, topics kadm.TopicDetails) {
	if !l.isForPeople() {
		return
	}
	found, _ := l.cluster.Admin(client).ServiceTopics(ctx) // without it, only the topics with default names are hidden
	for name, t := range topics {
		t.IsInternal = t.IsInternal || admin.IsInternalTopic(name, found, topics.Has)
		topics[name] = t
	}
}

// printHidden tells people how many topics the output lacks, and the flag or command that shows them.
func (l topicLister) printHidden(n int, remedy string) {
	if n > 0 && l.isForPeople() {
		fmt.Fprintf(l.host.Err, "%s hidden; %s shows all\n",
			human.Count(n, "internal topic is", "internal topics are"), remedy)
	}
}
