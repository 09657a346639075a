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

// roleAge is how often a topic is examined again if its name suggests a service. The search for evidence of a role is
// best effort, and too expensive to repeat for all topics.
const roleAge = time.Minute

// parallelSamples is how many topics are read at a time.
const parallelSamples = 8

// connectTopics remembers which topics hold the source offsets of Connect.
type connectTopics map[model.UUID]role

type role struct {
	holdsOffsets bool
	examined     time.Time
	// sampledBelow is the sum of the ends of a topic in which a sample has found no record, and isSampled means that
	// one has.
	sampledBelow model.Offset
	isSampled    bool
}

// among returns those of the topics that are known to hold offsets.
func (c connectTopics) among(topics topicSet) topicSet {
	found := topicSet{}
	for name, t := range topics {
		if c[t.ID].holdsOffsets {
			found[name] = t
		}
	}
	return found
}

// searchConnect examines the topics that are due, and reports whether one of them holds offsets. A topic without
// records is not due: it shows no role, and has nothing that could be ahead.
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

func (r *readRun) examineRoles(ctx context.Context, ends logOffsets) error {
	due := map[string]bool{}
	for tp, end := range ends {
		known, examined := r.connect[r.topics[tp.Topic].ID]
		isOld := time.Since(known.examined) > roleAge && admin.SuggestsService(tp.Topic)
		if end > 0 && (!examined || isOld && !known.holdsOffsets) {
			due[tp.Topic] = true
		}
	}
	if len(due) == 0 {
		return nil
	}
	roles, err := r.admin.TopicRoles(ctx, slices.Sorted(maps.Keys(due))...)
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

// sampleUndescribed reads one record of each topic whose cleanup policy is unknown. TopicRoles reads only those that it
// knows to be compacted.
func (r *readRun) sampleUndescribed(ctx context.Context, ends logOffsets) error {
	due := map[string]*role{}
	var g errgroup.Group
	g.SetLimit(parallelSamples)
	for name, t := range r.topics {
		known := r.connect[t.ID]
		if t.OwnPolicy && !known.holdsOffsets && !known.isSampled {
			due[name] = &known
			g.Go(func() error { return r.sample(ctx, t, ends, &known) })
		}
	}
	err := g.Wait()
	for name, known := range due {
		if *known != (role{}) {
			r.connect[r.topics[name].ID] = *known
		}
	}
	return err
}

// errSampled ends the reading of a sample.
var errSampled = errors.New("a record has been read")

func (r *readRun) sample(ctx context.Context, t Topic, ends logOffsets, known *role) error {
	var sum model.Offset
	for index := range t.Partitions {
		sum += ends[model.TopicPartition{Topic: t.Name, Partition: index}]
	}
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
