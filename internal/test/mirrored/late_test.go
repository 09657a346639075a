package mirrored

import (
	"testing"
	"time"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/test/bubble"
	"ottla.dev/ottla/internal/test/tiertest"
	"ottla.dev/ottla/internal/test/wait"
)

func TestAPromotedTopicKeepsLateRecordsForARetentionPeriod(t *testing.T) {
	withMirror(t, 1, tiertest.Props{"retention.ms": "40000"}, func(t *testing.T, c cluster) {
		builder := batch.NewCodecs().NewBuilder(batch.Plain(0, 0))
		builder.Add(time.Now().Unix(), nil, []byte("in seconds"))
		late, err := builder.Build()
		must(t, err)
		c.copy(late)
		c.promote(mirror.Handover{End: 1, Stable: 1, Next: 1})
		bubble.Elapse(30 * time.Second)
		c.expect(0, at(0, "in seconds"))
		wait.Until(t, "the expiry", func() bool { return c.Offset(topic, 0, tiertest.Earliest) > 0 })
	})
}
