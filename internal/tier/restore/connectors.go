package restore

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/connecttopic"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/tier/point"
)

// A restore turns Kafka back in time, but not the systems at the other end of its connectors. A restored sink may write
// records to a production database a second time. So the plan lists the connectors that the new cluster will have, and
// the user can check them before starting it. This file finds them by replaying Connect's config topics from the
// restore point.

const (
	// maxConfigBytes is far above the size of a config topic. It keeps the plan from reading users' large topics.
	maxConfigBytes = 256 << 20
	// maxForeignRecords is the number of consecutive records without a key of Connect after which a topic is taken for
	// a user's topic, and not read further.
	maxForeignRecords = 100
)

var errNoConfigTopic = errors.New("not a config topic of Connect")

// Connector describes a connector that the new cluster has.
type Connector struct {
	Name  string `json:"name"`
	Class string `json:"class"`
	Sink  bool   `json:"sink"`
}

// Connectors returns the connectors in the point, sorted by name. With an error, it also returns the connectors that it
// could read.
func (p *Plan) Connectors(ctx context.Context) (all []Connector, failed error) {
	for _, part := range p.Partitions {
		// Only the Connect workers know the names of their config topics, and there may be several groups of workers.
		// So, as in a backup, every compacted topic with one partition is a candidate.
		topic, _ := p.New.TopicByID(part.TopicID)
		_, hasMore := topic.Partition(1)
		if hasMore || model.InternalTopic(part.Topic) || part.Bytes() > maxConfigBytes {
			continue
		}
		if !p.TopicConfig(part.Topic).Compact {
			continue
		}
		configs := connectorConfigs{byName: map[string]Connector{}}
		if err := configs.read(ctx, p.source, part.Partition); !errors.Is(err, errNoConfigTopic) {
			failed = errors.Join(failed, err)
		}
		all = slices.AppendSeq(all, maps.Values(configs.byName))
	}
	slices.SortStableFunc(all, func(a, b Connector) int { return strings.Compare(a.Name, b.Name) })
	return all, failed
}

// connectorConfigs replays a topic that may be Connect's config topic.
type connectorConfigs struct {
	byName  map[string]Connector
	foreign int // records in a row whose keys are not Connect's
}

func (c *connectorConfigs) read(ctx context.Context, s *source, p point.Partition) error {
	for b, err := range s.Batches(ctx, p) {
		if err == nil {
			err = s.eachRecord(b, c.replay)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (c *connectorConfigs) replay(r batch.Record) error {
	if connecttopic.IsConfigKey(string(r.Key)) {
		c.foreign = 0
	} else {
		c.foreign++
	}
	if c.foreign > maxForeignRecords {
		return errNoConfigTopic
	}

	kind, name, _ := connecttopic.ParseConfigKey(string(r.Key))
	if kind != connecttopic.KeyConnector {
		return nil
	}
	// The last record of a connector counts. A tombstone has no class, and so leaves the connector deleted.
	delete(c.byName, name)
	config := connecttopic.ParseConfig(r.Value)
	if class := config["connector.class"]; class != "" {
		c.byName[name] = Connector{Name: name, Class: class, Sink: connecttopic.IsSink(config)}
	}
	return nil
}
