package recordcmd

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/clientfile"
	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/host/serviceaddr"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/gap"
)

const consumeLong = `Prints the records of topics from the beginning, and waits for more.

With --group the command joins a consumer group: it shares the partitions with the other
members, starts at the group's committed offsets, and commits the records that it has printed.
--from then applies only to partitions without a committed offset, and is committed for them.

Only committed records are printed. With --end or --until, the command does not wait for an open
transaction, but leaves out its records and prints the committed ones after it. A group's offset
stays before the transaction.

With --end or --until, and without --group, a time selects records by their timestamps. Producers
set these in any order, so the command reads up to the current end even if --until is earlier.

By default each record's value is printed on one line. -o wide adds partition, offset, time,
key and headers; json and yaml include all fields. A layout prints the fields that it names:
{topic}, {partition}, {offset}, {timestamp}, {key}, {value}, {headers}, {headers.trace}, and
fields of JSON keys and values, such as {value.customer.name}.

--key-as and --value-as select the format of keys and values:

` + codingHelp + `

--where prints only the records that match a filter, as in the web console: text to find anywhere,
short conditions such as value.city=Oslo or header.source!=web, and SQL conditions, joined with
AND, OR and NOT. It detects formats as the console does, unless one is selected. Records that
cannot be checked are counted, and the final exit code is then 1. A group also commits the records
that do not match.

Records of __consumer_offsets and __transaction_state are decoded, unless --key-as or
--value-as is set. A record that cannot be decoded is reported and skipped, and the final
exit code is 1.`

type consumeFlags struct {
	registry       registryCoding
	form           command.Output
	keyAs, valueAs string
	from, until    string
	count          int
	end            bool
	partitions     []int32
	committed      bool // --read-committed
	uncommitted    bool // --read-uncommitted, and after settle, the isolation level that applies
	group          string
	beginning      bool
	where          string
	times          timeRange // set by settle
	filterRegistry command.Endpoint
}

// NewConsume returns `ottla consume`.
func NewConsume(h command.Host) *cobra.Command {
	c := new(command.Cluster)
	var f consumeFlags
	var registry func(topic string) registryCoding
	cmd := &cobra.Command{
		Use:   "consume TOPIC…",
		Short: "Print the records of topics",
		Long:  consumeLong,
		Example: `  ottla consume hello --end
  ottla consume orders --from latest -o '{partition}/{offset} {key}: {value}'
  ottla consume orders --from 2026-11-01 --until 2026-11-02T12:00:00Z -o json
  ottla consume orders refunds --group billing -o '{topic}: {value}'
  ottla consume orders --from 10m --value-as avro:order.avsc -o '{value.id}'
  ottla consume orders --end --where 'value.city=Oslo AND value.total>100'
  ottla consume __consumer_offsets --end`,
		Args: command.Arguments(1, -1),

		ValidArgsFunction: c.CompleteTopics(0),

		RunE: func(cmd *cobra.Command, args []string) error {
			f.registry = registry(args[0])
			f.filterRegistry = c.Endpoint(cmd.Flag("registry").Value.String(), serviceaddr.RegistryURLEnv)
			if err := f.settle(c, cmd.Flags().Changed); err != nil {
				return err
			}
			for _, warning := range f.applyFile(c.RecordProperties(clientfile.Consumer), cmd.Flags().Changed) {
				h.Warn("%s", warning)
			}
			return c.Explain(consume(cmd.Context(), h, c, slices.Compact(slices.Sorted(slices.Values(args))), f))
		},
	}
	c.AddFlags(cmd)
	f.form.AddFlag(cmd)
	registry = registryFlag(h, cmd, c, false)
	cmd.Flags().StringVar(&f.keyAs, "key-as", "", "`format` of keys, see above (default text)")
	cmd.Flags().StringVar(&f.valueAs, "value-as", "", "`format` of values, see above (default text)")
	cmd.Flags().StringVar(&f.from, "from", "earliest",
		"start `position`: earliest, latest, an offset, -N for the last N, a date or time (UTC by default), or an age such as 10m or 7d")
	cmd.Flags().BoolVar(&f.beginning, "from-beginning", false, "same as --from earliest, which is the default")
	cmd.Flags().StringVarP(&f.group, "group", "g", "", "`name` of a consumer group to join, see above")
	cmd.Flags().StringVar(&f.until, "until", "",
		"`position` to stop before, in the same format as --from; waits for a future offset")
	cmd.Flags().IntVarP(&f.count, "count", "n", 0, "stop after this `number` of records")
	cmd.Flags().BoolVarP(&f.end, "end", "e", false, "stop at the current end of the topic; same as --until latest")
	cmd.Flags().Int32SliceVarP(&f.partitions, "partition", "p", nil, "consume only these `partitions`, as in 0,2")
	cmd.Flags().BoolVar(&f.committed, "read-committed", false, "print only committed records, which is the default")
	cmd.Flags().BoolVar(&f.uncommitted, "read-uncommitted", false,
		"also print the records of aborted and open transactions")
	cmd.Flags().StringVar(&f.where, "where", "", "print only the records that match this `filter`, see above")
	addShareFlags(cmd, h, c, &f, registry)
	return cmd
}

// settle applies the consumer properties of -X to the flags that are not set, and rejects flags
// that contradict each other.
func (f *consumeFlags) settle(c *command.Cluster, changed func(flag string) bool) error {
	group := c.Take("group.id")
	if !changed("group") {
		f.group = group
	}
	switch level := c.Take("isolation.level"); {
	case level != "" && level != "read_committed" && level != "read_uncommitted":
		return command.UsageErrorf("invalid isolation.level %q: expected read_committed or read_uncommitted", level)
	case changed("read-committed") && changed("read-uncommitted"):
		return command.UsageErrorf("--read-committed and --read-uncommitted cannot be combined")
	case changed("read-committed"):
		f.uncommitted = !f.committed
	case !changed("read-uncommitted"):
		f.uncommitted = level == "read_uncommitted"
	}
	switch reset := c.Take("auto.offset.reset"); reset {
	case "", "earliest", "smallest", "beginning":
	case "latest", "largest", "end":
		if !changed("from") && !f.beginning {
			f.from = "latest"
		}
	default:
		return command.UsageErrorf(
			"unsupported auto.offset.reset %q: expected earliest or latest; --from takes other positions", reset)
	}
	switch {
	case f.beginning && f.from != "earliest" && f.from != "beginning":
		return command.UsageErrorf("--from-beginning and --from cannot be combined")
	case f.group != "" && len(f.partitions) > 0:
		return command.UsageErrorf("--group and --partition cannot be combined: the group assigns the partitions")
	case f.group == "" && changed("group"):
		return command.UsageErrorf("--group needs a name")
	case strings.TrimSpace(f.where) == "" && changed("where"):
		return command.UsageErrorf("--where needs a filter")
	case isAfter(f.from, f.until):
		return command.UsageErrorf("--from %s is after --until %s", f.from, f.until)
	}
	f.times = f.timeRange(time.Now())
	return nil
}

// isAfter reports whether two positions are of the same kind, and the first is the later one.
func isAfter(from, until string) bool {
	a, errA := strconv.ParseInt(from, 10, 64)
	b, errB := strconv.ParseInt(until, 10, 64)
	if errA == nil || errB == nil {
		return errA == nil && errB == nil && (a < 0) == (b < 0) && a > b
	}
	now := time.Now()
	first, errA := command.ParseInstant(from, now)
	last, errB := command.ParseInstant(until, now)
	return errA == nil && errB == nil && first.After(last)
}

// minEpochMillis is a time in 2001. As an offset, no partition would reach it while the command waits.
const minEpochMillis = 1e12

// epochHint returns a hint for an offset that may be meant as Unix seconds or milliseconds.
func epochHint(n int64) string {
	switch {
	case n >= minEpochMillis && n < 1e13:
	case n >= 1e9 && n < 1e10:
		n *= 1000
	default:
		return ""
	}
	return "; a number is an offset, so write a time as " + time.UnixMilli(n).UTC().Format(time.RFC3339Nano)
}

// span is the offset range [begin, end) to consume from a partition whose log starts at start.
type span struct {
	start, begin, end int64
	gaps              gap.List
}

func consume(ctx context.Context, h command.Host, c *command.Cluster, topics []string, f consumeFlags) error {
	p, err := newRecordPrinter(h, topics[0], &f)
	if err != nil {
		return err
	}
	if p.filter, err = newConsumeFilter(ctx, h, p); err != nil {
		return err
	}
	first, err := c.Client(kgo.BrokerMaxReadBytes(2 * command.MaxRequestBytes))
	if err != nil {
		return err
	}
	defer first.Close()
	r := &reader{
		cluster: c,
		probe:   fetch.Via(first),
		printer: p,
		topics:  topics,
		spans:   make(map[model.TopicPartition]span),
		left:    make(map[model.TopicPartition]int64),
	}
	for _, topic := range topics {
		spans, err := f.spans(ctx, c, first, topic)
		if err != nil {
			return err
		}
		for partition, s := range spans {
			r.spans[model.TopicPartition{Topic: topic, Partition: partition}] = s
		}
	}
	err = errors.Join(r.run(ctx), p.finish())
	r.reportOpenTransactions()
	return err
}

// spans returns the offset range to consume from each selected partition.
func (f *consumeFlags) spans(
	ctx context.Context, c *command.Cluster, cl *kgo.Client, topic string,
) (map[int32]span, error) {
	adm := kadm.NewClient(cl)
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	ends, err := admin.ListOffsets(ctx, adm.ListEndOffsets, topic, f.partitions)
	latest := ends
	// As in Java's consumer, the latest position is before the open transactions, so that none is printed in part.
	if err == nil && !f.uncommitted && (f.from == "latest" || f.from == "end") {
		latest, err = admin.ListOffsets(ctx, adm.ListCommittedOffsets, topic, f.partitions)
	}
	if err != nil {
		return nil, err
	}
	starts, err := admin.ListOffsets(ctx, adm.ListStartOffsets, topic, f.partitions)
	if err != nil {
		return nil, err
	}
	gaps, err := fetch.TopicGaps(ctx, cl, topic, ends)
	if err != nil {
		return nil, err
	}
	begin, err := f.place(ctx, adm, gaps, topic, "from", f.from)
	if err != nil {
		return nil, err
	}
	until := func(int32, int64, int64) int64 { return math.MaxInt64 }
	if f.end && f.until == "" {
		f.until = "latest"
	}
	if !f.times.until.IsZero() { // no index finds the last record before a time
		until = func(_ int32, _, end int64) int64 { return end }
	} else if f.until != "" {
		if until, err = f.place(ctx, adm, gaps, topic, "until", f.until); err != nil {
			return nil, err
		}
	}
	var longest int64
	out := make(map[int32]span, len(ends))
	for p, e := range ends {
		longest = max(longest, e)
		out[p] = span{
			start: starts[p],
			begin: min(e, gaps[p].Skip(begin(p, starts[p], latest[p]))),
			end:   until(p, starts[p], e),
			gaps:  gaps[p],
		}
	}
	if n, err := strconv.ParseInt(f.from, 10, 64); err == nil && n > longest {
		return nil, fmt.Errorf("--from %d: topic %s ends before offset %d%s", n, topic, longest, epochHint(n))
	}
	if n, err := strconv.ParseInt(f.until, 10, 64); err == nil && n > longest && n >= minEpochMillis {
		return nil, fmt.Errorf("--until %d: topic %s ends before offset %d%s", n, topic, longest, epochHint(n))
	}
	if len(f.partitions) == 0 {
		return out, nil
	}
	some := make(map[int32]span)
	for _, p := range f.partitions {
		s, ok := out[p]
		if !ok {
			return nil, admin.NoPartitionError(topic, p, len(out))
		}
		some[p] = s
	}
	return some, nil
}

// place parses the value of --from or --until. It returns a function that computes a partition's
// offset from its log start and end offsets.
func (f *consumeFlags) place(
	ctx context.Context, adm *kadm.Client, gaps gap.Topic, topic, flag, word string,
) (func(p int32, start, end int64) int64, error) {
	switch word {
	case "earliest", "beginning":
		return func(_ int32, start, _ int64) int64 { return start }, nil
	case "latest", "end":
		return func(_ int32, _, end int64) int64 { return end }, nil
	}
	if n, err := strconv.ParseInt(word, 10, 64); err == nil {
		return func(p int32, start, end int64) int64 {
			if n < 0 {
				return max(start, gaps[p].Move(end, n))
			}
			return max(start, n)
		}, nil
	}
	t, err := command.ParseInstant(word, time.Now())
	if err != nil {
		return nil, command.UsageErrorf(
			"invalid --%s %q: expected earliest, latest, an offset, -N, a time such as %s, or an age such as 10m or 7d",
			flag, word, command.TimeExamples)
	}
	at, err := admin.ListOffsets(ctx, admin.OffsetsAt(adm, t), topic, f.partitions)
	return func(p int32, _, end int64) int64 {
		if o, ok := at[p]; ok && o >= 0 {
			return o
		}
		return end
	}, err
}
