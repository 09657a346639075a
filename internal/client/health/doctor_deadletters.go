package health

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/deadletters"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/deadletter"
	"ottla.dev/ottla/internal/sys/ptr"
	"ottla.dev/ottla/internal/text/finding"
)

// DeadLettersExpire means that a dead letter has passed half of its topic's retention without being returned.
const DeadLettersExpire finding.Kind = "dead_letters_expire"

var deadLetterCheck = admin.Check{
	Subject: "the expiry of dead letters",
	Right:   "Read and DescribeConfigs on the topics",
}

// checkDeadLetters warns before a default dead-letter topic deletes a letter that waits. Such a topic inherits the
// stated retention of its queue, and the letter may be the only copy of a failed job.
func checkDeadLetters(ctx context.Context, c *admin.Client, s *admin.Cluster) (found []finding.Finding, _ error) {
	var topics []string
	for _, p := range s.Partitions {
		if deadletter.IsDefaultTopic(p.Topic) {
			topics = append(topics, p.Topic)
		}
	}
	if len(topics) == 0 {
		return nil, nil
	}
	ctx, cancel := c.Step(ctx)
	defer cancel()
	readable, denied := c.SplitByRight(ctx, kmsg.ACLOperationRead, slices.Compact(topics))
	if len(denied) > 0 {
		found = deadLetterCheck.Denied()
	}
	described, errs := admin.Configs(ctx, c.Kafka(), admin.ConfigQuery{Keys: []string{"retention.ms"}},
		admin.Resources(kmsg.ConfigResourceTypeTopic, readable)...)
	for _, topic := range described {
		errs = errors.Join(errs, topic.Err)
		for _, entry := range topic.Entries {
			ms, err := strconv.ParseInt(ptr.Deref(entry.Value), 10, 64)
			if err != nil || ms < 0 {
				continue
			}
			oldest, err := deadletters.OldestWaiting(ctx, c, topic.Name)
			errs = errors.Join(errs, err)
			retention := config.Span(ms, time.Millisecond)
			if !oldest.IsZero() && time.Since(oldest) >= retention/2 {
				found = append(found, lettersExpire(topic.Name, oldest.Add(retention)))
			}
		}
	}
	return found, errs
}

func lettersExpire(topic string, at time.Time) finding.Finding {
	return finding.Finding{
		Kind:  DeadLettersExpire,
		Level: finding.Warn,
		What: fmt.Sprintf("topic %s has dead letters that have not been returned, and retention deletes them from %s",
			topic, at.UTC().Format("2006-01-02 15:04 MST")),
		Fix: fmt.Sprintf("return them with %s, or keep them with %s",
			finding.Ottla("dead-letters return %s", topic),
			finding.Ottla("config set topic %s retention.ms=-1", topic)),
	}
}
