package cli

import (
	"context"
	"errors"
	"slices"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/kafka/destructive"
	"ottla.dev/ottla/internal/text/human"
)

const eventsLong = `Lists the events in which the nodes have deleted, truncated or lost records, and their unclean
stops, oldest first. Each event has a class:

  routine     follows from a topic's configs, such as retention and compaction
  expected    follows from a request or a change of leaders, such as a deleted topic
  unexpected  follows from a failure, such as a crash, but loses no committed record
  abnormal    may have lost records, such as an unclean election; ottla cluster health
              reports it for 24 hours

A row stands for the events of one node with the same cause and topic: those of a day if they are
routine, and otherwise those of a minute. 2:100-199 means the offsets 100 to 199 of partition 2.
A node keeps 200 rows of each kind, also across restarts.

The command needs Describe on the cluster, and omits the topics that you may not describe. It
warns of each broker whose events it cannot read.`

// eventRow is a line of `ottla cluster events`.
type eventRow struct {
	Time    human.Timestamp   `json:"time"` // of the last event
	Since   human.Timestamp   `json:"since" show:"wide"`
	Node    int32             `json:"node"`
	Class   destructive.Class `json:"class"`
	Kind    destructive.Kind  `json:"kind" show:"wide"`
	Topic   string            `json:"topic"`
	Offsets string            `json:"offsets"`
	Bytes   int64             `json:"bytes"`
	Count   int64             `json:"count"`
	What    string            `json:"what"`
	By      string            `json:"by"`

	Ranges         []destructive.Range `json:"ranges" show:"-"`
	MorePartitions bool                `json:"more_partitions" show:"-"`
}

func newClusterEvents(h command.Host, c *command.Cluster) *cobra.Command {
	var f command.Output
	var topics, classes []string
	cmd := &cobra.Command{
		Use:   "events",
		Short: "List what has deleted, truncated or lost records, and crashes of nodes",
		Long:  eventsLong,
		Example: "  ottla cluster events --topic orders\n" +
			"  ottla cluster events --class abnormal,unexpected -o json",
		Args: command.Arguments(0, 0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			for _, class := range classes {
				if !slices.Contains(destructive.Classes(), destructive.Class(class)) {
					return command.UsageErrorf("invalid --class %q: expected one of %v", class, destructive.Classes())
				}
			}
			return c.WithAdmin(cmd.Context(), func(ctx context.Context, a *admin.Client) error {
				all, err := a.Events(ctx)
				// The list is most needed while a node is down, so that is no failure.
				missing, isPartial := errors.AsType[admin.MissingEventsError](err)
				if err != nil && !isPartial {
					return err
				}
				for _, why := range missing {
					h.Warn("%v", why)
				}
				rows := []eventRow{}
				for _, e := range all {
					row := newEventRow(e)
					if isSelected(topics, row.Topic) && isSelected(classes, string(row.Class)) {
						rows = append(rows, row)
					}
				}
				return f.Print(h.Out, rows)
			})
		},
	}
	f.AddFlag(cmd)
	cmd.Flags().StringSliceVar(&topics, "topic", nil, "list only the events of these `topics`, which may be deleted")
	cmd.Flags().StringSliceVar(&classes, "class", nil, "list only the events of these `classes`")
	return cmd
}

// isSelected reports whether a filter is empty or has the value.
func isSelected(filter []string, value string) bool {
	return len(filter) == 0 || slices.Contains(filter, value)
}

func newEventRow(e admin.NodeEvent) eventRow {
	const shownRanges = 3
	return eventRow{
		Time:           human.Timestamp(e.Last.UnixMilli()),
		Since:          human.Timestamp(e.First.UnixMilli()),
		Node:           e.Node,
		Class:          e.Kind.Definition().Class,
		Kind:           e.Kind,
		Topic:          e.Topic,
		Offsets:        e.Offsets(shownRanges),
		Bytes:          e.Bytes,
		Count:          e.Count,
		What:           e.What(),
		By:             e.By,
		Ranges:         append([]destructive.Range{}, e.Ranges...),
		MorePartitions: e.MorePartitions,
	}
}
