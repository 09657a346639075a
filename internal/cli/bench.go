package cli

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"reflect"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/client/load"
	"ottla.dev/ottla/internal/text/plot"
)

const benchLong = `Generates load on an Ottla or Apache Kafka cluster and reports throughput and latency.

TOPIC is created if it does not exist. Without TOPIC, a temporary topic is used.

By default, requests are sent as fast as responses arrive. With --rate, every request has a
scheduled send time and its latency is measured from that time. If the cluster pauses, all
requests scheduled during the pause count as late, which avoids coordinated omission.
Without --rate, latency mostly reflects the queue that --depth and --connections create.

The default client, raw, sends pre-encoded batches without idempotence, so it uses little
CPU on a machine that it shares with the brokers. --client franz-go measures what an
application would see. Both clients use the TLS and SASL settings of --command-config.
--pid adds the CPU and memory usage of brokers on this machine.`

// bench holds the state shared by the bench subcommands.
type bench struct {
	*command.Cluster
	host command.Host
	load load.Load
	command.Output

	partitions int32
	factor     int16
	pids       []int
	acks, svg  string
}

func newBench(h command.Host) *cobra.Command {
	c := new(command.Cluster)
	cmd := command.Group(&cobra.Command{
		Use:   "bench",
		Short: "Measure the throughput and latency of a cluster",
		Long:  benchLong,
	})
	c.AddFlags(cmd)
	produce := newBenchLoad(h, c, load.Produce, &cobra.Command{
		Use: "produce [TOPIC]", Short: "Measure produce performance",
		Example: "  ottla bench produce --batch 65536 --connections 4 --pid $(pidof ottla)\n" +
			"  ottla bench produce orders --client franz-go -z zstd --svg orders.svg",
	})
	consume := newBenchLoad(h, c, load.Consume, &cobra.Command{
		Use: "consume TOPIC", Short: "Measure consume performance by reading a topic repeatedly",
		Example: "  ottla bench consume orders --connections 6 --time 30s",
	})
	consume.Args = command.Arguments(1, 1)
	latency := newBenchLoad(h, c, load.Latency, &cobra.Command{
		Use: "latency [TOPIC]", Short: "Measure end-to-end latency from producer to consumer",
		Example: "  ottla bench latency --rate 1000 --record 100\n  ottla bench latency --rate 50000 --batch 65536 --consumers 3 -o json",
	})
	cmd.AddCommand(produce, consume, latency)
	return cmd
}

// newBenchLoad adds the flags and the run function for a kind of load to cmd.
func newBenchLoad(h command.Host, c *command.Cluster, kind load.Kind, cmd *cobra.Command) *cobra.Command {
	b := &bench{Cluster: c, host: h, load: load.Defaults(kind)}
	l := &b.load
	f := cmd.Flags()
	cmd.Args = command.Arguments(0, 1)
	cmd.ValidArgsFunction = c.CompleteTopics(1)
	cmd.RunE = func(cmd *cobra.Command, args []string) error { return c.Explain(b.run(cmd.Context(), args)) }
	f.StringVar(&l.Client, "client", l.Client, "`client`: raw or franz-go")
	f.IntVarP(&l.Connections, "connections", "c", l.Connections, "`number` of connections or clients")
	f.DurationVar(&l.Warm, "warmup", l.Warm, "warm-up `duration`, excluded from the results")
	f.DurationVarP(&l.Time, "time", "t", l.Time, "`duration` of the measurement")
	f.IntSliceVar(&b.pids, "pid", nil, "process `ids` of brokers on this machine")
	f.StringVar(&b.svg, "svg", "", "write latency and throughput plots to this SVG `file`")
	b.AddFlag(cmd)
	if kind != load.Produce {
		f.Int32Var(&l.Fetch, "fetch", l.Fetch, "maximum `bytes` per partition in a fetch response")
	}
	if kind == load.Consume {
		return cmd
	}
	if kind == load.Latency {
		l.Batch = 1
		l.Rate = 1000
		l.Record = 100
		f.IntVar(&l.Consumers, "consumers", l.Consumers, "`number` of consumers, each of which reads every record")
	} else {
		f.IntVar(&l.Transaction, "transaction", 0,
			"`records` per transaction, with --client franz-go; 0 disables transactions")
	}
	f.Float64VarP(&l.Rate, "rate", "r", l.Rate, "total `records` per second across all connections; 0 is unlimited")
	f.IntVarP(&l.Record, "record", "s", l.Record, "record value size in `bytes`")
	f.IntVar(&l.Batch, "batch", l.Batch,
		"maximum batch size in `bytes` before compression; a batch holds at least one record")
	f.IntVar(&l.Depth, "depth", l.Depth, "maximum in-flight `requests` per connection")
	f.StringVarP(&l.Compression, "compression", "z", l.Compression,
		"`codec`: "+strings.Join(command.CompressionCodecs, ", "))
	f.StringVar(&b.acks, "acks", "all", "`replicas` to wait for: all, 1 (the leader) or 0 (none)")
	f.Int32VarP(&b.partitions, "partitions", "p", -1,
		"`number` of partitions if the topic is created; -1 uses the cluster default")
	f.Int16Var(&b.factor, "replication-factor", -1,
		"replication `factor` if the topic is created; -1 uses the cluster default")
	return cmd
}

func (b *bench) run(ctx context.Context, args []string) error {
	if err := b.Check(reflect.TypeFor[load.Result]()); err != nil { // fail before the run, not after it
		return err
	}
	acks, ok := map[string]int16{"all": -1, "-1": -1, "1": 1, "0": 0, "": -1}[b.acks]
	if !ok {
		return command.UsageErrorf("invalid --acks %q: expected all, 1 or 0", b.acks)
	}
	b.load.Acks = acks
	client, err := b.Client()
	if err != nil {
		return err
	}
	defer client.Close()
	target := &load.Cluster{Options: client.Opts()}
	remove, err := b.topic(ctx, target, args)
	if err != nil {
		return err
	}
	line := output.NewProgress(b.host.Err)
	watch := load.Watch{Processes: b.pids}
	if line.OnTerminal() {
		watch.Progress = func(p load.Progress) { line.Print(describeBenchProgress(p)) }
	}
	r, err := b.load.Run(ctx, target, watch)
	line.Clear()
	if err = errors.Join(err, remove()); err != nil {
		return err
	}
	if b.svg != "" {
		charts := load.Charts(b.title(), load.Named{Name: b.load.Client, Result: r})
		if err := os.WriteFile(b.svg, plot.SVG(charts...), 0o644); err != nil {
			return err
		}
	}
	if b.IsText() {
		output.Table(b.host.Out, []string{"metric", "value"}, benchLines(r))
		return nil
	}
	return b.Print(b.host.Out, []load.Result{*r})
}

// topic selects the topic and, except for a consume benchmark, creates it if necessary. The
// returned function deletes the topic if it is temporary.
func (b *bench) topic(ctx context.Context, target *load.Cluster, args []string) (remove func() error, err error) {
	remove = func() error { return nil }
	if len(args) == 1 {
		b.load.Topic = args[0]
	} else {
		b.load.Topic = fmt.Sprintf("ottla-bench-%08x", rand.Uint32())
		remove = func() error { // also runs after an interrupt
			return b.WithKadm(context.WithoutCancel(ctx), func(ctx context.Context, adm *kadm.Client) error {
				_, err := adm.DeleteTopic(ctx, b.load.Topic)
				return err
			})
		}
	}
	if b.load.Kind == load.Consume {
		return remove, nil
	}
	ctx, cancel := context.WithTimeout(ctx, b.Timeout)
	defer cancel()
	return remove, target.Make(ctx, b.load.Topic, b.partitions, b.factor, nil)
}

func describeBenchProgress(p load.Progress) string {
	what := ""
	if p.Warming {
		what = "warming up, "
	}
	return fmt.Sprintf("%s%.0f of %.0f s: %.1f MB/s, %d records/s",
		what, p.At.Seconds(), p.Total.Seconds(), float64(p.Bytes)/1e6, p.Records)
}

// title describes the benchmark for the heading of its plots.
func (b *bench) title() string {
	l := &b.load
	text := fmt.Sprintf("%s of %s, %s", l.Kind, l.Topic, l.Client)
	if l.Kind != load.Consume {
		text += fmt.Sprintf(", records of %d bytes, acks=%s", l.Record, b.acks)
	}
	if l.Rate > 0 {
		text += fmt.Sprintf(", %g records/s", l.Rate)
	}
	return text
}

// benchLines formats a result as rows of a human-readable table.
func benchLines(r *load.Result) [][]string {
	ms := func(v float64) string { return strconv.FormatFloat(v, 'f', 3, 64) + " ms" }
	lines := [][]string{
		{"throughput", fmt.Sprintf("%.1f MB/s", r.Throughput())},
		{"records", fmt.Sprintf("%.0f /s", float64(r.Records)/r.Seconds)},
		{"requests", fmt.Sprintf("%.0f /s", float64(r.Requests)/r.Seconds)},
	}
	if p := r.Latency; p.Count > 0 {
		lines = append(
			lines,
			[]string{"latency p50", ms(p.P50)},
			[]string{"latency p90", ms(p.P90)},
			[]string{"latency p99", ms(p.P99)},
			[]string{"latency p99.9", ms(p.P999)},
			[]string{"latency max", ms(p.Max)},
		)
	}
	if r.Unanswered > 0 {
		lines = append(lines, []string{
			"no response",
			fmt.Sprintf("%d requests: the target rate was not sustained", r.Unanswered),
		})
	}
	cost := func(who string, c load.Cost) {
		cpu := fmt.Sprintf("%.1f µs per request", c.PerRequest)
		if r.Bytes > 4000*r.Requests { // report the cost per GB only for large requests, where size affects it
			cpu += fmt.Sprintf(", %.3f s per GB", c.PerGB)
		}
		lines = append(lines, []string{who + " CPU", cpu}, []string{
			who + " memory", fmt.Sprintf("%.0f MB", float64(c.Memory)/1e6),
		})
	}
	cost("client", r.Client)
	if r.Brokers != nil {
		cost("brokers", *r.Brokers)
	}
	return lines
}
