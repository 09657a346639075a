package task

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/internal/client/errclass"
)

const (
	// defaultDeleteRetention is Kafka's default for delete.retention.ms.
	defaultDeleteRetention = 24 * time.Hour
	// compactionLifetime is how long a topic's config is used to judge a gap.
	compactionLifetime = time.Minute
)

// compaction is the part of a topic's config that decides when its tombstones are removed.
type compaction struct {
	enabled   bool
	retention time.Duration // delete.retention.ms
	assumed   bool          // the config could not be read
	denied    bool          // nor will it be
	readAt    time.Time
}

func assumedCompaction() compaction {
	return compaction{enabled: true, retention: defaultDeleteRetention, assumed: true, readAt: time.Now()}
}

// isCurrent reports whether the config need not be requested again. Each denial would be in the brokers' logs.
func (c compaction) isCurrent() bool { return c.denied || time.Since(c.readAt) < compactionLifetime }

func describeCompaction(ctx context.Context, admin *kadm.Client, topic string) (compaction, error) {
	c := compaction{retention: defaultDeleteRetention, readAt: time.Now()}
	described, err := admin.DescribeTopicConfigs(ctx, topic)
	resource, missing := described.On(topic, nil)
	switch err := cmp.Or(err, missing, resource.Err); {
	case errclass.Denied(err), errclass.Unsupported(err):
		c = assumedCompaction()
		c.denied = true
		return c, nil
	case err != nil:
		return compaction{}, fmt.Errorf("cannot read the config of topic %s: %w", topic, err)
	}
	for _, config := range resource.Configs {
		switch config.Key {
		case "cleanup.policy":
			c.enabled = strings.Contains(config.MaybeValue(), "compact")
		case "delete.retention.ms":
			if millis, err := strconv.ParseInt(config.MaybeValue(), 10, 64); err == nil {
				c.retention = time.Duration(min(millis, math.MaxInt64/int64(time.Millisecond))) * time.Millisecond
			}
		}
	}
	return c, nil
}
