package explain

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/text/finding"
	"ottla.dev/ottla/internal/text/human"
)

// Transaction explains the open transactions of name, which is a partition such as orders-0,
// a transactional ID, or both.
func Transaction(ctx context.Context, c *admin.Client, name string) ([]finding.Finding, error) {
	ctx, cancel := c.Step(ctx)
	defer cancel()
	adm := c.Kadm()
	now := time.Now()
	var found []finding.Finding
	known := false
	if topic, p, ok := admin.ParsePartition(name); ok {
		details, err := adm.ListTopicsWithInternal(ctx, topic)
		if err != nil {
			return nil, err
		}
		if err := details[topic].Err; err != nil && !errors.Is(err, kerr.UnknownTopicOrPartition) &&
			!errors.Is(err, kerr.InvalidTopicException) {
			return nil, admin.TopicError(topic, err)
		}
		if d, there := details[topic].Partitions[p]; there && details[topic].Err == nil {
			known = true
			if found, err = explainPartition(ctx, c, d, now); err != nil {
				return nil, err
			}
		}
	}
	t, err := admin.DescribeTxn(ctx, adm, name)
	switch {
	case err == nil:
		more, err := explainID(ctx, adm, t, now)
		return append(found, more...), err
	case errors.Is(err, kerr.CoordinatorLoadInProgress):
		return append(found, finding.Finding{
			What: "The coordinator of transactional id " + name +
				" has just started or changed, and is loading its transactions from the log.",
			Fix: "wait; no action is needed",
		}), nil
	case !known && errors.Is(err, kerr.TransactionalIDNotFound):
		return nil, fmt.Errorf("%s is neither an existing partition (such as orders-0) nor a known transactional id: "+
			"it was never used, or it expired (transactional.id.expiration.ms); list transactional ids with %s",
			name, finding.Ottla("txn list"))
	case !known:
		return nil, admin.TxnError(name, err)
	}
	return found, nil
}

// explainPartition explains which transactions block the read_committed consumers of a partition.
func explainPartition(
	ctx context.Context, c *admin.Client, d kadm.PartitionDetail, now time.Time,
) ([]finding.Finding, error) {
	name := fmt.Sprintf("%s-%d", d.Topic, d.Partition)
	if d.Leader < 0 {
		return []finding.Finding{{
			What: name + " has no leader, so it cannot be read or written.",
			Fix: fmt.Sprintf("start one of the brokers that hold its replicas (%s); %s shows which are in sync",
				human.IDs(d.Replicas), finding.Ottla("topic describe %s", d.Topic)),
		}}, nil
	}
	listed, err := admin.ListOffsetRanges(ctx, c.Kadm(), []string{d.Topic})
	if err != nil {
		return nil, err
	}
	stable := admin.LookupOffset(listed.Stable, d.Topic, d.Partition)
	end := admin.LookupOffset(listed.Ends, d.Topic, d.Partition)
	if stable == nil || end == nil {
		return nil, fmt.Errorf("cannot list the offsets of %s", name)
	}
	if t := c.StandbyStatesOrNone(ctx, d.Topic).Topics[d.Topic]; t.State == mirror.Mirroring && *stable < *end {
		return []finding.Finding{explainCopiedTransaction(name, *stable, t.Standby)}, nil
	}
	scope := make(kadm.TopicsSet)
	scope.Add(d.Topic, d.Partition)
	open, err := c.OpenTransactionsIn(ctx, scope)
	switch {
	case err != nil:
		return nil, err
	case len(open) == 0 && *stable >= *end:
		return []finding.Finding{{
			What: fmt.Sprintf(
				"%s has no open transaction: all records before offset %d are visible, including to read_committed consumers.",
				name, *end),
			Fix: "if a record is still missing, its transaction was aborted, or it was deleted by retention or compaction",
		}}, nil
	case len(open) == 0:
		return []finding.Finding{{
			What: fmt.Sprintf(
				"%s: the last stable offset was %d and the end offset %d, but no transaction is open now: one has just completed.",
				name, *stable, *end),
			Fix: "run the command again",
		}}, nil
	}
	found := []finding.Finding{
		{
			What: fmt.Sprintf("%s: read_committed consumers are blocked at offset %d (the last stable offset); "+
				"the end offset is %d, so %s not visible yet.",
				name, *stable, *end, human.Count(*end-*stable, "record is", "records are")),
			Fix: "",
		},
	}
	for i := range open {
		found = append(found, explainOpen(&open[i], now))
	}
	return found, nil
}

// explainOpen describes the producer of an open transaction, and how the transaction will complete.
func explainOpen(o *admin.OpenTransaction, now time.Time) finding.Finding {
	head := fmt.Sprintf("Producer %d epoch %d has an open transaction that starts at offset %d; its last record was written at %s (%s).",
		o.Producer, o.Epoch, o.Start, o.Last, ago(o.Last, now))
	if o.Hidden {
		return finding.Finding{
			What: head,
			Fix:  "to see whether it is running or hanging, run this with " + admin.HangingTxnCheck.Right,
		}
	}
	if o.Hanging != "" {
		return finding.Finding{
			What: head + " The transaction is hanging: " + o.Hanging +
				", so it will never complete.",
			Fix: fmt.Sprintf("abort it with %s, which discards its records; if the producer is still writing, "+
				"stop it first", finding.Ottla("txn abort %s-%d --start-offset %d", o.Topic, o.Partition, o.Start)),
		}
	}
	what, fix := explainState(o.Txn, now)
	return finding.Finding{What: head + " " + what, Fix: fix}
}

// explainState describes the state of the transaction and suggests an action.
func explainState(t *admin.Transaction, now time.Time) (what, fix string) {
	switch t.State {
	case admin.TxnOngoing:
		if t.Started == nil {
			return fmt.Sprintf("It belongs to transactional id %s.", t.ID), ""
		}
		end := time.UnixMilli(int64(*t.Started)).Add(t.TimeoutDuration())
		what = fmt.Sprintf("It belongs to transactional id %s and has been open since %s (%s).",
			t.ID, t.Started, ago(*t.Started, now))
		fix = fmt.Sprintf("its producer must commit or abort it; if the producer has stopped, "+
			"%s aborts it without waiting for the timeout", finding.Ottla("txn abort %s", t.ID))
		if end.Before(now) {
			return what +
				fmt.Sprintf(
					" Its timeout of %v expired at %s; the coordinator, broker %d, aborts timed-out transactions every few seconds.",
					t.TimeoutDuration(),
					human.Time(end.UnixMilli()),
					t.Coordinator,
				), fix
		}
		return what +
			fmt.Sprintf(" Its timeout is %v, so it will be aborted at %s unless it completes first.",
				t.TimeoutDuration(), human.Time(end.UnixMilli())), fix
	case admin.TxnPrepareCommit, admin.TxnPrepareAbort, admin.TxnPrepareFence:
		verb := "aborted"
		if t.State == admin.TxnPrepareCommit {
			verb = "committed"
		}
		return fmt.Sprintf(
				"It belongs to transactional id %s and is being %s: the coordinator, broker %d, is writing markers; "+
					"partitions without a marker: %s.", t.ID, verb, t.Coordinator, human.OrDash(t.Partitions.String())),
			"it completes automatically once these partitions have leaders that the coordinator can reach"
	}
	return fmt.Sprintf("It belongs to transactional id %s, whose state is %s.", t.ID, t.State), ""
}

// explainID explains the state of a transactional ID and which partitions its transaction blocks.
func explainID(ctx context.Context, adm *kadm.Client, t *admin.Transaction, now time.Time) ([]finding.Finding, error) {
	if t.Started == nil {
		return []finding.Finding{{
			What: fmt.Sprintf(
				"Transactional id %s has no open transaction: its state is %s, with producer %d epoch %d.",
				t.ID, t.State, t.Producer, t.Epoch),
			Fix: fmt.Sprintf("its committed records are visible unless another producer's open transaction blocks "+
				"the partition; check with %s", finding.Ottla("txn explain TOPIC-PARTITION")),
		}}, nil
	}
	what, fix := explainState(t, now)
	found := []finding.Finding{
		{What: fmt.Sprintf("Producer %d epoch %d has a transaction. %s", t.Producer, t.Epoch, what), Fix: fix},
	}
	var topics []string
	for topic := range t.Partitions {
		topics = append(topics, topic)
	}
	listed, err := admin.ListOffsetRanges(ctx, adm, topics)
	if err != nil {
		return nil, err
	}
	s := make(kadm.TopicsSet)
	for topic, ps := range t.Partitions {
		s.Add(topic, ps...)
	}
	for _, topic := range s.Sorted() {
		for _, p := range topic.Partitions {
			stable := admin.LookupOffset(listed.Stable, topic.Topic, p)
			end := admin.LookupOffset(listed.Ends, topic.Topic, p)
			switch {
			case topic.Topic == model.OffsetsTopic:
				found = append(found, finding.Finding{
					What: fmt.Sprintf("%s-%d: the transaction's offset commits for a group are pending.",
						topic.Topic, p),
					Fix: "",
				})
			case stable == nil || end == nil:
				found = append(found, finding.Finding{
					What: fmt.Sprintf(
						"%s-%d: the offsets are unknown: the topic was deleted, or the partition has no leader.",
						topic.Topic, p),
					Fix: fmt.Sprintf("check with %s", finding.Ottla("topic describe %s", topic.Topic)),
				})
			default:
				found = append(found, finding.Finding{
					What: fmt.Sprintf(
						"%s-%d: read_committed consumers can read the records before offset %d; the end offset is %d.",
						topic.Topic, p, *stable, *end),
					Fix: "",
				})
			}
		}
	}
	return found, nil
}

// ago formats the time from t to now, as in "5s ago" or "just now".
func ago(t human.Timestamp, now time.Time) string {
	d := now.Sub(time.UnixMilli(int64(t))).Truncate(time.Second)
	if d < time.Second {
		return "just now"
	}
	return d.String() + " ago"
}
