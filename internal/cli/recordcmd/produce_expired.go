package recordcmd

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"time"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/metadata/gap"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/text/human"
)

// warnIfExpired warns if the topic will soon delete the oldest record of the input. Records that were saved a month ago
// keep their timestamps. Ottla counts their retention from their arrival, but not in a compacted topic, and Apache Kafka
// never does.
func (p *producer) warnIfExpired(ctx context.Context, h command.Host, topic string, oldest time.Time) {
	// Without topicLimit, the user may not read the topic's configs.
	if oldest.UnixMilli() < 0 || time.Since(oldest) < time.Minute || p.written.Load() == 0 || p.topicLimit == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	// The records are written, so a failure here only leaves the warning out.
	values, _ := admin.ConfigValues(ctx, p.client, admin.TopicResource(topic),
		"retention.ms", "cleanup.policy", "message.timestamp.type")
	retention, _ := strconv.ParseInt(values["retention.ms"], 10, 64)
	policy := values["cleanup.policy"]
	isLate := retention > 0 && time.Since(oldest).Milliseconds() > retention &&
		strings.Contains(policy, "delete") && values["message.timestamp.type"] == "CreateTime"
	if isLate && (strings.Contains(policy, "compact") || p.writesToKafka(ctx)) {
		h.Warn("records from as early as %s are past the retention of topic %s, and can be deleted within minutes; "+
			"to keep them, run `%s config set topic %[2]s retention.ms=-1`",
			human.Time(oldest.UnixMilli()), topic, h.Name())
	}
}

// writesToKafka reports whether the broker is Apache Kafka, which lacks even the operation that every client may call.
func (p *producer) writesToKafka(ctx context.Context) bool {
	_, err := operation.Call[gap.Response](ctx, p.client, gap.Operation, gap.Request{})
	return errors.Is(err, operation.ErrUnsupported)
}
