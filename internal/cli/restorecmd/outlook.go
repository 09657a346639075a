package restorecmd

import (
	"context"
	"fmt"
	"io"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/text/human"
	"ottla.dev/ottla/internal/tier/restore"
)

// outlook is the part of a restore's plan that says what happens after the start.
type outlook struct {
	Expiring   []restore.Expiry    `json:"expiring,omitempty"`
	Connectors []restore.Connector `json:"connectors,omitempty"`

	hasCatalog    bool
	hasChangelogs bool // of Kafka Streams
}

func (c *restoreCommand) outlookOf(ctx context.Context, p *restore.Plan) (o outlook, err error) {
	if o.Connectors, err = p.Connectors(ctx); err != nil {
		c.Warn("the plan may not name all connectors: %v", err)
	}
	_, o.hasCatalog = p.New.Topic(model.IcebergTopic)
	for t := range p.New.Topics() {
		isOfView := strings.HasPrefix(t.Name, "_ottla_sql-")
		o.hasChangelogs = o.hasChangelogs || strings.HasSuffix(t.Name, "-changelog") && !isOfView
	}
	o.Expiring = p.Expiries()
	return o, ctx.Err()
}

// loss returns a line for each of the first topics whose records retention is about to delete.
func (o outlook) loss() (lines []string) {
	const shown = 10
	for _, e := range o.Expiring[:min(shown, len(o.Expiring))] {
		where := human.Count(len(e.Partitions), "partition", "partitions") + " of " + e.Topic
		lines = append(lines, fmt.Sprintf("the oldest %s in %s, which exceed retention.bytes",
			output.Bytes(e.ExcessBytes), where))
	}
	if more := len(o.Expiring) - shown; more > 0 {
		lines = append(lines, "retention also deletes records of "+human.Count(more, "other topic", "other topics")+
			"; -o json lists them")
	}
	return lines
}

// printOtherSystems names what the restore does not turn back.
func (o outlook) printOtherSystems(w io.Writer) {
	var sinks, sources []string
	for _, c := range o.Connectors {
		if c.Sink {
			sinks = append(sinks, c.Name)
		} else {
			sources = append(sources, c.Name)
		}
	}
	if len(sinks) > 0 {
		printFact(w, "Sinks", strings.Join(sinks, ", "),
			"their targets may be ahead of the topics: they keep what they got after the backup")
	}
	if len(sources) > 0 {
		printFact(w, "Sources", strings.Join(sources, ", "),
			"they continue at their positions in the backup, which their systems must still have")
	}
	if o.hasChangelogs {
		printFact(w, "Streams", "the state directories of Kafka Streams applications may be ahead of the topics",
			"delete them, or see in docs/users/standby-reference.md#applications which applications rebuild their state")
	}
	if o.hasCatalog {
		printFact(w, "Iceberg", "the backup has the catalog but not the tables' files, so the warehouse must be "+
			"at its old path or URL")
	}
}

// effectiveRetention returns the retention of a topic, as the cluster reports it.
func effectiveRetention(created kadm.CreateTopicResponse) (t config.Topic) {
	const unlimited = -1
	number := func(name string) int64 {
		setting := created.Configs[name]
		n, err := strconv.ParseInt(setting.MaybeValue(), 10, 64)
		if err != nil {
			return unlimited
		}
		return n
	}
	policy := created.Configs["cleanup.policy"]
	t.Delete = strings.Contains(policy.MaybeValue(), "delete")
	t.RetentionBytes = number("retention.bytes")
	t.SegmentBytes = int32(number("segment.bytes"))
	return t
}
