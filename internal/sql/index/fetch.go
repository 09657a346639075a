package index

import (
	"cmp"
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/sys/panics"
)

const (
	fetchBytes = 1 << 20 // from each leader
	// decodedBytes limits the records of one step once they are decompressed.
	decodedBytes = 16 << 20
)

// A call is a Fetch request to one leader.
type call struct {
	leader   int32
	requests []fetch.Request
	results  []fetch.Result
}

type calls []*call

func (all *calls) add(leader fetch.Leader, cursor fetch.Cursor) {
	request := fetch.Request{Cursor: cursor, LeaderEpoch: leader.Epoch}
	for _, c := range *all {
		if c.leader == leader.ID {
			c.requests = append(c.requests, request)
			return
		}
	}
	*all = append(*all, &call{leader: leader.ID, requests: []fetch.Request{request}})
}

// send makes the calls concurrently. The leaders respond at once, also without records.
func (all calls) send(ctx context.Context, cluster fetch.Cluster) {
	options := fetch.Options{MaxBytes: fetchBytes}
	var others panics.Group
	defer others.Wait()
	for i, c := range all {
		send := func() { c.results = cluster.Fetch(ctx, c.leader, c.requests, options) }
		if i == len(all)-1 {
			send()
		} else {
			others.Go(send)
		}
	}
}

// plan returns the requests of a step.
func (r *round) plan(topic fetch.TopicMetadata, partitions []partition) (all calls) {
	r.fetches++
	for i := range partitions {
		p := partitions[(i+r.fetches)%len(partitions)] // a response may have space for only the first few
		if r.isBehind(p) {
			all.add(topic.Leader(p.cursor.Partition), p.cursor)
		}
	}
	if !r.counted {
		// Asking for the partition after the last one saves a Metadata request. Any broker knows whether it exists.
		next := partitions[len(partitions)-1].cursor.Partition + 1
		broker := fetch.Leader{ID: topic.Leader(0).ID, Epoch: fetch.NoEpoch}
		all.add(broker, fetch.NewCursor(r.topic, topic.ID, next, fetch.At(0)))
	}
	if w := r.watch; w.Topic != "" && !r.watched {
		all.add(r.metadata.Topic(w.Topic).Leader(0), fetch.NewCursor(w.Topic, w.ID, 0, fetch.At(w.End)))
	}
	return all
}

// fetch makes the requests of a step, and applies the responses. Of several errors, it returns one that ends the
// round.
func (r *round) fetch(ctx context.Context, topic fetch.TopicMetadata, partitions []partition) error {
	all := r.plan(topic, partitions)
	all.send(ctx, r.cluster)

	decoder := r.cluster.NewDecoder(decodedBytes)
	var transient error
	var advanced, lagging bool
	for _, c := range all {
		for i := range c.results {
			result := &c.results[i]
			var err error
			switch {
			case result.Cursor.Topic != r.topic:
				err = r.checkWatch(result)
			case int(result.Cursor.Partition) == len(partitions):
				err = r.checkCount(result)
			default:
				err = r.receive(result, c.requests[i].Cursor.Position().Offset, decoder)
				advanced = advanced || result.Advanced()
				lagging = lagging || r.isBehind(partition{
					cursor: result.Cursor,
					needed: partitions[result.Cursor.Partition].needed,
				})
			}
			if err != nil && !isRetriable(err) {
				return err
			}
			transient = cmp.Or(transient, err)
		}
	}
	if transient == nil && lagging && !advanced {
		return errNoProgress
	}
	return transient
}

func (r *round) checkWatch(result *fetch.Result) error {
	if fetch.Retriable(result.Err) {
		return result.Err
	}
	if result.Err != nil || result.LastStable != r.watch.End {
		return ErrChanged
	}
	r.watched = true
	return nil
}

// checkCount takes the result for the partition after the last one.
func (r *round) checkCount(result *fetch.Result) error {
	switch {
	case errors.Is(result.Err, kerr.UnknownTopicOrPartition):
		r.counted = true
		return nil
	case fetch.Retriable(result.Err), errors.Is(result.Err, kerr.TopicAuthorizationFailed):
		return result.Err
	}
	return errNewPartition
}

// receive applies the result for a partition to the index.
func (r *round) receive(result *fetch.Result, requested int64, decoder *fetch.Decoder) error {
	f := fetched{Result: result, requested: requested}
	decoder.Decode(result, func(_ fetch.Kind, records []*kgo.Record) { f.records = append(f.records, records...) })
	deleted, isDeleted := errors.AsType[*fetch.DeletedError](result.Err)
	switch {
	case isDeleted: // a scan would not find those records either, nor any that they replace
		result.LogStart = deleted.LogStart
	case result.Err != nil:
		return result.Err
	case r.ends[result.Cursor.Partition] == unknownEnd:
		r.ends[result.Cursor.Partition] = result.LastStable
		r.noteOpen(result)
	}
	written, err := r.index.apply(f, r.newFiler)
	if written > 0 {
		r.store.wrote(r.index, written)
	}
	return err
}
