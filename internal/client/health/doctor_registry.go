package health

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/client/statetopic"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/text/finding"
)

// markerOffsets is how far from the end of a registry's topic its loss marker is looked for. The registry
// rejects changes after the marker, so only transaction markers and aborted restores follow it.
const markerOffsets = 64

// checkSchemaTopics reports each schema registry whose topic has lost records; see docs/formats/registry.md.
func checkSchemaTopics(ctx context.Context, c *admin.Client, s *admin.Cluster) (found []finding.Finding) {
	var idTopics []string
	for _, p := range s.Partitions {
		if strings.HasPrefix(p.Topic, model.RegistryIDsPrefix) && !slices.Contains(idTopics, p.Topic) {
			idTopics = append(idTopics, p.Topic)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, admin.RoleTimeout)
	defer cancel()
	for _, idTopic := range idTopics {
		topic := strings.TrimPrefix(idTopic, model.RegistryIDsPrefix)
		// In this order, a first registration that runs meanwhile does not look like a loss.
		if start, end, err := lastOffsets(ctx, c, idTopic); err != nil || start == end {
			continue
		}
		switch start, end, err := lastOffsets(ctx, c, topic); {
		case errors.Is(err, kerr.UnknownTopicOrPartition), err == nil && start == end:
			found = append(found, MissingSchemas(topic))
		case err == nil && endsInLossMarker(ctx, c, topic, start, end):
			found = append(found, LostSchemas(topic))
		}
	}
	return found
}

// lastOffsets returns the range of the last markerOffsets stable offsets in partition 0 of a topic. It is empty
// if the partition is.
func lastOffsets(ctx context.Context, c *admin.Client, topic string) (start, end int64, _ error) {
	starts, err := c.Kadm().ListStartOffsets(ctx, topic)
	if err != nil {
		return 0, 0, err
	}
	ends, err := c.Kadm().ListCommittedOffsets(ctx, topic)
	if err != nil {
		return 0, 0, err
	}
	all, err := c.GapsBelow(ctx, ends)
	gaps := all.Of(topic, 0)
	end = ends[topic][0].Offset
	start = gaps.Skip(max(starts[topic][0].Offset, gaps.Move(end, -markerOffsets)))
	return start, end, errors.Join(err, starts.Error(), ends.Error())
}

// endsInLossMarker reports whether the last committed record in a range of a registry's topic marks the
// topic as lost. It is false if the records cannot be read.
func endsInLossMarker(ctx context.Context, c *admin.Client, topic string, from, to int64) bool {
	if len(c.Permitted(ctx, kmsg.ACLOperationRead, []string{topic})) == 0 {
		return false
	}
	var last []byte
	source := fetch.NewTopic(fetch.Via(c.Kafka()), topic)
	bounds := fetch.Range{From: fetch.At(from), To: to}
	err := fetch.ReadRange(ctx, source, 0, bounds, fetch.Config{}, func(r *kgo.Record) error {
		if !statetopic.IsMark(r) {
			last = slices.Clone(r.Value)
		}
		return nil
	})
	return err == nil && IsSchemaLossMarker(last)
}
