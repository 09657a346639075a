package runtime

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/engine/task"
	"ottla.dev/ottla/internal/engine/topology"
)

// An input that gets more partitions stops an application with state. If the application is then reset, it no longer
// knows the earlier count, and would sum the old and the new records of a key in two different tasks. So before an
// application reads a topic for the first time, it samples the keys at the start of each partition; see task.Placement.

const (
	// sampleTimeout limits the delay of the first start on a topic with very many partitions.
	sampleTimeout = 10 * time.Second
	// sampledRecords is the limit for each partition, and sampleBytes that for the keys of a topic.
	sampledRecords = 10_000
	sampleBytes    = 4 << 20
	// newestOffsets is how far before the end of a partition the sample of its newest keys starts.
	newestOffsets = 1000
	// sampledKeyOverhead is about the memory that a key takes in addition to its bytes.
	sampledKeyOverhead = 48
)

// keyedInputs returns the user topics whose keys must stay in their partitions.
func (s *session) keyedInputs() (inputs []topology.Input) {
	for _, sub := range s.plan.Topology.Subtopologies {
		for _, in := range sub.Inputs {
			if !in.Internal && in.Keys != topology.KeysUnused {
				inputs = append(inputs, in)
			}
		}
	}
	return inputs
}

// checkPlacement fails if an input proves that the results would be wrong. It only warns if they may be right,
// as when the keys that have moved never occur again.
func (p *preflight) checkPlacement(ctx context.Context) error {
	for _, in := range p.keyedInputs() {
		topic := &p.plan.Topics[p.plan.Index(in.Topic)]
		acceptance := in.Topic + ":partitions"
		if topic.Partitions == 1 || slices.Contains(p.cfg.AcceptChanges, acceptance) || p.startsAtEnd(in) {
			continue
		}
		finding, split := p.describeGrowth(topic)
		if !p.hasOffsets(topic) {
			finding, split = describePlacement(p.sample(ctx, in))
		}
		if finding == "" {
			continue
		}
		problem := fmt.Sprintf("topic %q is not partitioned by key: %s", in.Topic, finding)
		advice := p.layout.RegroupAdvice(in.Topic)
		if in.Keys == topology.KeysRecur {
			return fmt.Errorf("%s; %s", problem, advice)
		}
		advice += fmt.Sprintf("; if separate state in each partition is right, add %q to Config.AcceptChanges",
			acceptance)
		if split && in.Keys == topology.KeysGrouped {
			return fmt.Errorf("%s; %s", problem, advice)
		}
		if in.KeyGroup == 0 { // otherwise startKeyGroups decides
			p.log.Warn("a key with records in two partitions gets separate state in each",
				"cause", problem, "remedy", advice)
		}
	}
	return nil
}

// describeGrowth is like describePlacement for an input that has been read before. It finds the growth that leaves the
// number of tasks as it is, and so passes Layout.Resolve.
func (p *preflight) describeGrowth(topic *topology.Topic) (finding string, split bool) {
	for _, sub := range p.plan.Subs {
		for _, input := range sub.Inputs {
			for partition := range p.plan.Topics[input].Partitions {
				metadata := p.committed[partitionID{p.plan.Topics[input].Name, partition}].Metadata
				if count := task.PartitionCount(metadata, topic.Name); count > 0 && count < topic.Partitions {
					return fmt.Sprintf("it has %d partitions, but had %d when the state was written", topic.Partitions,
						count), true
				}
			}
		}
	}
	return "", false
}

// describePlacement returns what is wrong with a sample, or "". split is set if a key was found in two partitions.
func describePlacement(sample task.Placement) (finding string, split bool) {
	if first, second, found := sample.SplitKey(); found {
		return fmt.Sprintf("a key has records in partitions %d and %d, as after partitions were added",
			first, second), true
	}
	if count := sample.EarlierCount(); count > 0 {
		return fmt.Sprintf("it has %d partitions, but its first records were written for %d", len(sample), count), false
	}
	return "", false
}

// sample returns the first keys that the application would read from an input. It reads each input once.
func (p *preflight) sample(ctx context.Context, in topology.Input) task.Placement {
	if p.samples[in.Topic] == nil {
		p.samples[in.Topic] = p.sampleKeys(ctx, in, p.sampleStart)
	}
	return p.samples[in.Topic]
}

// sampleBothEnds returns the oldest and the newest keys of an input, whose producers may have changed in between.
func (p *preflight) sampleBothEnds(ctx context.Context, in topology.Input) task.Placement {
	nearEnd := func(ctx context.Context, id partitionID, _ topology.Input) (int64, error) {
		end, err := p.conn.listOffset(ctx, id, fetch.Latest, fetch.ReadCommitted)
		return end - newestOffsets, err
	}
	return mergeSamples(p.sample(ctx, in), p.sampleKeys(ctx, in, nearEnd))
}

// mergeSamples returns the distinct keys that some samples have in each partition.
func mergeSamples(samples ...task.Placement) (merged task.Placement) {
	for _, sample := range samples {
		for partition, keys := range sample {
			if partition == len(merged) {
				merged = append(merged, nil)
			}
			keys = slices.Concat(merged[partition], keys)
			slices.SortFunc(keys, bytes.Compare)
			merged[partition] = slices.CompactFunc(keys, bytes.Equal)
		}
	}
	return merged
}

// sampleKeys returns the first keys from the offset that start returns for each partition of an input. After an error
// it returns what it has: the tasks read the same partitions, and report any error that lasts.
func (p *preflight) sampleKeys(
	ctx context.Context, in topology.Input, start func(context.Context, partitionID, topology.Input) (int64, error),
) task.Placement {
	topic := p.topicOf(in)
	ctx, cancel := context.WithTimeout(ctx, sampleTimeout)
	defer cancel()
	sample := make(task.Placement, topic.Partitions)
	for partition := range topic.Partitions {
		id := partitionID{topic.Name, partition}
		from, err := start(ctx, id, in)
		if err != nil {
			break
		}
		seen := map[string]bool{}
		records := 0
		space := sampleBytes / int(topic.Partitions)
		err = p.conn.scan(ctx, id, from, func(r *kgo.Record) bool {
			if key := in.HashedPart(r.Key); len(key) > 0 && !seen[string(key)] && p.isInRun(r, in) {
				seen[string(key)] = true
				sample[partition] = append(sample[partition], bytes.Clone(key))
				space -= len(key) + sampledKeyOverhead
			}
			records++
			return records < sampledRecords && space > 0
		})
		if err != nil {
			break
		}
	}
	return sample
}

// sampleStart returns the offset of the first record from Config.From on, or a lower offset.
func (p *preflight) sampleStart(ctx context.Context, id partitionID, in topology.Input) (int64, error) {
	if p.options.From == 0 || in.Table || in.Time != nil {
		return 0, nil
	}
	return p.conn.listOffset(ctx, id, p.options.From, fetch.ReadCommitted)
}

// isInRun reports whether a record's time is within Config.From and Config.Until. A run that lies wholly before or
// after the change of the partition count has right results.
func (p *preflight) isInRun(r *kgo.Record, in topology.Input) bool {
	at := r.Timestamp.UnixMilli()
	if in.Time != nil && (p.options.From != 0 || p.options.Until != 0) {
		record := topology.Record{Key: r.Key, Value: r.Value, Time: at, Timestamp: at, Offset: r.Offset}
		for _, h := range r.Headers {
			record.Headers = append(record.Headers, topology.Header(h))
		}
		at = in.Time(&record)
	}
	return (in.Table || p.options.From == 0 || at >= p.options.From) && (p.options.Until == 0 || at < p.options.Until)
}
