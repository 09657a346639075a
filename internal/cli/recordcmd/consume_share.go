package recordcmd

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/text/human"
)

const shareLong = `

With --share, the command is a worker of a share group: each record goes to one worker, and
is accepted once it is printed. With --exec, a shell command runs for each record instead, with
the printed form on its standard input. Exit code 0 accepts the record, 65 rejects it, and any
other releases it for another attempt. The command's environment has OTTLA_TOPIC,
OTTLA_PARTITION, OTTLA_OFFSET and OTTLA_DELIVERY_COUNT.`

// rejectExitCode is the exit code with which a command rejects its record: EX_DATAERR of sysexits.h.
const rejectExitCode = 65

// shareWorker consumes a topic as a member of a share group.
type shareWorker struct {
	h              command.Host
	group, command string
	topic          string
	printer        *recordPrinter
	client         *kgo.Client
	limit          int          // the group's delivery count limit; 0 if unknown
	unconfirmed    atomic.Int64 // acknowledgement requests that failed
}

// addShareFlags adds --share and --exec to the command consume.
func addShareFlags(
	cmd *cobra.Command, h command.Host, c *command.Cluster, f *consumeFlags, registry func(topic string) registryCoding,
) {
	w := &shareWorker{h: h}
	plain := cmd.RunE
	cmd.Long += shareLong
	cmd.Example += "\n  ottla consume jobs --share workers --exec ./resize.sh"
	cmd.Flags().StringVar(&w.group, "share", "",
		"consume as a worker of this share `group`; --end then stops when the group has no lag")
	cmd.Flags().StringVar(&w.command, "exec", "", "with --share, run this shell `command` for each record")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		isSet := cmd.Flags().Changed
		switch {
		case !isSet("share") && isSet("exec"):
			return command.UsageErrorf("--exec requires --share")
		case !isSet("share"):
			return plain(cmd, args)
		case w.group == "":
			return command.UsageErrorf("--share requires the name of a group")
		case isSet("group") || len(args) > 1:
			return command.UsageErrorf("--share takes one topic, and cannot be used with --group")
		case isSet("from") || isSet("from-beginning"):
			flag := "from"
			if !isSet(flag) {
				flag = "from-beginning"
			}
			return command.UsageErrorf(
				"--%s cannot be used with --share; set the group's position with `ottla group reset-offsets %s --share`",
				flag, w.group)
		case isSet("where"):
			return command.UsageErrorf("--where cannot be used with --share, which would accept the other records")
		case isSet("read-committed") || isSet("read-uncommitted"):
			return command.UsageErrorf("--read-uncommitted and --read-committed cannot be used with --share; " +
				"set the group config share.isolation.level")
		case isSet("until") || isSet("partition"):
			return command.UsageErrorf(
				"--until and --partition cannot be used with --share, because the group chooses the records")
		}
		w.topic = args[0]
		f.registry = registry(args[0])
		return c.Explain(w.run(cmd.Context(), c, f))
	}
}

func (w *shareWorker) run(ctx context.Context, c *command.Cluster, f *consumeFlags) (err error) {
	if w.printer, err = newRecordPrinter(w.h, w.topic, f); err != nil {
		return err
	}
	if err := findProgram(ctx, w.command); err != nil {
		return fmt.Errorf("cannot run --exec %q: %w", w.command, err)
	}
	return c.WithAdmin(ctx, func(_ context.Context, a *admin.Client) error {
		skips, err := a.CheckShareWorker(ctx, w.group, w.topic)
		if err != nil {
			return err
		}
		if skips {
			w.h.Warn(
				"share group %s is new to topic %s and starts at its end; to include existing records, stop the group and run "+
					"`ottla group reset-offsets %s --share --topic %s --to-earliest --execute`",
				w.group, w.topic, w.group, w.topic)
		}
		var deadLetters string
		deadLetters, w.limit = a.ShareSettings(ctx, w.group)
		command.WarnDeadLetters(ctx, w.h, a, w.group, deadLetters)
		if f.end {
			if longest := a.ReadShareWaits(ctx, w.group).Longest; longest > 0 {
				w.h.Warn("share group %s makes a record wait for up to %v, and --end waits for it too",
					w.group, longest)
			}
		}
		opts := []kgo.Opt{
			kgo.ShareGroup(w.group),
			kgo.ConsumeTopics(w.topic),
			kgo.ShareAckCallback(w.acknowledged),
			kgo.FetchMaxWait(sharePoll),
			kgo.BrokerMaxReadBytes(2 * command.MaxRequestBytes),
		}
		switch { // a record that is acquired but not processed uses up a delivery attempt; a strict client fetches only when polled
		case w.command != "":
			opts = append(opts, kgo.ShareMaxRecords(1), kgo.ShareMaxRecordsStrict())
		case f.count > 0:
			opts = append(opts, kgo.ShareMaxRecords(int32(min(f.count, 500))), kgo.ShareMaxRecordsStrict())
		}
		if w.client, err = c.Client(opts...); err != nil {
			return err
		}
		err = w.work(ctx, a, f)
		last, cancel := context.WithTimeout(context.WithoutCancel(ctx), c.Timeout)
		defer cancel()
		if w.client.FlushAcks(last) != nil {
			w.unconfirmed.Add(1)
		}
		w.client.Close()
		if n := w.unconfirmed.Load(); n > 0 && err == nil {
			err = fmt.Errorf("%s failed, so some records may be delivered again",
				human.Count(n, "acknowledgement", "acknowledgements"))
		}
		return errors.Join(err, w.printer.finish())
	})
}

// findProgram checks that the program of a simple command exists, before a record loses a delivery
// attempt to it. It accepts any command that only the shell can interpret.
func findProgram(ctx context.Context, command string) error {
	words := strings.Fields(command)
	if len(words) == 0 || strings.ContainsAny(command, ";|&(\n") || strings.ContainsAny(words[0], "$`\"'\\=<>~*?[{#!") {
		return nil
	}
	if strings.Contains(words[0], "/") {
		_, err := exec.LookPath(words[0])
		return err
	}
	err := exec.CommandContext(ctx, "sh", "-c", `command -v "$1"`, "sh", words[0]).Run() //nolint:gosec // the user's own command
	if errors.As(err, new(*exec.ExitError)) {
		return fmt.Errorf("command %s not found", words[0])
	}
	return err
}

// sharePoll is how long a worker waits for records before it checks whether the group has finished.
const sharePoll = 500 * time.Millisecond

func (w *shareWorker) acknowledged(_ *kgo.Client, results kgo.ShareAckResults) {
	if err := results.Error(); err != nil {
		w.unconfirmed.Add(1)
	}
}

// work processes records until the context ends or the flags' limit is reached.
func (w *shareWorker) work(ctx context.Context, a *admin.Client, f *consumeFlags) error {
	for n := 0; f.count <= 0 || n < f.count; {
		wait, cancel := context.WithTimeout(ctx, sharePoll)
		fetches := w.client.PollFetches(wait)
		cancel()
		records := fetches.Records()
		todo := records
		if f.count > 0 {
			todo = records[:min(len(records), f.count-n)]
		}
		n += len(todo)
		err := w.process(ctx, todo)
		if err != nil || ctx.Err() != nil || len(todo) < len(records) {
			w.client.MarkAcks(kgo.AckRelease, records...) // no effect on a record that has its outcome
		}
		if err != nil || ctx.Err() != nil {
			return err
		}
		for _, e := range fetches.Errors() {
			if !errclass.Rejoinable(e.Err) && !errors.Is(e.Err, kerr.FencedMemberEpoch) {
				return admin.GroupError(w.group, e.Err)
			}
		}
		if len(records) == 0 && f.end {
			if done, err := a.ShareGroupFinished(ctx, w.group, w.topic); done || err != nil && ctx.Err() == nil {
				return err
			}
		}
	}
	return nil
}

// process prints records or runs the command on them, and acknowledges them.
func (w *shareWorker) process(ctx context.Context, records []*kgo.Record) error {
	var input bytes.Buffer
	if w.command != "" {
		w.printer.out.Reset(&input)
	}
	for i, r := range records {
		bad := w.printer.bad
		if err := w.printer.print(r); err != nil {
			return err
		}
		if w.printer.bad > bad {
			var outage interface{ Temporary() bool }
			if errors.As(w.printer.whyBad, &outage) && outage.Temporary() { // continuing would reject every record
				return errors.New(
					"the schema registry is not available, so the worker released its records and stopped")
			}
			r.Ack(kgo.AckReject)
		} else if w.command != "" {
			_ = w.printer.out.Flush() // writes to a buffer cannot fail
			if err := w.execute(ctx, &input, records[i:]); err != nil || ctx.Err() != nil {
				return err
			}
			input.Reset()
		}
	}
	if err := w.printer.out.Flush(); err != nil {
		return err
	}
	for _, r := range records {
		r.Ack(kgo.AckAccept) // no effect on a record that has its outcome
	}
	return nil
}

// execute runs the command for the first of the records, and renews the locks of all meanwhile.
func (w *shareWorker) execute(ctx context.Context, input io.Reader, records []*kgo.Record) error {
	r := records[0]
	cmd := exec.CommandContext(ctx, "sh", "-c", w.command) //nolint:gosec // the user's own command; records reach it only through its input
	cmd.Stdin = input
	cmd.Stdout = w.h.Out
	cmd.Stderr = w.h.Err
	cmd.WaitDelay = 5 * time.Second
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) }
	cmd.Env = append(os.Environ(), "OTTLA_TOPIC="+r.Topic, "OTTLA_PARTITION="+strconv.Itoa(int(r.Partition)),
		"OTTLA_OFFSET="+strconv.FormatInt(r.Offset, 10), "OTTLA_DELIVERY_COUNT="+strconv.Itoa(int(r.DeliveryCount())))
	ended := make(chan error, 1)
	go func() { ended <- cmd.Run() }()
	renew := time.NewTicker(min(max(time.Until(r.AcquisitionDeadline())/3, 100*time.Millisecond), 5*time.Second))
	defer renew.Stop()
	for {
		select {
		case <-renew.C:
			w.client.MarkAcks(kgo.AckRenew, records...)
		case err := <-ended:
			return w.conclude(ctx, r, cmd.ProcessState, err)
		}
	}
}

// conclude acknowledges a record according to how its command ended.
func (w *shareWorker) conclude(ctx context.Context, r *kgo.Record, state *os.ProcessState, err error) error {
	// the shell's exit codes
	const (
		notExecutable = 126
		notFound      = 127
	)
	where := fmt.Sprintf("partition %d, offset %d", r.Partition, r.Offset)
	switch code := state.ExitCode(); {
	case code == 0:
		r.Ack(kgo.AckAccept)
	case ctx.Err() != nil:
	case state == nil || code == notExecutable || code == notFound: // continuing would use up the attempts of every record
		return fmt.Errorf("cannot run --exec %q: %w", w.command, err)
	case code == rejectExitCode:
		fmt.Fprintf(w.h.Err, "ottla: %s: rejected (%v)\n", where, err)
		r.Ack(kgo.AckReject)
	case w.limit > 0 && int(r.DeliveryCount()) >= w.limit:
		fmt.Fprintf(w.h.Err, "ottla: %s: archived after attempt %d, the group's share.delivery.count.limit (%v)\n",
			where, r.DeliveryCount(), err)
		r.Ack(kgo.AckRelease)
	default:
		fmt.Fprintf(w.h.Err, "ottla: %s: released after attempt %d (%v)\n", where, r.DeliveryCount(), err)
		r.Ack(kgo.AckRelease)
	}
	return nil
}
