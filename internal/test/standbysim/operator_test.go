package standbysim

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/standbyctl"
	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/test/bubble"
)

// The operator's steps.
const (
	creation   = "creation"
	resync     = "resync"
	switchOver = "switch-over"
	failover   = "failover"
	failback   = "failback"
)

// A step is a command of the operator.
type step struct {
	name string
	// standby is the cluster that has the standby which the command names.
	standby *site
	// requests is about how many the command sends.
	requests int
	// targets are the clusters that a fault may strike meanwhile.
	targets []*site
	run     func(context.Context, *standbyctl.Pair) error
}

// A command is one run of a step.
type command struct {
	// reached is closed when it has sent some number of requests.
	reached   chan struct{}
	remaining atomic.Int64
	done      chan struct{}
	err       error
	// interrupt is like SIGINT, and kill like SIGKILL.
	interrupt, kill func()
}

// OnBrokerWrite implements kgo.HookBrokerWrite.
func (c *command) OnBrokerWrite(kgo.BrokerMetadata, int16, int, time.Duration, time.Duration, error) {
	if c.remaining.Add(-1) == 0 {
		close(c.reached)
	}
}

func (w *world) launch(s step) *command {
	c := &command{reached: make(chan struct{}), done: make(chan struct{})}
	c.remaining.Store(2 + w.rng.Int64N(int64(s.requests)))
	process, kill := context.WithCancel(w.ctx)
	opts := []kgo.Opt{
		kgo.WithContext(process), kgo.WithHooks(c), kgo.RequestTimeoutOverhead(standbyctl.WorkTime + 15*time.Second),
	}
	here := s.standby.client(opts...)
	there := s.standby.other.client(opts...)
	pair := &standbyctl.Pair{
		Name:           standbyName,
		Standby:        standbyctl.New(here, admin.Options{}),
		Source:         standbyctl.New(there, admin.Options{}),
		DefaultReverse: map[string]string{"bootstrap.servers": s.standby.servers()},
		KeepRetention:  true,
		Wait:           time.Minute,
	}
	ctx, cancel := context.WithCancel(process)
	c.interrupt = cancel
	c.kill = kill
	w.note("STEP %s in %s", s.name, s.standby.name)
	w.background.Go(func() {
		defer close(c.done)
		defer here.Close()
		defer there.Close()
		defer kill()
		c.err = s.run(ctx, pair)
		w.note("the %s has ended: %v", s.name, c.err)
	})
	return c
}

// take takes a step. It disturbs some runs, and then expects one to succeed, unless a copy has stopped.
func (w *world) take(s step, disturbedRuns int) {
	defer func(was bool) { w.inStep = was }(w.inStep)
	w.inStep = true
	for range disturbedRuns {
		c := w.launch(s)
		w.disturb(s, c)
		<-c.done
		w.endIfFailed()
		if c.err == nil && w.oneIn(2) { // otherwise it is repeated although it has succeeded
			return
		}
	}
	for {
		c := w.launch(s)
		<-c.done
		w.endIfFailed()
		if c.err == nil {
			return
		}
		mayHaveStopped := s.name == switchOver || s.name == failback
		if !mayHaveStopped || !w.saveIfLost(s, c.err) && !slices.ContainsFunc(w.sites(), w.resyncIfStopped) {
			w.fatal("M4: the %s fails without a fault: %v", s.name, c.err)
		}
	}
}

// saveIfLost follows the advice of a switch-over whose promoted cluster has lost records in an unclean election before
// the other became its standby. It reports whether that was the failure.
func (w *world) saveIfLost(s step, failure error) bool {
	promoted := s.standby
	if s.name == failback {
		promoted = s.standby.other
	}
	hasLost := false
	w.locked(func() { hasLost = slices.ContainsFunc(w.losses, func(x *loss) bool { return x.site == promoted }) })
	if !hasLost || !strings.Contains(failure.Error(), "--no-switch` saves it") {
		return false
	}
	run := func(ctx context.Context, p *standbyctl.Pair) error {
		req := standbyctl.FailbackRequest{NoSwitch: true, Saver: &saver{saved: map[string]bool{}}, Execute: true}
		_, err := p.Failback(ctx, req)
		return err
	}
	w.take(step{name: failback, standby: promoted, requests: 150, targets: w.sites(), run: run}, 0)
	return true
}

func (w *world) disturbedRuns() int { return pick(w, 0, 1, 1, 2) }

func (w *world) disturb(s step, c *command) {
	select {
	case <-c.done:
		return
	case <-c.reached:
	}
	bubble.Elapse(w.upTo(pick(w, time.Millisecond, 20*time.Millisecond, 300*time.Millisecond)))
	how := w.rng.IntN(3)
	if how > 0 {
		w.note("the %s is interrupted", s.name)
		w.count(interrupted(s.name))
		pick(w, c.interrupt, c.kill)()
	}
	if how < 2 {
		w.count(struck(s.name))
		w.strike(pick(w, s.targets...))
	}
}

func (w *world) create() {
	req := standbyop.CreateRequest{Standby: w.standby.Standby(standbyName, w.source.Site), Execute: true}
	req.Standby.TopicConfigs = w.overrides
	run := func(ctx context.Context, p *standbyctl.Pair) error {
		_, err := p.Standby.Create(ctx, req)
		return err
	}
	w.take(step{name: creation, standby: w.standby, requests: 3, targets: w.sites(), run: run}, w.disturbedRuns())
	w.tierMirrors()
}

// tierMirrors switches tiering on in the standby, which does not copy that.
func (w *world) tierMirrors() {
	client := kadm.NewClient(w.standby.client())
	defer client.Close()
	var configs []kadm.AlterConfig
	for name, value := range tiering() {
		configs = append(configs, kadm.AlterConfig{Name: name, Value: &value})
	}
	for _, topic := range topicNames() {
		if !w.kinds[topic].tiered {
			continue
		}
		w.await("tiering "+topic, func() error {
			results, err := client.AlterTopicConfigs(w.ctx, configs, topic)
			if err != nil {
				return err
			}
			return results[0].Err
		})
	}
}

func (w *world) status(s *site) (standbyop.Status, error) {
	client := s.client()
	defer client.Close()
	return statusOf(w.ctx, client)
}

// resyncIfStopped reports whether a cluster had a stopped copy.
func (w *world) resyncIfStopped(s *site) bool {
	status, err := w.status(s)
	if err != nil || !w.checkStatus(s, status, time.Now()) {
		return false
	}
	w.endIfFailed()
	w.note("%s has stopped: %s", s.name, status.Cause)
	for _, t := range status.Topics {
		for _, p := range t.Partitions {
			if p.Stop != nil {
				w.count(map[mirror.Cause]string{
					mirror.Truncated: truncatedCopies, mirror.Compacted: overtakenCopies,
				}[p.Stop.Cause])
			}
		}
	}
	w.resync(s)
	return true
}

func (w *world) resync(s *site) {
	run := func(ctx context.Context, p *standbyctl.Pair) error {
		_, err := p.Standby.Resync(ctx, standbyop.ResyncRequest{Name: standbyName, Execute: true})
		return err
	}
	w.take(step{name: resync, standby: s, requests: 3, targets: w.sites(), run: run}, w.disturbedRuns())
}

var errResynced = errors.New("a copy had stopped")

// audit stops the applications, and checks both clusters.
func (w *world) audit() {
	w.stopLoad(w.oneIn(4))
	w.note("AUDIT")
	var source view
	for err := errResynced; err != nil; {
		began := time.Now()
		w.await("M1: the standby does not equal its source", func() error {
			if source, err = w.compare(began); errors.Is(err, errResynced) {
				return nil
			}
			return err
		})
	}
	w.count(audits)
	w.locked(func() { w.losses = slices.DeleteFunc(w.losses, func(x *loss) bool { return x.ofCopy }) })
	w.check(source, time.Time{})
}

// compare returns the view of the source if the standby is working, and has a checkpoint after some time that equals it.
func (w *world) compare(after time.Time) (source view, _ error) {
	status, err := w.status(w.standby)
	switch {
	case err != nil:
		return source, err
	case status.State == condition.Failed && w.resyncIfStopped(w.standby):
		return source, errResynced
	case status.State != condition.Working || status.Checkpoint.Time.Before(after):
		return source, fmt.Errorf("M4: it is %v: %s; held by %q", status.State, status.Cause, status.HeldBy)
	}
	if hasMissed(status) {
		w.count(missedRanges)
	}
	if source, err = w.read(w.source); err != nil {
		return source, fmt.Errorf("the source: %w", err)
	}
	copied, err := w.read(w.standby)
	if err != nil {
		return source, fmt.Errorf("the standby: %w", err)
	}
	return source, w.difference(source, copied)
}

func hasMissed(status standbyop.Status) bool {
	return slices.ContainsFunc(status.Topics, func(t standbyop.TopicStatus) bool {
		return slices.ContainsFunc(t.Partitions, func(p standbyop.PartitionStatus) bool { return p.Missed != nil })
	})
}

// swap moves the applications to the other cluster.
func (w *world) swap() {
	w.source, w.standby = w.standby, w.source
	w.awaitReplicas(w.source)
}

// switchOver leaves the producers running, so the source must reject their records.
func (w *world) switchOver() {
	w.endGroupSoon()
	run := func(ctx context.Context, p *standbyctl.Pair) error {
		_, err := p.Promote(ctx, standbyop.PromoteRequest{Execute: true})
		return err
	}
	w.take(step{name: switchOver, standby: w.standby, requests: 50, targets: w.sites(), run: run}, w.disturbedRuns())
	w.count(switchOvers)
	w.finishSwitch()
}

func (w *world) endGroupSoon() {
	if w.load != nil {
		time.AfterFunc(w.upTo(2*time.Second), w.load.endGroup)
	}
}

func (w *world) finishSwitch() {
	w.stopLoad(abruptly)
	w.swap()
	w.check(w.awaitView(w.source), time.Time{})
}
