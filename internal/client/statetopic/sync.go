package statetopic

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/client"
	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/sys/retry"
)

// Ends returns the offset up to which each partition can be read at an isolation level. It retries
// while a partition has no leader.
func (f *Follower) Ends(ctx context.Context, isolation fetch.Isolation) (map[int32]kadm.ListedOffset, error) {
	admin := kadm.NewClient(f.syncing)
	list := admin.ListCommittedOffsets
	if isolation == fetch.ReadUncommitted {
		list = admin.ListEndOffsets
	}
	ends, err := f.list(ctx, list)
	return ends, f.explain(err)
}

func (f *Follower) list(
	ctx context.Context, list func(context.Context, ...string) (kadm.ListedOffsets, error),
) (map[int32]kadm.ListedOffset, error) {
	var offsets kadm.ListedOffsets
	again := func(err error) bool { return errclass.Retriable(err) && f.Err() == nil }
	err := retry.Doubling(firstPause, maxPause).Do(ctx, again, func() (err error) {
		offsets, err = list(ctx, f.cfg.Topic)
		err = cmp.Or(err, offsets.Error())
		if err == nil && len(offsets[f.cfg.Topic]) == 0 {
			return kerr.UnknownTopicOrPartition
		}
		return err
	})
	if err != nil {
		return nil, cmp.Or(f.Err(), err)
	}
	return offsets[f.cfg.Topic], nil
}

// Sync is a read barrier: when it returns nil, the state has everything that was written before the call, and nothing
// that a truncation has removed. With fetch.ReadUncommitted it also waits for the outcome of the transactions that
// were open then.
func (f *Follower) Sync(ctx context.Context, isolation fetch.Isolation) error {
	var unconfirmed error
	for range retry.Doubling(firstPause, maxPause).Loop(ctx) {
		ends, err := f.Ends(ctx, isolation)
		if err != nil {
			return err
		}
		for partition, end := range ends {
			if err := f.await(ctx, partition, end.Offset); err != nil {
				return f.explain(err)
			}
		}
		unconfirmed = f.confirm(ctx, ends)
		if unconfirmed == nil {
			f.reading.Note(nil)
			return f.Err()
		}
		// If records are lost, the follower is about to find that out too, and to stop.
		again := fetch.Retriable(unconfirmed) || fetch.IsLoss(unconfirmed)
		if !again || f.Err() != nil {
			break
		}
	}
	return cmp.Or(f.Err(), f.explain(errors.Join(ctx.Err(), unconfirmed)))
}

// explain adds the topic and the remedy to an error of reading.
func (f *Follower) explain(err error) error {
	if err == nil || IsLost(err) {
		return err
	}
	use := client.Use{Operation: "Read", Topic: f.cfg.Topic}
	return fmt.Errorf("cannot read topic %s: %w", f.cfg.Topic, use.Explain(err))
}

// await waits until the records before an offset have been applied. It fails early if the partition
// has an error that retries do not resolve, such as a missing ACL or corrupt records.
func (f *Follower) await(ctx context.Context, partition int32, offset int64) error {
	for {
		p, changed := f.progressOf(partition)
		next := max(p.position.Offset, 0)
		if next >= offset {
			return f.Err()
		}
		if p.err != nil && !fetch.Retriable(p.err) {
			return fmt.Errorf("partition %d, offset %d: %w", partition, next, p.err)
		}
		select {
		case <-changed:
		case <-f.done:
			return f.err
		case <-ctx.Done():
			return fmt.Errorf("read partition %d up to offset %d of %d: %w",
				partition, next, offset, errors.Join(ctx.Err(), p.err))
		}
	}
}

// confirm checks that the leaders still have what has been applied. Offsets alone do not show that:
// just after a truncation, the follower is past the end without having read the new records.
func (f *Follower) confirm(ctx context.Context, ends map[int32]kadm.ListedOffset) error {
	if err := f.topic.Refresh(ctx); err != nil { // it also compares the topic's ID
		return err
	}
	metadata := f.topic.Metadata()
	byLeader := map[int32][]fetch.Request{}
	for partition, end := range ends {
		p, _ := f.progressOf(partition)
		leader := metadata.Leader(partition)
		current := p.position.Epoch == leader.Epoch && end.LeaderEpoch <= leader.Epoch
		if p.position.Offset <= 0 || current && p.position.Offset == end.Offset {
			continue
		}
		byLeader[leader.ID] = append(byLeader[leader.ID], fetch.Request{
			Cursor:      fetch.NewCursor(f.cfg.Topic, metadata.ID, partition, p.position),
			LeaderEpoch: leader.Epoch,
		})
	}
	for leader, requests := range byLeader {
		// The fetch validates the positions. Its records, at most one batch, are not needed.
		for _, result := range fetch.Via(f.syncing).Fetch(ctx, leader, requests, fetch.Options{MaxBytes: 1}) {
			if result.Err != nil {
				return result.Err
			}
		}
	}
	return nil
}
