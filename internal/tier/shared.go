package tier

import (
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"sync"
	"time"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/status"
	"ottla.dev/ottla/internal/security/acl"
	"ottla.dev/ottla/internal/sys/objstore"
)

const (
	// seesOperation takes the name of a probe object, and returns whether the broker's store has it.
	seesOperation = "tier.sees"
	sharedTimeout = 5 * time.Second
)

// A sharingCheck finds brokers that do not share one store. For example, all brokers may have
// ottla.tier.url=file:///tier, where /tier is on each broker's own disk. Every broker can read its own uploads, so the
// mistake would show only after a change of leader. At the request of `ottla doctor`, one broker writes an empty probe
// object with a random name, and the other brokers look for it.
type sharingCheck struct {
	broker *broker.Broker
	store  objstore.Store
}

// HandleSharing adds the operation status.Shared.
func HandleSharing(table *operation.Table, b *broker.Broker, store objstore.Store) {
	c := sharingCheck{broker: b, store: store}
	operation.Handle(table, status.Shared, acl.Describe, c.compare)
	operation.Handle(table, seesOperation, acl.ClusterAction, c.sees)
}

// compare is the handler of status.Shared. It returns the requested brokers that do not see this broker's probe.
func (c sharingCheck) compare(
	ctx context.Context, _ operation.Caller, req status.SharedRequest,
) (resp status.SharedResponse, _ error) {
	limited, cancel := context.WithTimeout(ctx, sharedTimeout)
	defer cancel()
	name := rand.Text()
	if err := objstore.PutBytes(limited, c.store, objstore.ProbePrefix+name, nil); err != nil {
		return resp, err
	}
	var mu sync.Mutex
	var asking sync.WaitGroup
	slices.Sort(req.Brokers)
	for _, id := range slices.Compact(req.Brokers) {
		if _, registered := c.broker.Image().Broker(model.NodeID(id)); !registered {
			continue
		}
		asking.Go(func() {
			seen, err := operation.Call[bool](limited, c.broker.Peer(model.NodeID(id)), seesOperation, name)
			mu.Lock()
			defer mu.Unlock()
			// A broker that does not respond proves nothing about its store.
			if err == nil && !seen {
				resp.Apart = append(resp.Apart, id)
			}
		})
	}
	asking.Wait()
	slices.Sort(resp.Apart)

	// The deletion has its own timeout, because a silent broker may have used up the first.
	cleanup, cancel := context.WithTimeout(ctx, sharedTimeout)
	defer cancel()
	_ = c.store.Delete(cleanup, objstore.ProbePrefix+name) // status.Check reports a store that cannot delete
	return resp, nil
}

// sees is the handler of seesOperation.
func (c sharingCheck) sees(ctx context.Context, _ operation.Caller, name string) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, sharedTimeout)
	defer cancel()
	_, err := c.store.Stat(ctx, objstore.ProbePrefix+name)
	if errors.Is(err, objstore.ErrNotFound) {
		return false, nil
	}
	return err == nil, err
}
