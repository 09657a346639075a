package task

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/client/groupoffset"
	"ottla.dev/ottla/internal/sys/retry"
)

// `ottla connect verify` checks that a table and its topic have the same rows. The connector does the comparison, in
// Connector.Verify, because it knows the database. This file gives it the Kafka side, as the functions of a
// connect.Verification: listing partitions, reading records through the connector's converters and transforms, and
// waiting for a sink to catch up, so that records in transit do not look like missing rows.

const (
	commitPoll = 200 * time.Millisecond
	// A sink counts as stalled if its offsets have not moved for stalledIntervals commit intervals plus stalledMargin,
	// which allows for joining its group.
	stalledIntervals = 3
	stalledMargin    = 10 * time.Second
	// verifyReadTimeout is longer than a transaction at the end of a topic usually stays open.
	verifyReadTimeout = 2 * time.Minute
)

// VerifyOptions describes a call of Verify.
type VerifyOptions struct {
	Repair bool
	// Capture is the task of a source, and nil for a sink.
	Capture *Capture
	// IsRunning reports whether the tasks of a sink may still commit.
	IsRunning func() bool
	// Held returns the topics that the tasks of a sink have put on hold because they cannot write them.
	Held func() []connectstatus.Table
	// OtherWriters implements connect.Verification.OtherWriters for a sink.
	OtherWriters func(context.Context, []connect.TableRef) (map[connect.TableRef][]string, error)
}

// A verifier has the converters and the Kafka client of a verification. It shares neither with the connector's tasks,
// which keep running.
type verifier struct {
	Config
	options  VerifyOptions
	pipeline *pipeline
	client   *kgo.Client
	admin    *kadm.Client
	absent   map[string]string // see Capture.listTables
}

// Verify calls the Verify function of a connector. cfg needs Spec, Env, Consumer, Meter and CommitInterval.
func Verify(ctx context.Context, cfg Config, options VerifyOptions) (results []connect.Comparison, err error) {
	err = withVerification(ctx, cfg, options, func(v *verifier, hooks *connect.Verification) (err error) {
		results, err = cfg.Spec.Connector.Verify(ctx, cfg.Env, hooks)
		switch {
		case err != nil:
		case cfg.Spec.IsSink():
			results, err = v.withAllTopics(ctx, hooks.Topics, results)
			results = append(results, v.pendingStarts()...)
		default:
			results = v.withAbsentTables(results)
		}
		return err
	})
	return results, err
}

// Writes calls the Writes function of a sink. cfg is as for Verify.
func Writes(ctx context.Context, cfg Config, tables []connect.TableRef) (written []connect.TableRef, err error) {
	options := VerifyOptions{
		IsRunning: func() bool { return false },
		Held:      func() []connectstatus.Table { return nil },
	}
	err = withVerification(ctx, cfg, options, func(_ *verifier, hooks *connect.Verification) (err error) {
		written, err = cfg.Spec.Connector.Writes(ctx, cfg.Env, hooks, tables)
		return err
	})
	return written, err
}

func withVerification(
	ctx context.Context, cfg Config, options VerifyOptions, call func(*verifier, *connect.Verification) error,
) (err error) {
	v := &verifier{Config: cfg, options: options}
	if v.pipeline, err = newPipeline(cfg); err != nil {
		return err
	}
	if v.client, err = cfg.Consumer.Open(kgo.BrokerMaxReadBytes(maxResponseBytes)); err != nil {
		return err
	}
	defer v.client.Close()
	v.admin = kadm.NewClient(v.client)

	hooks := &connect.Verification{
		Repair:       options.Repair,
		Partitions:   v.partitions,
		Read:         v.read,
		CountOffsets: v.countOffsets,
	}
	if cfg.Spec.IsSink() {
		err = v.describeSink(ctx, hooks)
	} else {
		err = v.describeSource(ctx, hooks)
	}
	if err != nil {
		return err
	}
	return Protect(func() error { return call(v, hooks) })
}

// partitions returns the range of offsets in each partition of the topics. A range ends at the high watermark, because
// a sink may have written the records of an open transaction.
func (v *verifier) partitions(ctx context.Context, topics ...string) (ranges []connect.PartitionRange, _ error) {
	if len(topics) == 0 { // kadm would list all topics
		return nil, nil
	}
	starts, err := offsetsOf(v.admin.ListStartOffsets(ctx, topics...))
	if err != nil {
		return nil, fmt.Errorf("cannot list the offsets of %q: %w", topics, err)
	}
	ends, err := offsetsOf(v.admin.ListEndOffsets(ctx, topics...))
	if err != nil {
		return nil, fmt.Errorf("cannot list the offsets of %q: %w", topics, err)
	}
	details, err := v.admin.ListTopics(ctx, topics...)
	if err != nil {
		return nil, err
	}
	for _, topic := range slices.Sorted(maps.Keys(details)) {
		for _, partition := range details[topic].Partitions.Numbers() {
			tp := connect.TopicPartition{Topic: topic, Partition: partition}
			ranges = append(ranges, connect.PartitionRange{
				TopicPartition: tp,
				TopicID:        details[topic].ID,
				Start:          starts[tp],
				End:            ends[tp],
			})
		}
	}
	return ranges, nil
}

func (v *verifier) countOffsets(ctx context.Context, r connect.PartitionRange) (int64, error) {
	gaps, err := fetch.PartitionGaps(ctx, v.client, r.Topic, r.Partition, r.End)
	return gaps.Count(r.Start, r.End), err
}

// read passes the converted records of a range to each, and returns how many records could not be converted.
func (v *verifier) read(
	ctx context.Context, offsets connect.PartitionRange, each func(*connect.SinkRecord) error,
) (rejected int64, _ error) {
	topic := fetch.NewTopic(fetch.Via(v.client), offsets.Topic)
	bounds := fetch.Range{From: fetch.At(v.firstToVerify(offsets)), To: offsets.End}
	cfg := fetch.Config{Timeout: verifyReadTimeout}
	readRange := fetch.ReadRange
	// ScanRange reuses its buffers, which is safe only if no decoded value refers to them.
	if v.pipeline.copiesInput() {
		readRange = fetch.ScanRange
	}
	err := readRange(ctx, topic, offsets.Partition, bounds, cfg, func(in *kgo.Record) error {
		out := &connect.SinkRecord{Origin: origin(in), LeaderEpoch: in.LeaderEpoch}
		out.Assignment.TopicID = offsets.TopicID
		switch keep, failure := v.pipeline.decode(ctx, in, out); {
		case failure != nil && isRetriable(failure.Err):
			return failure.Err
		case failure != nil:
			rejected++
		case keep:
			return each(out)
		}
		return ctx.Err()
	})
	return rejected, err
}

func (v *verifier) describeSink(ctx context.Context, hooks *connect.Verification) error {
	hooks.Topics = v.Spec.Common.List("topics")
	if v.Spec.TopicsRegex != nil {
		all, err := v.admin.ListTopics(ctx)
		if err != nil {
			return fmt.Errorf("cannot list the topics: %w", err)
		}
		hooks.Topics = slices.DeleteFunc(all.Names(), func(name string) bool { return !v.Spec.Selects(name) })
	}
	var err error
	if hooks.Topics, err = v.withoutDropped(ctx, hooks.Topics); err != nil {
		return err
	}
	hooks.AwaitCommit = func(ctx context.Context) (map[connect.TopicPartition]int64, int64, error) {
		return v.awaitCommit(ctx, hooks.Topics)
	}
	hooks.RoutedTopics = func(ctx context.Context) ([]string, error) { return v.routedTopics(ctx, hooks.Topics) }
	hooks.PrecedesStart = func(o connect.Origin) bool {
		start, _ := v.Spec.StartOf(o.Topic, [16]byte{}, o.Partition)
		return o.Offset < start
	}
	hooks.RouteTopic = v.routeTopic
	hooks.OtherWriters = v.options.OtherWriters
	return nil
}

func (v *verifier) routeTopic(topic string) string {
	return v.pipeline.sample(connect.Record{Topic: topic}).Topic
}

// routedTopics returns the topic names that the sink's records have after the transforms.
func (v *verifier) routedTopics(ctx context.Context, topics []string) ([]string, error) {
	if len(v.pipeline.steps) == 0 {
		return topics, nil
	}
	routed := map[string]bool{}
	// Retention may have deleted all records that the sink has written, so also route an empty record for each topic.
	for _, topic := range topics {
		routed[v.routeTopic(topic)] = true
	}
	// A transform may also route by the content of a record.
	ranges, err := v.partitions(ctx, topics...)
	if err != nil {
		return nil, err
	}
	for _, offsets := range ranges {
		_, err := v.read(ctx, offsets, func(r *connect.SinkRecord) error {
			routed[r.Topic] = true
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	return slices.Sorted(maps.Keys(routed)), nil
}

// awaitCommit waits until the sink has committed the records that its topics have at the time of the call. If the sink
// stops or stalls first, behind is the number of offsets that remain.
func (v *verifier) awaitCommit(
	ctx context.Context, topics []string,
) (committed map[connect.TopicPartition]int64, behind int64, _ error) {
	ranges, err := v.partitions(ctx, topics...)
	if err != nil {
		return nil, 0, err
	}
	var first, last int64
	var movedAt time.Time
	for range retry.Every(commitPoll).Loop(ctx) {
		if committed, behind, err = v.committed(ctx, ranges); err != nil || behind == 0 {
			return committed, 0, err
		}
		if behind != last {
			first = max(first, behind)
			last = behind
			movedAt = time.Now()
		}
		if !v.options.IsRunning() || time.Since(movedAt) > stalledIntervals*v.CommitInterval+stalledMargin {
			return committed, behind, nil
		}
		v.Meter.Report(connect.Progress{
			Activity: "waiting for the sink to commit",
			Done:     first - behind,
			Total:    first,
			Unit:     "records",
		})
	}
	return nil, 0, ctx.Err()
}

// committed returns the offsets of the sink's group, and how many offsets of the ranges follow them.
func (v *verifier) committed(
	ctx context.Context, ranges []connect.PartitionRange,
) (committed map[connect.TopicPartition]int64, behind int64, _ error) {
	group := ConsumerGroup(v.Env.Connector, v.Consumer.Config)
	offsets, err := groupoffset.Fetch(ctx, v.admin, group)
	if err == nil {
		err = offsets.Error()
	}
	if err != nil {
		return nil, 0, fmt.Errorf("cannot read the offsets of group %s: %w", group, err)
	}
	committed = map[connect.TopicPartition]int64{}
	for _, r := range ranges {
		stored, _ := offsets.Lookup(r.Topic, r.Partition)
		committed[r.TopicPartition] = max(stored.At, 0)
	}
	for _, r := range v.withoutHeld(ranges) { // a held topic does not advance, so do not wait for it
		r.Start = max(committed[r.TopicPartition], r.Start)
		count, err := v.countOffsets(ctx, r)
		if err != nil {
			return nil, 0, err
		}
		behind += count
	}
	return committed, behind, nil
}
