package services

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/statetopic"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/sys/retry"
)

const (
	// pausePoll is how often a service outside its cluster's nodes requests the states of its topics.
	pausePoll = time.Second
	// slowPausePoll takes its place after an error, because the brokers log each failed login.
	slowPausePoll = 5 * time.Second
	// pauseTimeout limits one such request, and firstPauseTimeout the attempts before a service starts.
	pauseTimeout      = 5 * time.Second
	firstPauseTimeout = time.Minute
	// promotionPoll is how often a broker is asked whether it has learned of a promotion.
	promotionPoll = 20 * time.Millisecond
)

// A pauseWatch describes how a service learns whether it is paused.
type pauseWatch struct {
	topics []string
	// options returns those of a client of the service's cluster.
	options func() ([]kgo.Opt, error)
	// image and changed are nil unless the service runs in a node of that cluster.
	image   func() *image.Image
	changed chan struct{}
}

// pauser returns the pauser of a service with some client properties and state topics.
func (l launch) pauser(kafka properties, topics ...string) *pauser {
	w := &pauseWatch{topics: topics}
	w.options = func() ([]kgo.Opt, error) {
		options, err := clientOptions(kafka)
		return slices.Concat(options, l.stateOptions(kafka), []kgo.Opt{kgo.DisableClientMetrics()}), err
	}
	if l.node != nil && isClientOf(*l.node, kafka) {
		w.image = l.node.Running.Image
		w.changed = make(chan struct{}, 1)
		l.node.Running.WatchMetadata(func() {
			select {
			case w.changed <- struct{}{}:
			default:
			}
		})
	}
	return &pauser{watch: w, log: l.log}
}

// A pauseProbe is a pauseWatch in use. It has a client only once it has needed one.
type pauseProbe struct {
	*pauseWatch
	connect func() (*kgo.Client, error)
	client  *kgo.Client
}

func (w *pauseWatch) newProbe() *pauseProbe {
	p := &pauseProbe{pauseWatch: w}
	p.connect = sync.OnceValues(func() (*kgo.Client, error) {
		options, err := w.options()
		if err == nil {
			p.client, err = kgo.NewClient(options...)
		}
		return p.client, err
	})
	return p
}

// close must follow all other calls.
func (p *pauseProbe) close() {
	if p.client != nil {
		p.client.Close()
	}
}

func (p *pauseProbe) read(ctx context.Context) (standbyop.Pause, error) {
	if p.image != nil {
		return standbyop.StatesIn(p.image(), p.topics).Pause(p.topics), nil
	}
	client, err := p.connect()
	if err != nil {
		return standbyop.Pause{}, nil //nolint:nilerr // the service reports its invalid properties
	}
	ctx, cancel := context.WithTimeout(ctx, pauseTimeout)
	defer cancel()
	states, err := admin.StandbyStates(ctx, client, p.topics...)
	return states.Pause(p.topics), err
}

// first returns the pause with which a term starts. waiting may be nil.
func (p *pauseProbe) first(ctx context.Context, waiting func(error)) (now standbyop.Pause, _ error) {
	ctx, cancel := context.WithTimeout(ctx, firstPauseTimeout)
	defer cancel()
	err := statetopic.Retry(ctx, func() (err error) {
		if now, err = p.read(ctx); err != nil && waiting != nil {
			waiting(err)
		}
		return err
	})
	// A cluster that rejects the client also rejects the service, whose error is the more useful one.
	if err != nil && ctx.Err() != nil {
		return now, err
	}
	return now, nil
}

// guess is first without waiting for a cluster that does not respond.
func (p *pauseProbe) guess(ctx context.Context) standbyop.Pause {
	ctx, cancel := context.WithTimeout(ctx, pausePoll)
	defer cancel()
	now, _ := p.read(ctx) // awaitChange corrects it
	return now
}

// awaitBrokers waits until the brokers that respond know that a pause has ended. One that does not may still serve the
// records that a failover removes, and the schema ID from before it.
func (p *pauseProbe) awaitBrokers(ctx context.Context) {
	client, err := p.connect()
	if err != nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, pauseTimeout)
	defer cancel()
	cluster, _ := kadm.NewClient(client).BrokerMetadata(ctx) // the service reports an outage
	var asking sync.WaitGroup
	for _, id := range cluster.Brokers.NodeIDs() {
		asking.Go(func() {
			for {
				states, _ := admin.StandbyStates(ctx, client.Broker(int(id)), p.topics...)
				if states.Pause(p.topics).Err() == nil || retry.Sleep(ctx, promotionPoll) != nil {
					return
				}
			}
		})
	}
	asking.Wait()
}

// awaitChange returns true when the pause is another one, or false when ctx ends. An outage changes nothing.
func (p *pauseProbe) awaitChange(ctx context.Context, from standbyop.Pause) bool {
	for interval := pausePoll; ; {
		var due <-chan time.Time
		if p.image == nil {
			due = time.After(interval)
		}
		select {
		case <-ctx.Done():
			return false
		case <-p.changed:
		case <-due:
		}
		switch now, err := p.read(ctx); {
		case err != nil:
			interval = slowPausePoll
		case now != from:
			return true
		default:
			interval = pausePoll
		}
	}
}

// checkNotPaused is for a command that runs a connector by itself.
func (p *pauser) checkNotPaused(ctx context.Context) error {
	probe := p.watch.newProbe()
	defer probe.close()
	now, err := probe.first(ctx, nil)
	if err != nil {
		return err
	}
	return now.Err()
}
