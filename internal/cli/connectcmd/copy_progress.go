package connectcmd

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/cli/rest"
	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/client/restclient"
	"ottla.dev/ottla/internal/host/serviceaddr"
	"ottla.dev/ottla/internal/worker"
	"ottla.dev/ottla/internal/worker/spec"
)

const progressLong = `Shows how far each table of a captured database has come: the records in its topic, and how many
of them each target still lacks. NAME is the source connector or the view.

A table is copying while the source reads existing rows, behind while the target lacks records of
the topic, pending while a new table waits for its first row, and otherwise current. Any other state
comes with its cause, and the exit code is then 3.`

// exitNotInOrder is the exit code if a table is not being copied.
const exitNotInOrder = 3

func newProgress(h command.Host) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "progress NAME",
		Short:   "Show how far each table of a captured database has been copied",
		Long:    progressLong,
		Args:    command.Arguments(1, 1),
		Example: "  ottla connect progress shop\n  ottla connect progress shop -o json",
	}
	c := newCopyClient(h, cmd)
	format := command.OutputFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return c.with(func() error {
			state, err := c.readCopy(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			rows := state.withFormerTables().rows()
			if err := format.Print(h.Out, rows); err != nil {
				return err
			}
			for _, sink := range state.sinks {
				if err := sink.checkNoRowsWait(); err != nil {
					return command.ExitError(exitNotInOrder, err)
				}
			}
			if slices.ContainsFunc(rows, func(r progressRow) bool { return !r.isInOrder() }) {
				return command.ExitError(exitNotInOrder, errors.New(summarize(rows)))
			}
			fmt.Fprintln(h.Err, summarize(rows))
			return nil
		})
	}
	return cmd
}

// A copyClient reaches both the cluster and its worker, for the commands capture, progress and cutover.
type copyClient struct {
	h          command.Host
	connection *command.Connection
	workerURL  *string // the flag

	worker *rest.Client
	kafka  *kgo.Client
	admin  *kadm.Client
}

func newCopyClient(h command.Host, cmd *cobra.Command) copyClient {
	workerURL := cmd.Flags().String("url", "",
		"`URL` of a worker's REST interface (default: the profile's or the cluster's; environment: "+
			serviceaddr.ConnectURLEnv+")")
	return copyClient{h: h, connection: command.ConnectionFlags(cmd), workerURL: workerURL}
}

// with sets c.kafka, c.admin and c.worker for the time of a call.
func (c *copyClient) with(run func() error) error {
	client, err := c.connection.Client()
	if err != nil {
		return c.connection.Explain(err)
	}
	defer client.Close()
	c.kafka = client
	c.admin = kadm.NewClient(client)
	c.worker = rest.WorkerPeer("--url").Client(c.connection.Endpoint(*c.workerURL, serviceaddr.ConnectURLEnv))
	c.worker.Timeout = WorkerTimeout
	return c.connection.Explain(run())
}

// readCopy returns the state of the copy of a source connector or a view, and prints its connectors' warnings.
func (c *copyClient) readCopy(ctx context.Context, name string) (state copyState, _ error) {
	sinks, err := sinksOf(ctx, c.worker, name)
	if err != nil {
		return state, err
	}
	if topic, isView := viewTopic(sinks); isView {
		state.tables = []worker.CapturedTable{{Name: name, Topic: topic}}
		err = c.checkViewRuns(ctx, name, sinks)
	} else {
		state, err = c.readSource(ctx, name)
	}
	if restclient.IsNotFound(err) && len(sinks) > 0 {
		lapse := connectstatus.Orphan(slices.Sorted(maps.Keys(sinks))[0], name)
		err = command.ExitError(exitNotInOrder, fmt.Errorf("the targets are not updated, because %v", lapse))
	}
	if err != nil {
		return state, err
	}
	if state.ends, err = c.endOffsetsOf(ctx, state.withFormerTables().tables); err != nil {
		return state, err
	}
	for _, sinkName := range slices.Sorted(maps.Keys(sinks)) {
		sink, err := c.readSink(ctx, sinkName, sinks[sinkName])
		if err != nil {
			return state, err
		}
		for _, topic := range spec.RenamedStarts(sinks[sinkName]) {
			if slices.ContainsFunc(state.tables, func(t worker.CapturedTable) bool { return t.Topic == topic }) {
				sink.unstarted = append(sink.unstarted, topic) // a new table has taken the name
			}
		}
		c.warnOf(sink.status)
		state.sinks = append(state.sinks, sink)
	}
	return state, nil
}

// viewTopic returns the topic of the view that some sinks copy. It reports false if they copy a database.
func viewTopic(sinks map[string]map[string]string) (topic string, isView bool) {
	for _, config := range sinks {
		if config[viewRowProperty] == "" {
			return "", false
		}
		topic = config["topics"]
	}
	return topic, topic != ""
}

func (c *copyClient) readSource(ctx context.Context, name string) (copyState, error) {
	status, err := c.worker.Connect().Status(ctx, name)
	if err != nil {
		return copyState{}, err
	}
	c.warnOf(status)
	tables, err := c.worker.Connect().Tables(ctx, name)
	if restclient.Status(err) == http.StatusBadGateway { // the database is out of reach, so no table is being copied
		err = command.ExitError(exitNotInOrder, err)
	}
	sortByName(tables)
	return copyState{source: &status, tables: tables}, err
}

func (c *copyClient) warnOf(status worker.Status) {
	for _, warning := range status.Total().Warnings {
		c.h.Warn("%s", rest.EscapeLines("connector "+status.Name+": "+warning))
	}
}

func (c *copyClient) readSink(ctx context.Context, name string, config map[string]string) (sinkState, error) {
	committed, err := c.committedByTopic(ctx, name)
	if err != nil {
		return sinkState{}, err
	}
	status, err := c.worker.Connect().Status(ctx, name)
	return sinkState{
		status:    status,
		reads:     subscriptionOf(config),
		committed: committed,
		unstarted: spec.PendingStarts(config),
	}, err
}

// committedByTopic returns the result of sumOffsets for a sink's offsets.
func (c *copyClient) committedByTopic(ctx context.Context, name string) (map[string]int64, error) {
	offsets, err := SinkOffsets(ctx, c.worker, name)
	if err != nil {
		return nil, err
	}
	listed := kadm.ListedOffsets{}
	for _, o := range offsets {
		if listed[o.Topic] == nil {
			listed[o.Topic] = map[int32]kadm.ListedOffset{}
		}
		listed[o.Topic][o.Partition] = kadm.ListedOffset{Offset: o.Next}
	}
	return c.sumOffsets(ctx, listed)
}

// sumOffsets adds up the offsets of each topic that exists, without the gaps that a restore or a failover has skipped.
// A restored table of three rows would otherwise show trillions of records.
func (c *copyClient) sumOffsets(ctx context.Context, offsets kadm.ListedOffsets) (map[string]int64, error) {
	ctx, cancel := context.WithTimeout(ctx, c.connection.Timeout())
	defer cancel()
	gaps, err := fetch.GapsBelow(ctx, c.kafka, offsets)
	sums := map[string]int64{}
	for topic, partitions := range offsets {
		for partition, o := range partitions {
			if !errors.Is(o.Err, kerr.UnknownTopicOrPartition) {
				err = cmp.Or(err, o.Err)
				sums[topic] += gaps.Of(topic, partition).Count(0, o.Offset)
			}
		}
	}
	return sums, err
}

// A sinkOffset is the committed offset of a sink for one partition.
type sinkOffset struct {
	Topic     string `json:"kafka_topic"`
	Partition int32  `json:"kafka_partition"`
	Next      int64  `json:"kafka_offset"`
}

// SinkOffsets returns the offsets that a sink connector has committed.
func SinkOffsets(ctx context.Context, c *rest.Client, name string) ([]sinkOffset, error) {
	stored, err := c.Connect().Offsets(ctx, name)
	offsets := make([]sinkOffset, len(stored))
	for i, o := range stored {
		err := errors.Join(json.Unmarshal(o.Partition, &offsets[i]), json.Unmarshal(o.Offset, &offsets[i]))
		if err != nil {
			return nil, fmt.Errorf("invalid offset of connector %s: %w", output.Escape(name), err)
		}
	}
	return offsets, err
}
