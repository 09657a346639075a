package recordcmd

import (
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/text/human"
)

// A read_committed consumer stops at the first record of an open transaction, which can stay open for minutes. With
// --end, the command would then either hang, or miss the committed records after it. So once a partition has stalled
// there, the command reads the rest of its span without the consumer. Most transactions end before that.

const listOpenHint = "`ottla txn list --state ongoing` shows the transactions"

// openTransactions is what a reader has to report about open transactions.
type openTransactions struct {
	skipped  int64 // records of open transactions
	passed   int64 // committed records after them
	reported bool  // the reader has said that it waits for one
}

// passOpenTransaction prints the rest of a stalled partition's span, if an open transaction holds it back. next is the
// partition's position.
func (r *reader) passOpenTransaction(ctx context.Context, tp model.TopicPartition, next int64) error {
	topic := fetch.NewTopic(r.probe, tp.Topic)
	limited, cancel := context.WithTimeout(ctx, stallAfter)
	defer cancel()
	probe := topic.Fetch(limited, tp.Partition, fetch.At(next), fetch.Options{})
	end := r.end(tp)
	isBlocked := probe.Err == nil && len(probe.Batches) == 0 && probe.LastStable < min(end, probe.HighWatermark)
	switch {
	case !isBlocked: // the consumer reports errors, and delivers the records that are stable
		return nil
	case end > probe.HighWatermark: // the command waits for new records, and keeps their order
		if !r.open.reported {
			r.open.reported = true
			fmt.Fprintf(r.printer.errs, "ottla: %s: waiting for the open transaction at offset %d; %s\n",
				tp, probe.LastStable, listOpenHint)
		}
		return nil
	}
	// No record is marked for a commit, because the group must still get the transaction if that commits.
	bounds := fetch.Range{From: fetch.At(next), To: end}
	cfg := fetch.Config{Timeout: r.cluster.Timeout}
	skipped, err := fetch.ReadPastOpen(ctx, topic, tp.Partition, bounds, cfg, func(record *kgo.Record) error {
		r.open.passed++
		_, err := r.printPartition([]*kgo.Record{record}, end)
		return err
	})
	r.open.skipped += skipped
	r.advance(tp, end)
	switch {
	case ctx.Err() != nil:
		return nil //nolint:nilerr // an interrupt is the normal way to end the command
	case err != nil && !errors.Is(err, errEnough):
		return fmt.Errorf("%s: %w", tp, err)
	}
	return errors.Join(err, r.printer.out.Flush())
}

// reportOpenTransactions says what the output lacks, and what a group will get again.
func (r *reader) reportOpenTransactions() {
	p := r.printer
	if r.open.skipped > 0 {
		fmt.Fprintf(p.errs, "not read: %s of open transactions; %s\n",
			human.Count(r.open.skipped, "record", "records"), listOpenHint)
	}
	if r.open.passed > 0 && p.group != "" {
		fmt.Fprintf(p.errs, "group %s stays before the open transactions, and will get %s again\n",
			p.group, human.Count(r.open.passed, "record", "records"))
	}
}
