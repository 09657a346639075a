package host

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/client/statetopic"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/sys/wakeup"
)

const (
	// pausePoll is how often a paused service outside its cluster's nodes requests the states of its topics. One that
	// runs lets the broker delay each response until there is a pause.
	pausePoll = time.Second
	// slowPausePoll takes its place after an error, because the brokers log each failed login.
	slowPausePoll = 5 * time.Second
	// upgradePoll takes its place if the cluster cannot have standbys, as with Apache Kafka. An upgrade changes that.
	upgradePoll = time.Minute
	// pauseTimeout limits one such request, and firstPauseTimeout the attempts before a service starts.
	pauseTimeout      = 5 * time.Second
	firstPauseTimeout = time.Minute
	// probeIdleTimeout keeps the connections open between the requests, because a login costs more than they do.
	probeIdleTimeout = 5 * time.Minute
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
	changed wakeup.Signal
}

// pauser returns the pauser of a service with some client properties and state topics.
func (l Launch) pauser(kafka Properties, topics ...string) *pauser {
	w := &pauseWatch{topics: topics}
	w.options = func() ([]kgo.Opt, error) {
		options, err := clientOptions(kafka)
		return slices.Concat(options, l.stateOptions(kafka)), err
	}
	if l.node != nil && isClientOf(*l.node, kafka) {
		w.image = l.node.Running.Image
		w.changed = wakeup.New()
		l.node.Running.WatchMetadata(w.changed.Raise)
	}
	return &pauser{watch: w, log: l.Log}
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
			p.client, err = kgo.NewClient(append(options,
				kgo.RequestTimeoutOverhead(standbyop.MaxStatesWait+pauseTimeout), // contexts set shorter limits
				kgo.ConnIdleTimeout(probeIdleTimeout),
				kgo.DisableClientMetrics(),
			)...)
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
		return p.pauseInImage(), nil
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
			retry.Every(promotionPoll).Until(ctx, func() bool {
				states, _ := admin.StandbyStates(ctx, client.Broker(int(id)), p.topics...)
				return states.Pause(p.topics).Err() == nil
			})
		})
	}
	asking.Wait()
}

// awaitChange returns true when the pause is another one, or false when ctx ends. An outage changes nothing.
func (w *pauseWatch) awaitChange(ctx context.Context, from standbyop.Pause) bool {
	if w.image != nil {
		return w.awaitImage(ctx, from)
	}
	probe := w.newProbe() // its requests would delay all others on their connection
	defer probe.close()
	var wait time.Duration
	if from.Err() == nil {
		wait = standbyop.MaxStatesWait
	}
	for rest := pausePoll; retry.Sleep(ctx, rest) == nil; {
		now, err := probe.awaitPause(ctx, wait)
		isUnsupported := errors.Is(err, operation.ErrUnsupported) || errclass.Unsupported(err)
		switch {
		case err != nil && !isUnsupported:
			rest = slowPausePoll
		case now != from:
			return true
		case isUnsupported:
			rest = upgradePoll
		default:
			rest = pausePoll
		}
	}
	return false
}

func (w *pauseWatch) awaitImage(ctx context.Context, from standbyop.Pause) bool {
	for {
		select {
		case <-ctx.Done():
			return false
		case <-w.changed:
		}
		if w.pauseInImage() != from {
			return true
		}
	}
}

func (w *pauseWatch) pauseInImage() standbyop.Pause {
	return standbyop.StatesIn(w.image(), w.topics).Pause(w.topics)
}

// awaitPause returns as soon as a broker knows of a pause, and otherwise after at most some time.
func (p *pauseProbe) awaitPause(ctx context.Context, wait time.Duration) (standbyop.Pause, error) {
	client, err := p.connect()
	if err != nil {
		return standbyop.Pause{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, wait+pauseTimeout)
	defer cancel()
	req := standbyop.StatesRequest{Topics: p.topics, WaitMs: wait.Milliseconds()}
	states, err := operation.Call[standbyop.StatesResponse](ctx, admin.AnyBroker(client), standbyop.States, req)
	return states.Pause(p.topics), err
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

// CheckNotPaused returns an error if a service with its state in topic would have to pause, as on a standby.
func (l Launch) CheckNotPaused(ctx context.Context, kafka Properties, topic string) error {
	return l.pauser(kafka, topic).checkNotPaused(ctx)
}
