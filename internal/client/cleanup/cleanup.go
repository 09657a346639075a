// Package cleanup reads the part of a topic's config that decides which of its records the brokers remove.
// Sinks use it to judge whether a gap in the offsets may have had a tombstone.
package cleanup

import (
	"cmp"
	"context"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
)

const (
	// DefaultDeleteRetention is Kafka's default for delete.retention.ms.
	DefaultDeleteRetention = 24 * time.Hour
	// lifetime is how long a config is used before it is read again.
	lifetime = time.Minute
)

// Config is a topic's cleanup.policy and delete.retention.ms.
type Config struct {
	Compacts        bool
	OnlyCompacts    bool // retention deletes nothing
	DeleteRetention time.Duration
	ReadAt          time.Time
}

// IsCurrent reports whether the config is recent enough to be used. The zero value is not.
func (c Config) IsCurrent() bool { return time.Since(c.ReadAt) < lifetime }

// Describe reads the config of a topic, which requires the permission DescribeConfigs on it.
func Describe(ctx context.Context, admin *kadm.Client, topic string) (Config, error) {
	described, err := admin.DescribeTopicConfigs(ctx, topic)
	resource, missing := described.On(topic, nil)
	if err := cmp.Or(err, missing, resource.Err); err != nil {
		return Config{}, err
	}
	c := Config{DeleteRetention: DefaultDeleteRetention, ReadAt: time.Now()}
	for _, config := range resource.Configs {
		value := config.MaybeValue()
		switch config.Key {
		case "cleanup.policy":
			c.Compacts = strings.Contains(value, "compact")
			c.OnlyCompacts = c.Compacts && !strings.Contains(value, "delete")
		case "delete.retention.ms":
			if millis, err := strconv.ParseInt(value, 10, 64); err == nil {
				c.DeleteRetention = time.Duration(min(millis, math.MaxInt64/int64(time.Millisecond))) * time.Millisecond
			}
		}
	}
	return c, nil
}
