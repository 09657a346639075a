package cut

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/security/acl"
)

// A standby is a cluster that copies this cluster. To fail over to a consistent state, it needs the end offsets of its
// topics, of the group offsets and of the transaction log as of one instant: a cut. Otherwise it could, for example,
// have a group's committed offset but not the output that the group wrote before that commit.
//
// The standby sends standbyop.Cut to a broker, and this file has that broker coordinate the cut. It has all brokers
// prepare, freeze and thaw their partitions (member.go), checks that no leader has changed, and combines their offsets.

// stepTimeout limits each wait of the coordinator, except for the freeze, which Lease limits. It can be short, because
// a healthy broker responds to every step at once.
const stepTimeout = 2 * time.Second

// service handles standbyop.Cut and its steps on one broker.
type service struct {
	broker *broker.Broker

	// busy is a semaphore that lets this broker coordinate one cut at a time. An endless series of overlapping cuts
	// would never let a high watermark move. busy also guards number, which counts the cuts.
	busy   chan struct{}
	number int64

	mu       sync.Mutex
	sessions map[cutID]*session
}

// Serve adds standbyop.Cut, and its steps between brokers, to a broker's operations.
func Serve(b *broker.Broker, table *operation.Table) {
	s := &service{broker: b, busy: make(chan struct{}, 1), sessions: map[cutID]*session{}}
	operation.Handle(table, standbyop.Cut, acl.Alter, s.serve)
	operation.Handle(table, prepareStep, acl.ClusterAction, s.prepare)
	operation.Handle(table, freezeStep, acl.ClusterAction, s.freeze)
	operation.Handle(table, thawStep, acl.ClusterAction, s.thaw)
}

func (s *service) serve(
	ctx context.Context, _ operation.Caller, req standbyop.CutRequest,
) (resp standbyop.CutResponse, err error) {
	select {
	case s.busy <- struct{}{}:
		defer func() { <-s.busy }()
	case <-ctx.Done():
		return resp, ctx.Err()
	}
	s.number++
	resp, err = s.coordinate(ctx, step{
		Cut:    cutID{Coordinator: s.broker.NodeID(), Epoch: s.broker.Epoch(), Number: s.number},
		Topics: append(req.Topics, model.OffsetsTopic, model.TxnTopic),
	})
	// Leader changes and timeouts pass, so they get a retriable code. A broker without support for cuts does not.
	if err != nil && !errors.Is(err, operation.ErrUnsupported) {
		err = operation.Errorf(kerr.LeaderNotAvailable, "%v", err)
	}
	return resp, err
}

// coordinate makes one attempt at a cut.
func (s *service) coordinate(ctx context.Context, req step) (none standbyop.CutResponse, _ error) {
	// A freeze delays producers, so first rule out the failures that can be seen without freezing.
	img := s.broker.Image()
	if err := checkOnline(img, req.Topics); err != nil {
		return none, err
	}
	nodes := Brokers(img)
	if _, err := s.broadcast(ctx, nodes, prepareStep, req, stepTimeout); err != nil {
		return none, err
	}
	_, freezeErr := s.broadcast(ctx, nodes, freezeStep, req, Lease)
	// Thaw even if the freeze has failed on some broker, or the request was canceled. Otherwise the producers of the
	// frozen partitions would wait until the lease expires.
	parts, thawErr := s.broadcast(context.WithoutCancel(ctx), nodes, thawStep, step{Cut: req.Cut}, stepTimeout)
	if err := cmp.Or(freezeErr, thawErr); err != nil {
		return none, err
	}

	// The offsets are valid only if each partition was frozen by the broker that still leads it.
	reports := make([]Report, len(nodes))
	for i, node := range nodes {
		reports[i] = parts[i].report(node)
	}
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	wanted := setOf(req.Topics)
	img, err := Check(ctx, s.broker, reports, func(_ *image.Image, topic string) bool { return wanted[topic] })
	if err != nil {
		return none, err
	}
	return join(img, parts), nil
}

// checkOnline returns an error if a partition of the topics has no leader.
func checkOnline(img *image.Image, topics []string) error {
	for _, name := range topics {
		t, ok := img.Topic(name)
		if !ok {
			continue
		}
		for index, p := range t.Partitions() {
			if p.Leader == model.NoNode {
				return fmt.Errorf("partition %s-%d has no leader", name, index)
			}
		}
	}
	return nil
}

// broadcast runs a step on all brokers at once, and returns their parts or the first error.
func (s *service) broadcast(
	ctx context.Context, nodes []model.NodeID, name string, req step, timeout time.Duration,
) ([]part, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	parts := make([]part, len(nodes))
	errs := make([]error, len(nodes))
	var calls sync.WaitGroup
	for i, node := range nodes {
		calls.Go(func() { parts[i], errs[i] = operation.Call[part](ctx, s.broker.Peer(node), name, req) })
	}
	calls.Wait()
	i := slices.IndexFunc(errs, func(err error) bool { return err != nil })
	switch {
	case i < 0:
		return parts, nil
	case errors.Is(errs[i], operation.ErrUnsupported):
		return nil, operation.Errorf(kerr.UnsupportedVersion, "broker %d runs Apache Kafka", nodes[i])
	}
	return nil, fmt.Errorf("broker %d: %w", nodes[i], errs[i])
}

func (p part) report(node model.NodeID) Report {
	r := Report{Broker: node, MetadataOffset: p.MetadataOffset, Led: map[model.TopicIDPartition]model.Epoch{}}
	for _, topic := range p.Topics {
		for _, partition := range topic.Partitions {
			r.Led[model.TopicIDPartition{ID: topic.ID, Partition: partition.Index}] = partition.LeaderEpoch
		}
	}
	return r
}

// join combines the brokers' parts into the response. img must be the image that Check has returned for them, which is
// known to have all their topics and partitions.
func join(img *image.Image, parts []part) standbyop.CutResponse {
	topics := map[string]standbyop.CutTopic{}
	for _, p := range parts {
		for _, frozen := range p.Topics {
			t, _ := img.TopicByID(frozen.ID)
			if _, seen := topics[t.Name]; !seen {
				topics[t.Name] = standbyop.CutTopic{
					ID:         t.ID,
					Partitions: make([]standbyop.CutPartition, t.NumPartitions()),
					Mirror:     mirror.OfTopic(img, t.ID).State == mirror.Mirroring,
				}
			}
			for _, partition := range frozen.Partitions {
				topics[t.Name].Partitions[partition.Index] = partition.CutPartition
			}
		}
	}
	return standbyop.CutResponse{Topics: topics}
}
