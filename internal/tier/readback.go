package tier

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync"
	"time"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/tier/segment"
)

// Before a replica deletes a local segment, the remote copy is downloaded and verified. Nothing cheaper proves that the
// object has the right records: a store reports the checksum that it noted at the upload, and a file:// store has no
// checksums.
//
// With three replicas, each segment would be downloaded three times. So the partition's leader gives the first replica
// a lease on the object, the other replicas wait, and all use the first replica's result. This state is only in memory
// and only saves work: a replica that gets no response from the leader reads the object itself.

const (
	readBackOperation = "tier.readback"
	// readBackTimeout bounds one request to the leader.
	readBackTimeout = 2 * time.Second
	// readingLease is how long the other replicas wait for the replica that reads an object.
	readingLease = time.Minute
	// intactFor is how long a result counts. It spans the replicas' retention checks, which are 5 minutes apart by
	// default.
	intactFor = 15 * time.Minute
)

// A readState is what is known about the content of an object.
type readState string

const (
	readNeeded  readState = "needed"
	readRunning readState = "running"
	readIntact  readState = "intact"
)

// An objectVersion identifies an object's content. It includes the modification time, so that a result does not apply
// to an object that was overwritten since.
type objectVersion struct {
	Key        string `json:"key"`
	ModifiedNs int64  `json:"modified_ns"`
}

// readBackRequest is the request of readBackOperation, whose response is the object's state before the request. A
// caller that gets readNeeded has the lease, and reports the Result in a second request.
type readBackRequest struct {
	Object objectVersion `json:"object"`
	Result readState     `json:"result,omitempty"`
}

// readBacks has the recent reads of the objects of the partitions that a broker leads. The zero value is empty.
type readBacks struct {
	mu       sync.Mutex
	objects  map[objectVersion]readBack
	prunedAt time.Time
}

type readBack struct {
	state readState
	until time.Time
}

// serve is the handler of readBackOperation.
func (r *readBacks) serve(_ context.Context, _ operation.Caller, req readBackRequest) (readState, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	if r.objects == nil {
		r.objects = make(map[objectVersion]readBack)
	}
	if now.Sub(r.prunedAt) >= intactFor {
		r.prunedAt = now
		maps.DeleteFunc(r.objects, func(_ objectVersion, b readBack) bool { return now.After(b.until) })
	}

	state := readNeeded
	if known := r.objects[req.Object]; now.Before(known.until) {
		state = known.state
	}
	switch {
	case req.Result == readIntact:
		r.objects[req.Object] = readBack{state: readIntact, until: now.Add(intactFor)}
	case req.Result != "":
		// The read has failed. End the lease, so that the next replica checks for itself.
		delete(r.objects, req.Object)
	case state == readNeeded:
		r.objects[req.Object] = readBack{state: readRunning, until: now.Add(readingLease)}
	}
	return state, nil
}

// callLeader sends a request of readBackOperation. Any failure counts as readNeeded.
func (s *Service) callLeader(ctx context.Context, p *broker.Partition, req readBackRequest) readState {
	leader := p.Role().Leader
	if leader == model.NoNode {
		return readNeeded
	}
	ctx, cancel := context.WithTimeout(ctx, readBackTimeout)
	defer cancel()
	state, err := operation.Call[readState](ctx, s.cfg.Broker.Peer(leader), readBackOperation, req)
	if err != nil {
		return readNeeded
	}
	return state
}

// hasRecords reports whether the .log object of a segment has exactly the bytes that meta describes.
func (s *Service) hasRecords(ctx context.Context, p *broker.Partition, key string, meta *segment.Meta) (bool, error) {
	object, err := s.cfg.Store.Stat(ctx, key)
	if isLost(err) {
		return false, nil
	}
	if err != nil || object.Size != meta.Size {
		return false, err
	}

	req := readBackRequest{Object: objectVersion{Key: key, ModifiedNs: object.Modified.UnixNano()}}
	// If the reading replica dies, its lease expires and another replica gets readNeeded.
	state := readRunning
	retry.Doubling(10*time.Millisecond, time.Second).Until(ctx, func() bool {
		state = s.callLeader(ctx, p, req)
		return state != readRunning
	})
	switch state {
	case readRunning:
		return false, ctx.Err()
	case readIntact:
		return true, nil
	}

	// No other replica has a result, so read the object and report the result to the leader.
	err = s.readBlocks(ctx, key, meta)
	req.Result = readIntact
	if err != nil {
		req.Result = readNeeded
	}
	s.callLeader(ctx, p, req)
	if isLost(err) {
		return false, nil
	}
	return err == nil, err
}

// readBlocks downloads a .log object, and compares its blocks with their checksums.
func (s *Service) readBlocks(ctx context.Context, key string, meta *segment.Meta) error {
	body, err := s.cfg.Store.Get(ctx, key, 0, meta.Size)
	if err != nil {
		return err
	}
	defer body.Close()
	var data []byte
	for i, block := range meta.Blocks {
		size := int(meta.BlockEnd(i) - block.Position)
		data = slices.Grow(data[:0], size)[:size]
		if _, err := io.ReadFull(body, data); err != nil {
			return err
		}
		if err := meta.CheckBlock(i, data); err != nil {
			return fmt.Errorf("%s: %w", key, err)
		}
	}
	return nil
}
