package fetch

import (
	"context"
	"encoding/binary"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
)

// errNotWatched means that a caller of Watcher.Fetch has to use its own connection.
var errNotWatched = errors.New("the shared fetch does not cover the partitions")

// A Watcher waits for the next records on behalf of many idle readers, with one Fetch request to each leader. It
// never waits for a reader. All readers must have the same principal as its client. It is safe for concurrent use.
type Watcher struct {
	ctx       context.Context
	cluster   Cluster
	isolation Isolation
	maxWait   time.Duration
	polls     sync.WaitGroup

	mu      sync.Mutex
	watches map[int32][]*watch // a leader has an entry while a goroutine polls it
}

// A watch is one reader's Fetch request.
type watch struct {
	ctx       context.Context
	positions map[model.TopicPartition]watchedPosition
	response  chan *kmsg.FetchResponse // gets one value, which is nil if the request was not served
	ended     bool                     // only the polling goroutine uses it
}

type watchedPosition struct {
	topicID     [16]byte
	offset      int64
	leaderEpoch int32
}

// NewWatcher returns a watcher whose requests wait for maxWait. It works until ctx ends.
func NewWatcher(ctx context.Context, cluster Cluster, isolation Isolation, maxWait time.Duration) *Watcher {
	return &Watcher{ctx: ctx, cluster: cluster, isolation: isolation, maxWait: maxWait, watches: map[int32][]*watch{}}
}

// Wait waits for the watcher's goroutines, after its context has ended.
func (w *Watcher) Wait() { w.polls.Wait() }

// Fetch is like own.Fetch at the watcher's isolation level, but waits until a partition has news or until idle ends.
// It may also return earlier, without records. The batches may be shared with other readers, and must not be modified.
//
// A request that is waiting at a broker cannot be extended. The reader therefore first fetches on its own
// connection, for as long as the shared request can take to start again. No record is delayed that way.
func (w *Watcher) Fetch(
	ctx, idle context.Context, own Cluster, leader int32, requests []Request, opts Options,
) []Result {
	idle, cancel := context.WithCancel(idle)
	defer cancel()
	opts.Isolation = w.isolation
	opts.MaxWait = w.maxWait
	if leader < 0 {
		return own.Fetch(ctx, leader, requests, opts)
	}
	shared := w.add(idle, leader, requests)
	results := own.Fetch(ctx, leader, requests, opts)
	hasNews := func(r Result) bool { return r.Err != nil || r.Advanced() || r.End(w.isolation) != r.From }
	if slices.ContainsFunc(results, hasNews) {
		return results
	}

	later := slices.Clone(results)
	all := make([]*Result, len(later))
	for i := range later {
		all[i] = &later[i]
	}
	fetchValidated(idle, shared, all, &opts)
	if slices.ContainsFunc(all, func(r *Result) bool { return r.Err != nil }) {
		return results // if the error is the reader's too, its next fetch gets it
	}
	return later
}

// Await is for a reader that fetches its records itself. It returns when a partition has news or an error, or when idle
// ends. For the first maxWait, the reader must go on fetching, as Fetch does.
func (w *Watcher) Await(idle context.Context, leader int32, requests []Request) {
	select {
	case <-w.add(idle, leader, requests).response:
	case <-idle.Done():
	}
}

// Request implements kmsg.Requestor for the request with the watch's positions.
func (wa *watch) Request(ctx context.Context, _ kmsg.Request) (kmsg.Response, error) {
	select {
	case resp := <-wa.response:
		if resp != nil {
			return resp, nil
		}
	case <-ctx.Done():
	}
	return nil, errNotWatched
}

func (wa *watch) end(resp *kmsg.FetchResponse) {
	wa.ended = true
	wa.response <- resp
}

// add includes partitions in the next requests to a leader, until they have news or ctx ends.
func (w *Watcher) add(ctx context.Context, leader int32, requests []Request) *watch {
	added := &watch{
		ctx:       ctx,
		positions: map[model.TopicPartition]watchedPosition{},
		response:  make(chan *kmsg.FetchResponse, 1),
	}
	for _, r := range requests {
		id := model.TopicPartition{Topic: r.Cursor.Topic, Partition: r.Cursor.Partition}
		added.positions[id] = watchedPosition{r.Cursor.TopicID, max(r.Cursor.offset, 0), r.LeaderEpoch}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.watches[leader]) == 0 {
		w.polls.Go(func() {
			for watches := w.waiting(leader); len(watches) > 0; watches = w.waiting(leader) {
				w.poll(leader, watches)
			}
		})
	}
	w.watches[leader] = append(w.watches[leader], added)
	return added
}

// waiting returns a leader's watches. If there are none, the polling goroutine must exit.
func (w *Watcher) waiting(leader int32) []*watch {
	w.mu.Lock()
	defer w.mu.Unlock()
	watches := slices.DeleteFunc(w.watches[leader], func(wa *watch) bool { return wa.ended || wa.ctx.Err() != nil })
	w.watches[leader] = watches
	if len(watches) == 0 {
		delete(w.watches, leader)
	}
	return slices.Clone(watches)
}

// poll sends one request, and ends the watches that have news.
func (w *Watcher) poll(leader int32, watches []*watch) {
	positions := map[model.TopicPartition]watchedPosition{}
	for _, wa := range watches {
		if wa.agreesWith(positions) {
			maps.Copy(positions, wa.positions)
		} else {
			wa.end(nil) // a request can have a partition only once
		}
	}
	received := w.request(leader, positions)
	for _, wa := range watches {
		if !wa.ended && wa.hasNews(received, w.isolation) {
			wa.end(wa.partOf(received))
		}
	}
}

func (wa *watch) agreesWith(positions map[model.TopicPartition]watchedPosition) bool {
	for id, position := range wa.positions {
		if other, found := positions[id]; found && other != position {
			return false
		}
	}
	return true
}

type receivedPartitions map[model.TopicPartition]*kmsg.FetchResponseTopicPartition

// request returns the partitions of the response that have no error.
func (w *Watcher) request(leader int32, positions map[model.TopicPartition]watchedPosition) receivedPartitions {
	req := newFetchRequest(nil, &Options{Isolation: w.isolation, MaxWait: w.maxWait})
	names := map[[16]byte]string{}
	indexes := map[string]int{}
	for id, position := range positions {
		i, found := indexes[id.Topic]
		if !found {
			i = len(req.Topics)
			indexes[id.Topic] = i
			names[position.topicID] = id.Topic
			req.Topics = append(req.Topics, kmsg.FetchRequestTopic{Topic: id.Topic, TopicID: position.topicID})
		}
		if req.Topics[i].TopicID != position.topicID {
			continue // the topic has been recreated, and its readers must not get each other's records
		}
		p := kmsg.NewFetchRequestTopicPartition()
		p.Partition = id.Partition
		p.CurrentLeaderEpoch = position.leaderEpoch
		p.FetchOffset = position.offset
		p.PartitionMaxBytes = req.MaxBytes
		req.Topics[i].Partitions = append(req.Topics[i].Partitions, p)
	}
	resp, err := send[*kmsg.FetchResponse](w.ctx, w.cluster.Broker(leader), req)
	if err != nil || resp.ErrorCode != 0 {
		return nil
	}
	received := make(receivedPartitions, len(positions))
	for _, t := range resp.Topics {
		if t.Topic == "" { // from version 13 on, a response has only the ID
			t.Topic = names[t.TopicID]
		}
		for i := range t.Partitions {
			if p := &t.Partitions[i]; p.ErrorCode == 0 {
				received[model.TopicPartition{Topic: t.Topic, Partition: p.Partition}] = p
			}
		}
	}
	return received
}

// hasNews also holds if there are records that did not fit into the response.
func (wa *watch) hasNews(received receivedPartitions, isolation Isolation) bool {
	for id, position := range wa.positions {
		p := received[id]
		if p == nil || len(p.RecordBatches) > 0 {
			return true
		}
		ends := Result{HighWatermark: p.HighWatermark, LastStable: p.LastStableOffset}
		if ends.End(isolation) != position.offset {
			return true
		}
	}
	return false
}

// partOf returns the response to the watch's own request, or nil if a partition is missing.
func (wa *watch) partOf(received receivedPartitions) *kmsg.FetchResponse {
	resp := kmsg.NewPtrFetchResponse()
	for id := range wa.positions {
		if received[id] == nil {
			return nil
		}
		p := *received[id]
		p.AbortedTransactions = slices.Clone(p.AbortedTransactions) // each reader sorts them
		if !startsWithWholeBatch(p.RecordBatches) {
			p.RecordBatches = nil // another reader's records have filled the response
		}
		resp.Topics = append(resp.Topics, kmsg.FetchResponseTopic{
			Topic:      id.Topic,
			Partitions: []kmsg.FetchResponseTopicPartition{p},
		})
	}
	return resp
}

func startsWithWholeBatch(data []byte) bool {
	return len(data) > magicAt && batch.LengthEnd+int64(binary.BigEndian.Uint32(data[lengthAt:])) <= int64(len(data))
}
