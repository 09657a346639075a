package kafkatool

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/admin"
)

const offsetOptions = "bootstrap-server|broker-list= command-config= topic= partitions= topic-partitions= time= exclude-internal-topics"

// partitionFilter selects the partitions in [from, to) of the topics that match.
type partitionFilter struct {
	topic    func(string) bool
	from, to int64
}

// parsePartitionFilter parses PATTERN, PATTERN:N or PATTERN:FROM-TO, where each part is optional.
func parsePartitionFilter(text string) (f partitionFilter, err error) {
	pattern, numbers, _ := strings.Cut(text, ":")
	if f.topic, err = topicPattern(cmp.Or(pattern, ".*")); err != nil {
		return f, err
	}
	from, to, isRange := strings.Cut(numbers, "-")
	f.from, err = strconv.ParseInt(cmp.Or(from, "0"), 10, 32)
	f.to = math.MaxInt32
	if to != "" && err == nil {
		f.to, err = strconv.ParseInt(to, 10, 32)
	} else if !isRange && from != "" {
		f.to = f.from + 1
	}
	if err != nil {
		return f, fmt.Errorf("invalid partitions %q: expected a number or a range such as 2-5", numbers)
	}
	return f, nil
}

func (c *call) partitionFilters() (filters []partitionFilter, err error) {
	texts := splitList(c.get("topic-partitions"))
	if len(texts) > 0 && (c.has("topic") || c.has("partitions")) {
		return nil, errors.New("--topic-partitions cannot be used with --topic or --partitions")
	}
	for _, p := range splitList(c.get("partitions")) {
		texts = append(texts, c.get("topic")+":"+p)
	}
	if len(texts) == 0 {
		texts = []string{c.get("topic")}
	}
	for _, text := range texts {
		f, err := parsePartitionFilter(text)
		if err != nil {
			return nil, err
		}
		filters = append(filters, f)
	}
	return filters, nil
}

func (c *call) offsets(ctx context.Context) error {
	filters, err := c.partitionFilters()
	if err != nil {
		return err
	}
	timestamp := -1 - int64(slices.Index(
		[]string{"latest", "earliest", "max-timestamp", "earliest-local", "latest-tiered", "earliest-pending-upload"},
		cmp.Or(c.get("time"), "latest"),
	))
	if timestamp == 0 {
		timestamp = c.number("time", 64, 0)
	}
	if err := c.connect(ctx, 0); err != nil {
		return err
	}
	topics, err := c.adm.ListTopicsWithInternal(ctx)
	if err != nil {
		return err
	}
	req := kmsg.NewPtrListOffsetsRequest()
	for _, t := range topics.Sorted() {
		r := kmsg.ListOffsetsRequestTopic{Topic: t.Topic}
		for _, p := range t.Partitions.Numbers() {
			if slices.ContainsFunc(filters, func(f partitionFilter) bool {
				return f.topic(t.Topic) && f.from <= int64(p) && int64(p) < f.to
			}) {
				r.Partitions = append(r.Partitions, kmsg.ListOffsetsRequestTopicPartition{
					Partition:          p,
					CurrentLeaderEpoch: -1,
					Timestamp:          timestamp,
				})
			}
		}
		if len(r.Partitions) > 0 && (!t.IsInternal || !c.has("exclude-internal-topics")) {
			req.Topics = append(req.Topics, r)
		}
	}
	if len(req.Topics) == 0 {
		return errors.New("Error occurred: Could not match any topic-partitions with the specified filters") //nolint:staticcheck // Kafka's text
	}
	ctx, cancel := c.admin.Step(ctx)
	defer cancel()
	resp, err := req.RequestWith(ctx, admin.Retrying(c.client))
	if err == nil {
		c.printOffsets(resp)
	}
	return err
}

func (c *call) printOffsets(resp *kmsg.ListOffsetsResponse) {
	var found []kadm.Offset
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			if err := admin.ResponseError(p.ErrorCode, nil); err != nil {
				fmt.Fprintf(c.Err, "Skip getting offsets for topic-partition %s-%d due to error: %v\n",
					t.Topic, p.Partition, err)
			} else if p.Offset >= 0 {
				found = append(found, kadm.Offset{Topic: t.Topic, Partition: p.Partition, At: p.Offset})
			}
		}
	}
	name := func(o kadm.Offset) string { return o.Topic + "-" + strconv.Itoa(int(o.Partition)) }
	slices.SortStableFunc(found, func(a, b kadm.Offset) int { return strings.Compare(name(a), name(b)) }) // as text, as in Kafka
	for _, o := range found {
		c.printf("%s:%d:%d", o.Topic, o.Partition, o.At)
	}
}
