package kafkatool

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/clientfile"
	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/text/java"
	"ottla.dev/ottla/internal/text/textfile"
)

const consumerOptions = `bootstrap-server= command-config|consumer.config= command-property|consumer-property= topic= include|whitelist=
	partition= offset= from-beginning group= isolation-level= max-messages= timeout-ms= skip-message-on-error
	formatter= formatter-property|property= formatter-config= key-deserializer= value-deserializer=`

func (c *call) consume(ctx context.Context) error {
	if _, err := c.oneOf("topic", "include"); err != nil {
		return err
	}
	switch {
	case c.has("partition") && (c.has("include") || c.has("group")):
		return errors.New("--partition requires --topic, and cannot be used with --group")
	case c.has("offset") && (!c.has("partition") || c.has("from-beginning")):
		return errors.New("--offset requires --partition, and cannot be used with --from-beginning")
	}
	f, err := c.formatter()
	if err != nil {
		return err
	}
	most := c.number("max-messages", 64, -1)
	idle := time.Duration(c.number("timeout-ms", 64, -1)) * time.Millisecond
	if err := c.connect(ctx, max(idle, 0)); err != nil {
		return err
	}
	opts, commits, err := c.consumerOptions()
	if err != nil {
		return err
	}
	client, err := c.target.Client(opts...)
	if err != nil {
		return err
	}
	defer client.CloseAllowingRebalance()
	n, err := c.printRecords(ctx, client, f, most, idle)
	if commits {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
		defer cancel()
		err = cmp.Or(err, client.CommitMarkedOffsets(ctx))
	}
	fmt.Fprintf(c.Err, "Processed a total of %d messages\n", n)
	return err
}

// startOffset returns where a partition without a committed offset starts.
func (c *call) startOffset() (kgo.Offset, error) {
	reset := c.target.Properties["auto.offset.reset"]
	if c.has("from-beginning") {
		if reset != "" && reset != "earliest" {
			return kgo.Offset{}, fmt.Errorf("--from-beginning cannot be used with auto.offset.reset=%s", reset)
		}
		reset = "earliest"
	}
	switch position := cmp.Or(c.get("offset"), reset, "latest"); position {
	case "earliest":
		return kgo.NewOffset().AtStart(), nil
	case "latest":
		return kgo.NewOffset().AtEnd(), nil
	default:
		n, err := strconv.ParseUint(position, 10, 63)
		if err != nil {
			return kgo.Offset{}, fmt.Errorf(
				"invalid offset %q: expected earliest, latest, or a number that is not negative", position)
		}
		return kgo.NewOffset().At(int64(n)), nil
	}
}

// consumerOptions returns the options of the consumer, and whether it commits offsets. Without a
// group, Kafka's tool joins one with a random name and commits nothing; this one joins none.
func (c *call) consumerOptions() (opts []kgo.Opt, commits bool, err error) {
	props := c.recordProperties(clientfile.Consumer)
	start, err := c.startOffset()
	if err != nil {
		return nil, false, err
	}
	opts = []kgo.Opt{
		kgo.ConsumeResetOffset(start),
		kgo.BrokerMaxReadBytes(2 * textfile.DefaultMaxRecord),
		kgo.FetchMaxWait(500 * time.Millisecond),
	}
	if props["allow.auto.create.topics"] != "false" && c.has("topic") {
		opts = append(opts, kgo.AllowAutoTopicCreation())
	}
	level := cmp.Or(c.get("isolation-level"), props["isolation.level"])
	switch level {
	case "read_committed":
		opts = append(opts, kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	case "", "read_uncommitted":
	default:
		return nil, false, fmt.Errorf("invalid isolation level %q: expected read_committed or read_uncommitted", level)
	}
	switch {
	case c.has("partition"):
		offsets := map[string]map[int32]kgo.Offset{c.get("topic"): {int32(c.number("partition", 32, 0)): start}}
		return append(opts, kgo.ConsumePartitions(offsets)), false, c.check()
	case c.has("include"):
		re, err := java.Pattern(c.get("include"))
		if err != nil {
			return nil, false, fmt.Errorf("--include: %w", err)
		}
		opts = append(opts, kgo.ConsumeRegex(), kgo.ConsumeTopics(re.String()))
	default:
		opts = append(opts, kgo.ConsumeTopics(c.get("topic")))
	}
	group := cmp.Or(c.get("group"), props["group.id"])
	if group == "" {
		return opts, false, nil
	}
	opts = append(
		opts,
		kgo.ConsumerGroup(group),
		kgo.BlockRebalanceOnPoll(),
		kgo.Balancers(kgo.RangeBalancer(), kgo.RoundRobinBalancer()),
	)
	if props["enable.auto.commit"] == "false" {
		return append(opts, kgo.DisableAutoCommit()), false, nil
	}
	return append(append(opts, commitLatest(level == "read_committed")...), kgo.AutoCommitMarks()), true, nil
}

// commitLatest returns the options that commit the position of a partition that starts at its end.
// Otherwise a partition without records gets no offset, and the next run skips what arrives until then.
func commitLatest(readCommitted bool) []kgo.Opt {
	var client *kgo.Client // the assignment precedes the offsets
	assigned := func(_ context.Context, cl *kgo.Client, _ map[string][]int32) { client = cl }
	adjust := func(
		ctx context.Context, offsets map[string]map[int32]kgo.Offset,
	) (map[string]map[int32]kgo.Offset, error) {
		list := kadm.NewClient(client).ListEndOffsets
		if readCommitted {
			list = kadm.NewClient(client).ListCommittedOffsets
		}
		const latest = -1
		for topic, partitions := range offsets {
			if !slices.ContainsFunc(slices.Collect(maps.Values(partitions)), func(o kgo.Offset) bool {
				return o.EpochOffset().Offset == latest
			}) {
				continue
			}
			ends, _ := list(ctx, topic) // the client finds a missing end itself
			commit := make(map[int32]kgo.EpochOffset)
			for p, offset := range partitions {
				end, ok := ends.Lookup(topic, p)
				if ok && end.Err == nil && end.Offset >= 0 && offset.EpochOffset().Offset == latest {
					partitions[p] = kgo.NewOffset().At(end.Offset)
					commit[p] = kgo.EpochOffset{Epoch: -1, Offset: end.Offset}
				}
			}
			if len(commit) > 0 {
				client.CommitOffsetsSync(ctx, map[string]map[int32]kgo.EpochOffset{topic: commit}, nil)
			}
		}
		return offsets, nil
	}
	return []kgo.Opt{kgo.OnPartitionsAssigned(assigned), kgo.AdjustFetchOffsetsFn(adjust)}
}

// printRecords prints up to most records, and stops early if none arrives for the idle time. Negative
// values mean no limit.
func (c *call) printRecords(
	ctx context.Context, client *kgo.Client, f *formatter, most int64, idle time.Duration,
) (n int64, err error) {
	out := bufio.NewWriterSize(c.Out, 64<<10)
	warned := ""
	for n != most && err == nil {
		poll := ctx
		cancel := func() {}
		if idle >= 0 {
			poll, cancel = context.WithTimeout(ctx, idle)
		}
		fetches := client.PollRecords(poll, int(max(0, most-n)))
		expired := poll.Err() != nil
		cancel()
		if ctx.Err() != nil {
			return n, nil //nolint:nilerr // an interrupt is the normal end
		}
		for _, e := range fetches.Errors() {
			switch {
			case expired && errors.Is(e.Err, context.DeadlineExceeded):
				fmt.Fprintf(c.Err,
					"ERROR Error processing message, terminating consumer process: TimeoutException: no message within %v\n",
					idle)
				return n, nil // as in Kafka
			case !errclass.Rejoinable(e.Err):
				return n, e.Err
			case e.Err.Error() != warned: // the client retries, perhaps for ever
				warned = e.Err.Error()
				fmt.Fprintf(c.Err, "WARN %s\n", warned)
			}
		}
		records := fetches.Records()
		for i, r := range records {
			line, bad := f.append(out.AvailableBuffer(), r)
			if bad != nil && !c.has("skip-message-on-error") {
				err = bad
				records = records[:i]
				break
			}
			n++
			if bad != nil {
				fmt.Fprintf(c.Err, "ERROR Error processing message, skipping this message: %v\n", bad)
			} else {
				_, _ = out.Write(line) // Flush returns the error
			}
		}
		if err := out.Flush(); err != nil {
			return n, err
		}
		client.MarkCommitRecords(records...)
		client.AllowRebalance()
	}
	return n, err
}
