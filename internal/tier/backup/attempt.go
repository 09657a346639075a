package backup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/broker/cut"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/backupop"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/tier/point"
)

// If each broker copied its logs at its own time, a backup could have a consumer's output without the input that caused
// it. So all brokers note their log end offsets at one logical instant, the cut: every broker pauses its
// acknowledgements (freeze), and no broker resumes them (thaw) until all have paused. The slow copy comes afterwards,
// while clients go on.
//
// This file is the coordinator's side of one attempt at that; session.go is each broker's side. If a leader changes
// meanwhile, the attempt fails with a retriable error, and write.go starts another.

const (
	firstPoll = 5 * time.Millisecond
	lastPoll  = 250 * time.Millisecond
	// prepareTimeout and copyTimeout are how long these steps may go on while no broker makes progress.
	prepareTimeout = time.Minute
	copyTimeout    = 5 * time.Minute
)

// attempt leads the brokers through one cut and its copy.
type attempt struct {
	*Service
	step   step
	report reporter

	nodes  []model.NodeID
	states []state // the last responses of nodes
	time   time.Time
	image  *image.Image // the metadata at the cut
}

func (a *attempt) run(ctx context.Context) error {
	a.nodes = a.brokers()
	if !a.coordinates() {
		return errDeposed
	}
	if err := a.checkLeaders(a.cfg.Broker.Image()); err != nil {
		return err
	}
	// A broker that misses this request ends its session when its lease expires, so the error does not matter.
	defer func() { _ = a.broadcast(ctx, endStep, callTimeout) }()

	// All slow preparation precedes the freeze, so that producers wait only for the next two rounds of requests.
	if err := a.await(ctx, prepareStep, prepareTimeout, func(s state) bool { return s.Ready }); err != nil {
		return err
	}
	if err := a.broadcast(ctx, freezeStep, cut.Lease); err != nil {
		return err
	}
	a.time = a.cfg.Broker.Clock().Latest()
	if err := a.broadcast(ctx, thawStep, callTimeout); err != nil {
		return err
	}
	if err := a.checkCut(ctx); err != nil {
		return err
	}
	return a.await(ctx, copyStep, copyTimeout, func(s state) bool { return s.Part != nil })
}

// broadcast runs a step on all brokers at once, and stores their responses in a.states.
func (a *attempt) broadcast(ctx context.Context, name string, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	states := make([]state, len(a.nodes))
	errs := make([]error, len(a.nodes))
	var calls sync.WaitGroup
	for i, node := range a.nodes {
		calls.Go(func() { states[i], errs[i] = a.call(ctx, node, name) })
	}
	calls.Wait()
	// The responses to endStep are empty, and the manifest still needs the results of the copy.
	if name != endStep {
		a.states = states
	}
	// A permanent error takes precedence, because it makes another attempt pointless.
	var first error
	for _, err := range errs {
		if err != nil && !errors.As(err, new(retriable)) {
			return err
		}
		if first == nil {
			first = err
		}
	}
	return first
}

// call runs a step on one broker, and marks the errors as retriable that another attempt may avoid.
func (a *attempt) call(ctx context.Context, node model.NodeID, name string) (state, error) {
	s, err := operation.Call[state](ctx, a.cfg.Broker.Peer(node), name, a.step)
	switch {
	case errors.Is(err, operation.ErrUnsupported):
		return s, fmt.Errorf("broker %d has no ottla.tier.url, or runs Apache Kafka", node)
	case errors.Is(err, broker.ErrPeer) || errors.Is(err, context.DeadlineExceeded):
		return s, retryf("broker %d does not respond: %w", node, err)
	case err != nil:
		return s, fmt.Errorf("broker %d: %w", node, err)
	case s.Error != "" && s.Retry:
		return s, retryf("broker %d: %s", node, s.Error)
	case s.Error != "":
		return s, fmt.Errorf("broker %d: %s", node, s.Error)
	}
	return s, nil
}

// await repeats a step until it is done on all brokers. The timeout restarts whenever any broker reports progress, so a
// long copy does not exceed it.
func (a *attempt) await(ctx context.Context, name string, timeout time.Duration, done func(state) bool) error {
	var last backupop.Progress
	var lastChecks int64
	changed := time.Now()
	for range retry.Doubling(firstPoll, lastPoll).Loop(ctx) {
		if err := a.broadcast(ctx, name, callTimeout); err != nil {
			return err
		}
		if now, checks := a.progress(); now != last || checks != lastChecks {
			lastChecks = checks
			last = now
			changed = time.Now()
			a.report(func(p *backupop.Progress) {
				now.Retry = p.Retry
				*p = now
			})
		}
		busy := slices.IndexFunc(a.states, func(s state) bool { return !done(s) })
		switch {
		case busy < 0:
			return nil
		case !a.coordinates():
			return errDeposed
		case time.Since(changed) > timeout:
			return fmt.Errorf("broker %d has made no progress for %v; check its disks and its connection to the "+
				"object store", a.nodes[busy], timeout)
		}
	}
	return context.Cause(ctx)
}

func (a *attempt) progress() (sum backupop.Progress, checks int64) {
	for _, s := range a.states {
		sum.Partitions += s.Partitions
		sum.Copied += s.Copied
		sum.Bytes += s.Bytes
		checks += s.Checks
	}
	return sum, checks
}

// excluded reports whether a topic has opted out with ottla.backup.enable=false. Internal topics cannot opt out,
// because restoring the other topics needs them.
func (s *Service) excluded(img *image.Image, topic string) bool {
	overrides := img.Config(image.ConfigResource{Type: image.TopicConfig, Name: topic})
	return len(overrides) > 0 && !model.InternalTopic(topic) && !s.cfg.Broker.Settings().Topic(overrides).Backup
}

// checkLeaders returns an error if a partition that the point needs has no leader.
func (a *attempt) checkLeaders(img *image.Image) error {
	var first model.TopicPartition
	count := 0
	for t := range img.Topics() {
		for index, p := range t.Partitions() {
			if p.Leader != model.NoNode || !point.Covers(t.Name) || a.excluded(img, t.Name) {
				continue
			}
			if count == 0 {
				first = model.TopicPartition{Topic: t.Name, Partition: index}
			}
			count++
		}
	}
	const remedy = "start the brokers with its replicas, or leave the topic out with ottla.backup.enable=false"
	switch count {
	case 0:
		return nil
	case 1:
		return retryf("partition %s has no leader; %s", first, remedy)
	}
	return retryf("partition %s and %d more have no leader; %s", first, count-1, remedy)
}

// checkCut sets a.image to the metadata of the point. It returns an error unless the brokers have frozen exactly the
// partitions in that metadata; a partition whose leader was changing could otherwise be missing or be listed twice.
func (a *attempt) checkCut(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	var reports []cut.Report
	for i, s := range a.states {
		epochs := make(map[model.TopicIDPartition]model.Epoch, len(s.Cuts))
		for _, c := range s.Cuts {
			epochs[c.ID] = c.LeaderEpoch
		}
		reports = append(reports, cut.Report{Broker: a.nodes[i], MetadataOffset: s.MetadataOffset, Led: epochs})
	}
	needed := func(img *image.Image, topic string) bool { return point.Covers(topic) && !a.excluded(img, topic) }
	if a.image, err = cut.Check(ctx, a.cfg.Broker, reports, needed); err != nil {
		return retriable{err}
	}
	for _, s := range a.states {
		for _, c := range s.Cuts {
			if t, _ := a.image.TopicByID(c.ID.ID); c.Excluded != a.excluded(a.image, t.Name) {
				return retryf("ottla.backup.enable of %s changed during the cut", t.Name)
			}
		}
	}
	return nil
}
