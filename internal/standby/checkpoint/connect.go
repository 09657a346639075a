package checkpoint

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sync/errgroup"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/model"
)

// This file finds the source's topics in which Kafka Connect stores the offsets of source connectors.
//
// Such a topic plays the part of group offsets, but is copied like any other topic. If its copy has "read up to row
// 500" while the connector's output has been copied only up to row 400, the connector skips 100 rows after a failover.
// So a checkpoint has an end for these topics that is not ahead of the other topics (Partition.Keep). The topics can
// have any name, so they must be recognized, and a Reader caches the results.

// roleAge is how often a topic is examined again if its name suggests that it belongs to a service such as Connect. The
// examination can miss an offsets topic, but is too expensive to repeat for all topics.
const roleAge = time.Minute

// parallelSamples is how many topics are read at a time.
const parallelSamples = 8

// connectTopics remembers which topics hold the source offsets of Connect.
type connectTopics map[model.UUID]role

// A role has the result of examining one topic.
type role struct {
	holdsOffsets bool
	examined     time.Time
	// sampledBelow is the sum of the topic's end offsets when a sample last found no record. isSampled means that a
	// sample has found a record.
	sampledBelow model.Offset
	isSampled    bool
}

// among returns the given topics that are known to hold offsets.
func (c connectTopics) among(topics topicSet) topicSet {
	found := topicSet{}
	for name, t := range topics {
		if c[t.ID].holdsOffsets {
			found[name] = t
		}
	}
	return found
}

// searchConnect examines the topics that are due, and reports whether it has found a new offsets topic.
func (r *readRun) searchConnect(ctx context.Context, ends logOffsets) (bool, error) {
	before := len(r.connect.among(r.topics))
	err := r.examineRoles(ctx, ends)
	if err == nil {
		err = r.sampleUndescribed(ctx, ends)
	}
	if err != nil {
		return false, fmt.Errorf("cannot find the offsets topics of Connect in the source: %w", err)
	}
	return len(r.connect.among(r.topics)) > before, nil
}

// examineRoles classifies the topics that are new or due again, with admin.TopicRoles.
func (r *readRun) examineRoles(ctx context.Context, ends logOffsets) error {
	due := map[string]bool{}
	for tp, end := range ends {
		known, examined := r.connect[r.topics[tp.Topic].ID]
		isOld := time.Since(known.examined) > roleAge && admin.SuggestsService(tp.Topic)
		// Skip a topic without records. It gives no evidence, and has no offsets that could be ahead.
		if end > 0 && (!examined || isOld && !known.holdsOffsets) {
			due[tp.Topic] = true
		}
	}
	if len(due) == 0 {
		return nil
	}
	roles, err := r.admin.TopicRoles(ctx, slices.Sorted(maps.Keys(due))...)
	// A canceled examination may be incomplete, and its result must not be cached.
	if err = cmp.Or(err, ctx.Err()); err != nil {
		return err
	}
	for name := range due {
		known := r.connect[r.topics[name].ID]
		known.holdsOffsets = roles[name] == admin.ConnectOffsetsTopic
		known.examined = time.Now()
		r.connect[r.topics[name].ID] = known
	}
	return nil
}

// sampleUndescribed reads one record of each topic whose cleanup policy may be unknown, as when the source denies
// DescribeConfigs. TopicRoles reads records only from topics that it knows to be compacted.
func (r *readRun) sampleUndescribed(ctx context.Context, ends logOffsets) error {
	due := map[string]*role{}
	var g errgroup.Group
	g.SetLimit(parallelSamples)
	for name, t := range r.topics {
		known := r.connect[t.ID]
		// OwnPolicy means that the mirror's cleanup.policy may not be the source's.
		if t.OwnPolicy && !known.holdsOffsets && !known.isSampled {
			// Each goroutine updates its own copy, because the map must not be written concurrently.
			due[name] = &known
			g.Go(func() error { return r.sample(ctx, t, ends, &known) })
		}
	}
	err := g.Wait()
	for name, known := range due {
		// An empty entry would make examineRoles treat the topic as examined.
		if *known != (role{}) {
			r.connect[r.topics[name].ID] = *known
		}
	}
	return err
}

// errSampled ends the reading of a sample.
var errSampled = errors.New("a record has been read")

// sample classifies a topic by the first record that it finds, and updates known.
func (r *readRun) sample(ctx context.Context, t Topic, ends logOffsets, known *role) error {
	var sum model.Offset
	for index := range t.Partitions {
		sum += ends[model.TopicPartition{Topic: t.Name, Partition: index}]
	}
	// The topic has not grown since it was found empty.
	if sum == known.sampledBelow {
		return nil
	}
	topic := fetch.NewTopic(fetch.Via(r.client), t.Name)
	cfg := fetch.Config{Isolation: fetch.ReadUncommitted, MaxWait: firstPause, Timeout: stepTimeout}
	for index := range t.Partitions {
		end := ends[model.TopicPartition{Topic: t.Name, Partition: index}]
		if end == 0 {
			continue
		}
		bounds := fetch.Range{From: fetch.At(fetch.Earliest), To: int64(end)}
		err := fetch.ReadRange(ctx, topic, index, bounds, cfg, func(record *kgo.Record) error {
			value := record.Value
			if value == nil { // the key of a tombstone shows the role too
				value = []byte("{}")
			}
			known.holdsOffsets = admin.RoleByRecord(record.Key, value) == admin.ConnectOffsetsTopic
			known.isSampled = true
			return errSampled
		})
		// Check this first, because err is errSampled after a success.
		if known.isSampled {
			return nil
		}
		if err != nil {
			return fmt.Errorf("topic %s: %w", t.Name, err)
		}
	}
	known.sampledBelow = sum
	return nil
}
