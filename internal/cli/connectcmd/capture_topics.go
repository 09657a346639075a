package connectcmd

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/rest"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/host"
	"ottla.dev/ottla/internal/worker"
)

func (c *captureCommand) endOffsets(ctx context.Context) (map[string]int64, error) {
	return c.endOffsetsOf(ctx, c.tables)
}

// endOffsetsOf returns the result of sumOffsets for the ends of the tables' topics.
func (c *copyClient) endOffsetsOf(ctx context.Context, tables []worker.CapturedTable) (map[string]int64, error) {
	if len(tables) == 0 { // a request without topics would list all
		return map[string]int64{}, nil
	}
	ctx, cancel := context.WithTimeout(ctx, c.connection.Timeout())
	defer cancel()
	var topics []string
	for _, t := range tables {
		topics = append(topics, t.Topic)
	}
	listed, err := c.admin.ListEndOffsets(ctx, topics...)
	if err != nil {
		return nil, err
	}
	return c.sumOffsets(ctx, listed)
}

// checkTopics returns the tables without a topic. It fails if a new connector would write to a topic with records.
func (c *captureCommand) checkTopics(ctx context.Context) (missing []worker.CapturedTable, _ error) {
	ends, err := c.endOffsets(ctx)
	if err != nil {
		return nil, fmt.Errorf("cannot list the offsets of the tables' topics: %w", err)
	}
	var used []string
	for _, t := range c.tables {
		end, exists := ends[t.Topic]
		switch {
		case !exists:
			missing = append(missing, t)
		case end > 0 && c.existing == nil:
			used = append(used, t.Topic)
		default:
			c.warnOfRetention(ctx, t.Topic)
		}
	}
	if used != nil {
		return nil, fmt.Errorf("topic %s already has records, perhaps of rows that no longer exist; choose another "+
			"prefix with --name, or run `%s topic delete %s`", used[0], c.h.Name(), strings.Join(used, " "))
	}
	return missing, nil
}

// warnOfRetention warns if a topic that the connector did not create will lose rows. A user who may not read its
// configs gets no warning.
func (c *captureCommand) warnOfRetention(ctx context.Context, topic string) {
	ctx, cancel := context.WithTimeout(ctx, c.connection.Timeout())
	defer cancel()
	configs, _ := admin.ConfigValues(ctx, c.kafka, admin.TopicResource(topic))
	isLimited := configs["retention.ms"] != "-1" || configs["retention.bytes"] != "-1"
	if len(configs) > 0 && configs["cleanup.policy"] != "compact" && isLimited {
		c.h.Warn("topic %s will lose the rows that do not change; keep them with "+
			"`%s config set topic %[1]s retention.ms=-1 retention.bytes=-1`", topic, c.h.Name())
	}
}

// createTopics does not leave that to the connector, because the SQL table of an empty table needs a topic too.
func (c *captureCommand) createTopics(ctx context.Context, tables []worker.CapturedTable) error {
	// An existing connector need not have settings for its topics.
	settings := host.Properties(overridden(captureDefaults(c.url.class, c.name, ""), c.config)).
		Under(topicCreationPrefix)
	// The worker has validated both numbers.
	partitions, _ := strconv.ParseInt(take(settings, "partitions"), 10, 32)
	replicas, _ := strconv.ParseInt(take(settings, "replication.factor"), 10, 16)
	created := c.newCreationLog("topic", len(tables))
	defer created.close()
	for _, t := range tables {
		configs := map[string]*string{}
		for name, value := range settings {
			configs[name] = &value
		}
		if t.KeepHistory != "" {
			configs["cleanup.policy"] = new("delete")
			command.Warning(created.line, "topic %s keeps all records instead of being compacted, because %s",
				t.Topic, rest.EscapeLines(t.KeepHistory))
		}
		requestCtx, cancel := context.WithTimeout(ctx, c.connection.Timeout())
		_, err := admin.CreateTopic(requestCtx, c.kafka, admin.CreateOptions{}, admin.TopicSpec{
			Name: t.Topic, Partitions: int32(partitions), ReplicationFactor: int16(replicas), Configs: configs,
		})
		cancel()
		// A running connector may have been faster, or the client has repeated the request after a restart.
		if errors.Is(err, kerr.TopicAlreadyExists) {
			continue
		}
		if err != nil {
			return fmt.Errorf("cannot create topic %s: %w", t.Topic, err)
		}
		created.add(t.Topic)
	}
	return nil
}
