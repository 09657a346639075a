package tier

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/coord"
	"ottla.dev/ottla/internal/coord/chain"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/security/acl"
)

// A new leader must know which segments its predecessor has uploaded, and the predecessor must not add any after it was
// deposed. So each partition's list of remote segments, its chain, is a record in the compacted topic __ottla_tier. The
// leader of a partition of that topic (a shard) is the coordinator of the chains in it. A commit is a compare-and-swap:
// if two brokers both change version 7, the second gets ErrStale.

// ErrStale means that a commit was refused, because the chain has changed or has a later leader.
var ErrStale = chain.ErrStale

const (
	catalogOperation = "tier.catalog"
	// catalogTimeout bounds one request to a coordinator, which never responds while its disk hangs.
	catalogTimeout = 10 * time.Second
	// chainsPerRequest bounds the size of a response.
	chainsPerRequest = 256
)

// Catalog reads and commits chains, on whichever broker their coordinators run. Its methods do not retry.
type Catalog struct {
	broker      *broker.Broker
	createTopic func(context.Context) error
}

// catalogRequest is the request of catalogOperation: Get or Put, for one partition of __ottla_tier.
type catalogRequest struct {
	Shard int32                    `json:"shard"`
	Get   []model.TopicIDPartition `json:"get,omitempty"`
	Put   *chain.Of                `json:"put,omitempty"`
}

// NewCatalog returns a Catalog, and adds the handler for the catalogs of other brokers to the table.
// createTopic creates __ottla_tier unless it exists.
func NewCatalog(b *broker.Broker, table *operation.Table, createTopic func(context.Context) error) *Catalog {
	c := &Catalog{broker: b, createTopic: createTopic}
	operation.Handle(table, catalogOperation, acl.ClusterAction, c.serve)
	return c
}

// Get returns the committed chains of partitions. A partition without a chain gets one with Version 0. If some
// coordinators fail, Get returns the chains from the other coordinators together with the error.
func (c *Catalog) Get(
	ctx context.Context, ids ...model.TopicIDPartition,
) (map[model.TopicIDPartition]chain.Chain, error) {
	chains := make(map[model.TopicIDPartition]chain.Chain, len(ids))
	if len(ids) == 0 {
		return chains, nil
	}
	shards, err := c.shards(ctx)
	if err != nil {
		return chains, err
	}
	byShard := make(map[int32][]model.TopicIDPartition)
	for _, id := range ids {
		shard := chain.ShardOf(id, shards)
		byShard[shard] = append(byShard[shard], id)
	}
	var errs error
	for _, shard := range slices.Sorted(maps.Keys(byShard)) {
		for some := range slices.Chunk(byShard[shard], chainsPerRequest) {
			found, err := c.send(ctx, catalogRequest{Shard: shard, Get: some})
			if err != nil {
				errs = errors.Join(errs, err)
				break
			}
			for _, of := range found {
				chains[of.ID] = of.Chain
			}
		}
	}
	return chains, errs
}

// Put commits a chain in the place of the version that it was derived from, and returns it with its new
// version. After an error other than ErrStale, the commit may still take effect.
func (c *Catalog) Put(ctx context.Context, id model.TopicIDPartition, next chain.Chain) (chain.Chain, error) {
	shards, err := c.shards(ctx)
	if err != nil {
		return chain.Chain{}, err
	}
	found, err := c.send(ctx, catalogRequest{Shard: chain.ShardOf(id, shards), Put: &chain.Of{ID: id, Chain: next}})
	if err != nil {
		return chain.Chain{}, err
	}
	if len(found) != 1 {
		return chain.Chain{}, fmt.Errorf("the coordinator of %s returned %d chains", model.TierTopic, len(found))
	}
	return found[0].Chain, nil
}

// Orphans returns the chains of deleted topics from the coordinators on this broker. A topic that is merely new cannot
// be mistaken for a deleted topic, because a coordinator stores chains only for the topics that it knows.
func (c *Catalog) Orphans(ctx context.Context) ([]chain.Of, error) {
	var orphans []chain.Of
	var errs error
	for _, shard := range c.broker.Coordinators(model.TierTopic) {
		found, err := callCoordinator(ctx, shard, &chain.Request{Orphans: true})
		orphans = append(orphans, found...)
		errs = errors.Join(errs, err)
	}
	return orphans, errs
}

// Remove deletes a chain that Orphans has returned.
func (c *Catalog) Remove(ctx context.Context, id model.TopicIDPartition) error {
	shards, err := c.shards(ctx)
	if err != nil {
		return err
	}
	shard, err := c.broker.CoordinatorOf(shardName(chain.ShardOf(id, shards)))
	if err != nil {
		return err
	}
	_, err = callCoordinator(ctx, shard, &chain.Request{Remove: &id})
	return err
}

func shardName(shard int32) model.TopicPartition {
	return model.TopicPartition{Topic: model.TierTopic, Partition: shard}
}

// shards returns the number of partitions of __ottla_tier, which it creates on first use.
func (c *Catalog) shards(ctx context.Context) (int, error) {
	if err := c.createTopic(ctx); err != nil {
		return 0, fmt.Errorf("creating %s, which has offsets.topic.replication.factor replicas: %w",
			model.TierTopic, err)
	}
	t, ok := c.broker.Image().Topic(model.TierTopic)
	if !ok {
		return 0, broker.ErrNoCoordinator
	}
	return t.NumPartitions(), nil
}

// send sends a request to the leader of its shard.
func (c *Catalog) send(ctx context.Context, req catalogRequest) ([]chain.Of, error) {
	leader := model.NoNode
	if t, ok := c.broker.Image().Topic(model.TierTopic); ok {
		if p, ok := t.Partition(req.Shard); ok {
			leader = p.Leader
		}
	}
	if leader == model.NoNode {
		return nil, fmt.Errorf("%s has no leader", shardName(req.Shard))
	}
	ctx, cancel := context.WithTimeout(ctx, catalogTimeout)
	defer cancel()
	found, err := operation.Call[[]chain.Of](ctx, c.broker.Peer(leader), catalogOperation, req)
	if errors.Is(err, kerr.FencedStateEpoch) {
		return nil, ErrStale
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", shardName(req.Shard), err)
	}
	return found, nil
}

// serve is the handler of catalogOperation.
func (c *Catalog) serve(ctx context.Context, _ operation.Caller, req catalogRequest) ([]chain.Of, error) {
	shard, err := c.broker.CoordinatorOf(shardName(req.Shard))
	if err != nil {
		return nil, err
	}
	found, err := callCoordinator(ctx, shard, &chain.Request{Get: req.Get, Put: req.Put})
	if errors.Is(err, ErrStale) {
		// ErrStale crosses the network as this error code, which send converts back.
		return nil, operation.Errorf(kerr.FencedStateEpoch, "%v", err)
	}
	return found, err
}

// callCoordinator runs a request on a coordinator of this broker, and waits for the response.
func callCoordinator(ctx context.Context, shard *coord.Shard, req *chain.Request) ([]chain.Of, error) {
	ctx, cancel := context.WithTimeout(ctx, catalogTimeout)
	defer cancel()
	// The channel is buffered so that a response after the timeout does not block the coordinator.
	done := make(chan *chain.Response, 1)
	shard.Do(req, coord.Client{}, func(resp kmsg.Response, err error) {
		if err != nil {
			done <- &chain.Response{Err: err}
			return
		}
		done <- resp.(*chain.Response)
	})
	select {
	case resp := <-done:
		return resp.Chains, resp.Err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}
