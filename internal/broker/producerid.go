package broker

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/sys/wakeup"
)

// producerIDs hands out the IDs for InitProducerId. Two producers with the same ID would have their batches mistaken
// for each other's duplicates, so the controller allocates a separate block of IDs to each broker. The next block is
// requested before the current one runs out. If no ID is left anyway, the caller waits for the block instead of getting
// a retriable error.
type producerIDs struct {
	broker  *Broker
	applied wakeup.Signal // the broker has a new image

	mu        sync.Mutex
	next, end int64 // ids [next, end) are free
	spare     int64 // first ID of the prefetched block; valid if spareLen > 0
	spareLen  int64
	fetching  chan struct{} // closed when the request in flight is done; nil if none
	err       error         // error of the last request
}

// NewProducerID returns the next unused producer ID. It may wait for the controller.
func (b *Broker) NewProducerID(ctx context.Context) (int64, error) {
	ids := &b.ids
	for {
		ids.mu.Lock()
		ids.dropBelow(b.Image().NextProducerID() - leapedIDs)
		if ids.next == ids.end && ids.spareLen > 0 {
			ids.next = ids.spare
			ids.end = ids.spare + ids.spareLen
			ids.spareLen = 0
		}
		free := ids.end - ids.next
		if free < ids.low() && ids.spareLen == 0 && ids.fetching == nil {
			ids.fetching = make(chan struct{})
			go ids.fetch(b.ctx) // use the broker's context, not the caller's, because the request serves all waiting callers
		}
		if free > 0 {
			id := ids.next
			ids.next++
			ids.mu.Unlock()
			return id, nil
		}

		// No ID is left, so a request is in flight. Wait for it without the lock, and try again.
		wait := ids.fetching
		ids.mu.Unlock()
		select {
		case <-wait:
		case <-ctx.Done():
			return 0, ctx.Err()
		}
		ids.mu.Lock()
		err := ids.err
		ids.mu.Unlock()
		if err != nil {
			return 0, err
		}
	}
}

// leapedIDs detects the promotion of a standby, which makes the cluster's next producer ID jump. Ordinary allocations
// do not take that counter this far beyond a block that is still in use.
const leapedIDs = 1 << 32

// dropBelow discards the blocks below lowest. They were allocated before a promotion, and producers that come over from
// the source cluster may have the same IDs.
func (ids *producerIDs) dropBelow(lowest int64) {
	if ids.next < lowest {
		ids.next = ids.end
	}
	if ids.spare < lowest {
		ids.spareLen = 0
	}
}

// low is the number of free IDs below which the next block is prefetched. Kafka prefetches when 90%
// of a block is used.
func (*producerIDs) low() int64 { return 100 }

// fetch requests a block from the controller, stores it as the spare block, and wakes the waiting callers.
func (ids *producerIDs) fetch(ctx context.Context) {
	req := kmsg.NewPtrAllocateProducerIDsRequest()
	req.BrokerID = int32(ids.broker.cfg.NodeID)
	req.BrokerEpoch = int64(ids.broker.Epoch())
	var start, length int64
	resp, err := ids.broker.cfg.Controller.Do(ctx, req)
	if err == nil {
		r := resp.(*kmsg.AllocateProducerIDsResponse)
		start = r.ProducerIDStart
		length = int64(r.ProducerIDLen)
		if code := kerr.ErrorForCode(r.ErrorCode); code != nil {
			err = code
		} else if length <= 0 {
			err = fmt.Errorf("the controller allocated an invalid block of %d producer IDs", length)
		}
	}
	if err == nil {
		ids.awaitRecord(ctx, start+length)
	}
	ids.mu.Lock()
	defer ids.mu.Unlock()
	ids.err = err
	if err == nil {
		ids.spare = start
		ids.spareLen = length
	}
	close(ids.fetching)
	ids.fetching = nil
}

// awaitRecord waits briefly until this broker's copy of the metadata has the allocation of the IDs below end. A single
// controller whose disk goes back would otherwise allocate them again, and no node could notice.
func (ids *producerIDs) awaitRecord(ctx context.Context, end int64) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	for ids.broker.Image().NextProducerID() < end {
		select {
		case <-ids.applied:
		case <-ctx.Done():
			return
		}
	}
}
