package cli

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/admin"

	"ottla.dev/ottla/internal/human"
)

const consumeLong = `Prints the records of a topic from the beginning, and waits for more.

By default each record's value is printed on one line. -o wide adds partition, offset, time,
key and headers; json and yaml include all fields. A layout prints the fields that it names:
{topic}, {partition}, {offset}, {timestamp}, {key}, {value}, {headers}, {headers.trace}, and
fields of JSON keys and values, such as {value.customer.name}.

--key-as and --value-as select the format of keys and values:

` + codingHelp + `

Records of __consumer_offsets and __transaction_state are decoded, unless --key-as or
--value-as is set. A record that cannot be decoded is reported and skipped, and the final
exit code is 1.`

type consumeFlags struct {
	registry       registryCoding
	form           form
	keyAs, valueAs string
	from, until    string
	count          int
	end            bool
	partitions     []int32
	committed      bool

	held int64 // offsets between the last stable offset and the high watermark; set by spans
}

func newConsume(h Host) *cobra.Command {
	c := new(cluster)
	var f consumeFlags
	var registry func(topic string) registryCoding
	cmd := &cobra.Command{
		Use:   "consume TOPIC",
		Short: "Print the records of a topic",
		Long:  consumeLong,
		Example: `  ottla consume hello --end
  ottla consume orders --from latest -o '{partition}/{offset} {key}: {value}'
  ottla consume orders --from 2026-11-01T00:00:00Z --until 2026-11-02T00:00:00Z -o json
  ottla consume orders --from 10m --value-as avro:order.avsc -o '{value.id}'
  ottla consume __consumer_offsets --end`,
		Args: arguments(1, 1),

		ValidArgsFunction: c.completeTopics(1),

		RunE: func(cmd *cobra.Command, args []string) error {
			f.registry = registry(args[0])
			return c.explain(consume(cmd.Context(), h, c, args[0], f))
		},
	}
	c.flags(cmd)
	f.form.flag(cmd)
	registry = h.registryFlag(cmd, c, false)
	cmd.Flags().StringVar(&f.keyAs, "key-as", "", "`format` of keys, see above (default text)")
	cmd.Flags().StringVar(&f.valueAs, "value-as", "", "`format` of values, see above (default text)")
	cmd.Flags().StringVar(&f.from, "from", "earliest", "start `position`: earliest, latest, an offset, -N for the last N, a time (RFC 3339), or an age such as 10m or 7d")
	cmd.Flags().StringVar(&f.until, "until", "", "`position` to stop before, in the same format as --from; waits for a future offset")
	cmd.Flags().IntVarP(&f.count, "count", "n", 0, "stop after this `number` of records")
	cmd.Flags().BoolVarP(&f.end, "end", "e", false, "stop at the current end of the topic; same as --until latest")
	cmd.Flags().Int32SliceVarP(&f.partitions, "partition", "p", nil, "consume only these `partitions`, as in 0,2")
	cmd.Flags().BoolVar(&f.committed, "read-committed", false, "use the read_committed isolation level")
	addShareFlags(cmd, h, c, &f, registry)
	return cmd
}

// span is the offset range [begin, end) to consume from a partition.
type span struct{ begin, end int64 }

func consume(ctx context.Context, h Host, c *cluster, topic string, f consumeFlags) error {
	p, err := newRecordPrinter(h, topic, &f)
	if err != nil {
		return err
	}
	admin, err := c.client()
	if err != nil {
		return err
	}
	defer admin.Close()
	spans, err := f.spans(ctx, c, kadm.NewClient(admin), topic)
	if err != nil {
		return err
	}
	assigned := make(map[int32]kgo.Offset, len(spans))
	for p, s := range spans {
		if s.begin < s.end {
			assigned[p] = kgo.NewOffset().At(s.begin)
		}
	}
	opts := []kgo.Opt{kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: assigned}), kgo.KeepControlRecords(), kgo.BrokerMaxReadBytes(2 * maxRequestBytes)}
	if f.committed {
		opts = append(opts, kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	}
	client, err := c.client(opts...)
	if err != nil {
		return err
	}
	defer client.Close()
	err = errors.Join(p.all(ctx, client, f.count, spans), p.out.Flush(), p.left())
	if err == nil && f.held > 0 && (f.until == "latest" || f.until == "end") {
		fmt.Fprintf(h.Err, "not read: %s at the end, blocked by an open transaction; `ottla txn list --state ongoing` shows it\n", human.Count(f.held, "record", "records"))
	}
	return err
}

// spans returns the offset range to consume from each selected partition.
func (f *consumeFlags) spans(ctx context.Context, c *cluster, adm *kadm.Client, topic string) (map[int32]span, error) {
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	ends, err := admin.ListOffsets(ctx, adm.ListEndOffsets, topic, f.partitions)
	if err == nil && f.committed {
		all := ends
		ends, err = admin.ListOffsets(ctx, adm.ListCommittedOffsets, topic, f.partitions)
		for p, e := range ends {
			if len(f.partitions) == 0 || slices.Contains(f.partitions, p) {
				f.held += max(0, all[p]-e)
			}
		}
	}
	if err != nil {
		return nil, err
	}
	starts, err := admin.ListOffsets(ctx, adm.ListStartOffsets, topic, f.partitions)
	if err != nil {
		return nil, err
	}
	begin, err := f.place(ctx, adm, topic, "from", f.from)
	if err != nil {
		return nil, err
	}
	until := func(int32, int64, int64) int64 { return math.MaxInt64 }
	if f.end && f.until == "" {
		f.until = "latest"
	}
	if f.until != "" {
		if until, err = f.place(ctx, adm, topic, "until", f.until); err != nil {
			return nil, err
		}
	}
	var longest int64
	out := make(map[int32]span, len(ends))
	for p, e := range ends {
		longest = max(longest, e)
		out[p] = span{min(e, begin(p, starts[p], e)), until(p, starts[p], e)}
	}
	if n, err := strconv.ParseInt(f.from, 10, 64); err == nil && n > longest {
		return nil, fmt.Errorf("--from %d: topic %s ends before offset %d", n, topic, longest)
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
func (f *consumeFlags) place(ctx context.Context, adm *kadm.Client, topic, flag, word string) (func(p int32, start, end int64) int64, error) {
	switch word {
	case "earliest", "beginning":
		return func(_ int32, start, _ int64) int64 { return start }, nil
	case "latest", "end":
		return func(_ int32, _, end int64) int64 { return end }, nil
	}
	if n, err := strconv.ParseInt(word, 10, 64); err == nil {
		return func(_ int32, start, end int64) int64 {
			if n < 0 {
				return max(start, end+n)
			}
			return max(start, n)
		}, nil
	}
	t, err := time.Parse(time.RFC3339, word)
	if ago, aerr := parseDayDuration(word); aerr == nil {
		t, err = time.Now().Add(-ago), nil
	}
	if err != nil {
		return nil, usageError{fmt.Errorf("invalid --%s %q: expected earliest, latest, an offset, -N, a time such as 2026-11-01T00:00:00Z, or an age such as 10m or 7d", flag, word)}
	}
	at, err := admin.ListOffsets(ctx, admin.OffsetsAt(adm, t), topic, f.partitions)
	return func(p int32, _, end int64) int64 {
		if o, ok := at[p]; ok && o >= 0 {
			return o
		}
		return end
	}, err
}
