package cli

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/ptr"
	"ottla.dev/ottla/internal/text/human"
)

// topicState is the output of `topic describe` for one topic.
type topicState struct {
	Topic      string           `json:"topic"`
	ID         string           `json:"topic_id" show:"wide"`
	Factor     int              `json:"replication_factor"`
	Configs    []configItem     `json:"configs" show:"rows=config"` // topic-level overrides only
	Partitions []topicPartition `json:"partitions" show:"rows=partition"`
	Durability string           `json:"durability"`
	Tier       []tierRow        `json:"tier,omitempty" show:"rows=tier,uncounted"`
	Backup     []lastPointRow   `json:"backup,omitempty" show:"rows=backup,uncounted"`
	Standby    []standbyRow     `json:"standby,omitempty" show:"rows=standby,uncounted"`
}

// standbyRow is the state of a topic that rejects records because of a standby.
type standbyRow struct {
	State   string          `json:"state"`
	Since   human.Timestamp `json:"since"`
	Standby string          `json:"standby,omitempty" show:"if-set"`
}

type topicPartition struct {
	Partition int32   `json:"partition"`
	Leader    int32   `json:"leader"` // -1 if there is no leader
	Epoch     int32   `json:"leader_epoch"`
	Replicas  []int32 `json:"replicas"`
	InSync    []int32 `json:"in_sync"`
	Start     *int64  `json:"start"` // null if the leader did not report it
	End       *int64  `json:"end"`
}

func newTopicDescribe(h command.Host, c *command.Cluster) *cobra.Command {
	var f command.Output
	cmd := &cobra.Command{
		Use:   "describe [TOPIC…]",
		Short: "Show the configs, partitions and durability of topics",
		Long: `Shows the named topics, or all topics. The first column gives the type of each row:

  topic      topic, replication factor, number of configs and of partitions, durability
  config     topic, config, value, source, default; only topic-level overrides
  partition  topic, partition, leader, leader epoch, replicas, in-sync replicas, log start
             offset, end offset
  tier       of a tiered topic: topic, partition, first local offset, first offset that is not
             uploaded, the leader's local, remote and pending (not uploaded) bytes, age of the
             oldest pending record, state of the uploads, and their last error
  backup     if the cluster has backups and the topic does not opt out: topic, time and
             age of the cluster's last backup, which lacks a topic that was created after it
  standby    of a topic that rejects records: topic, mirroring or read-only, since when, and the
             standby that copies it

Durability describes where a record is stored when a producer with acks=all receives its
acknowledgement. ` + "`ottla config describe topic TOPIC --all`" + ` shows all configs.`,
		Example: "  ottla topic describe orders",

		ValidArgsFunction: c.CompleteTopics(0),
		RunE: func(cmd *cobra.Command, names []string) error {
			return c.WithClient(cmd.Context(), func(ctx context.Context, client *kgo.Client) error {
				details, err := kadm.NewClient(client).ListTopicsWithInternal(ctx, names...)
				if err != nil {
					return err
				}
				if len(names) == 0 {
					lister := topicLister{h, c, f}
					lister.markInternal(ctx, client, details)
					all := len(details)
					details.FilterInternal()
					defer lister.printHidden(all-len(details), "`"+h.Name()+" topic list --internal`")
				}
				items, err := describeTopics(ctx, client, details)
				return f.PrintPartial(h.Out, items, err)
			})
		},
	}
	f.AddFlag(cmd)
	return cmd
}

// describeTopics adds offsets and configs to metadata. If some topics fail, it returns the others with the error.
func describeTopics(ctx context.Context, client *kgo.Client, details kadm.TopicDetails) ([]topicState, error) {
	adm := kadm.NewClient(client)
	var errs []error
	var which []entity
	for _, t := range details.Sorted() {
		if t.Err != nil {
			errs = append(errs, admin.TopicError(t.Topic, t.Err))
			delete(details, t.Topic)
			continue
		}
		which = append(which, entity{kmsg.ConfigResourceTypeTopic, t.Topic})
	}
	if len(which) == 0 {
		return nil, errors.Join(errs...)
	}
	listed, err := admin.ListOffsetRanges(ctx, adm, details.Names())
	if err != nil && !errors.Is(err, kerr.LeaderNotAvailable) { // still show the partitions that have no leader, without offsets
		return nil, err
	}
	configs, err := describeConfigs(ctx, client, which, nil)
	if err != nil {
		return nil, err
	}
	states := standbyStates(ctx, client, details.Names()...)
	items := make([]topicState, 0, len(which))
	for i, t := range details.Sorted() {
		s := topicState{
			Topic: t.Topic, ID: model.UUID(t.ID).String(), Factor: t.Partitions.NumReplicas(), Configs: []configItem{},
			Durability: durabilityOf(configs[i], t.Partitions.NumReplicas()),
		}
		for _, c := range configs[i] {
			if c.Source == topicSource {
				s.Configs = append(s.Configs, c)
			}
		}
		for _, p := range t.Partitions.Sorted() {
			s.Partitions = append(s.Partitions, topicPartition{
				p.Partition, p.Leader, p.LeaderEpoch, p.Replicas, p.ISR,
				admin.LookupOffset(listed.Starts, t.Topic, p.Partition),
				admin.LookupOffset(listed.Ends, t.Topic, p.Partition),
			})
		}
		if m, found := states[t.Topic]; found {
			s.Standby = []standbyRow{
				{State: string(m.State), Since: human.Timestamp(m.Since.UnixMilli()), Standby: m.Standby},
			}
		}
		items = append(items, s)
	}
	operator := admin.New(client, admin.Options{})
	errs = append(errs, addTiering(ctx, operator, items))
	addBackups(ctx, operator, items)
	return items, errors.Join(errs...)
}

// durabilityOf describes where a record is stored once it is acknowledged with acks=all. The text
// is a column of the piped output and must not change.
func durabilityOf(configs []configItem, factor int) string {
	number := func(name string, otherwise int) int {
		for _, c := range configs {
			if n, err := strconv.Atoi(ptr.Deref(c.Value)); c.Name == name && err == nil {
				return n
			}
		}
		return otherwise
	}
	copies := min(number("min.insync.replicas", 1), factor)
	where := "on the disk of"
	later := ""
	if flush := number("flush.messages", 0); flush != 1 {
		where = "in the memory of"
		later = ", on disk when the system writes it"
	}
	if copies == factor {
		return fmt.Sprintf("%s %s%s", where, human.Count(copies, "broker", "brokers"), later)
	}
	return fmt.Sprintf("%s %d to %d brokers%s", where, copies, factor, later)
}
