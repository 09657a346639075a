package standbysim

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/standbyctl"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/test/bubble"
	"ottla.dev/ottla/internal/test/seed"
	"ottla.dev/ottla/internal/test/suite"
)

// The steps and situations of drills.
const (
	rehearsal = "rehearsal"
	discard   = "discard"

	rivalPromotes = "switch-over by a second operator"
	rivalGivesUp  = "switch-over with a short --wait"
	rivalReleases = "release by a second operator"
)

func TestDrills(t *testing.T) {
	suite.Bulk(t)
	n := 1
	if suite.Full() {
		n = 20
	}
	seeds := seed.Each(n)
	covered := map[string]int{}
	for _, s := range seeds {
		t.Run(fmt.Sprint("seed ", s), func(t *testing.T) { simulate(t, s, covered, (*world).drill) })
	}
	situations := append(settingChanges(), rehearsal, failbacks, rivalPromotes, rivalGivesUp, rivalReleases)
	seed.RequireCoverage(t, len(seeds), covered, situations)
}

// drill moves the applications back and forth, while an administrator changes the settings of the cluster that has them.
func (w *world) drill() {
	for _, s := range w.sites() {
		s.Props["authorizer.class.name"] = config.StandardAuthorizer
		s.Props["super.users"] = "User:ANONYMOUS"
	}
	w.onlyCleanElections = true
	if w.oneIn(2) {
		w.overrides = map[string]string{retention: "1000"}
	}
	w.start()
	a := newAdministrator(w)
	w.startLoad()
	w.create()
	w.watch()
	for range 3 {
		w.stopLoad(false)
		a.changeSettings()
		switch w.rng.IntN(4) {
		case 0:
			a.check() // a failover has only the settings that have been copied
			w.dropDeleted()
			w.startLoad()
			w.failOver()
			a.changeSettingsAlone()
			w.failBack()
		case 1:
			a.check()
			w.startLoad()
			w.rehearse()
		default:
			w.startLoad()
			w.switchOverWithRival()
		}
	}
	w.audit()
	a.check()
}

// dropDeleted deletes the copies of the topics that the source has deleted, as the status advises. A failover would
// promote them, because the deletion may be the disaster.
func (w *world) dropDeleted() {
	bubble.Elapse(15 * time.Second) // for the standby to confirm the deletions
	w.resync(w.standby)
}

// switchOverWithRival lets a second operator act while the first switches over.
func (w *world) switchOverWithRival() {
	defer w.watchWritable()()
	bubble.Elapse(w.upTo(2 * time.Second))
	promote := func(wait time.Duration) func(context.Context, *standbyctl.Pair) error {
		return func(ctx context.Context, p *standbyctl.Pair) error {
			p.Wait = wait
			_, err := p.Promote(ctx, standbyop.PromoteRequest{Execute: true})
			return err
		}
	}
	release := func(ctx context.Context, p *standbyctl.Pair) error { return p.Source.Release(ctx, topicNames(), false) }
	first := step{name: switchOver, standby: w.standby, requests: 50, targets: w.sites(), run: promote(time.Minute)}
	rival := first
	rival.name = pick(w, rivalPromotes, rivalGivesUp, rivalReleases)
	switch rival.name {
	case rivalGivesUp:
		rival.run = promote(w.upTo(3 * time.Second))
	case rivalReleases:
		rival.run = release
	}
	w.count(rival.name)
	if w.oneIn(3) { // the promotion then races with the second operator
		w.endGroupSoon()
	}
	patient := w.launch(first)
	bubble.Elapse(w.upTo(4 * time.Second))
	other := w.launch(rival)
	w.disturb(first, pick(w, patient, other, other))
	// Producers that find the source writable again would hold back the promotion, and so hide a lost hold.
	bubble.Elapse(w.upTo(6 * time.Second))
	w.stopLoad(abruptly)
	<-patient.done
	<-other.done
	w.switchOver()
}

// watchWritable checks, until stop is called, that no topic accepts writes in both clusters.
func (w *world) watchWritable() (stop func()) {
	ctx, stop := context.WithCancel(w.ctx)
	sites := w.sites()
	w.background.Go(func() {
		var latest [2]*image.Image // a node that has restarted can be behind
		for retry.Sleep(ctx, 10*time.Millisecond) == nil {
			for i, s := range sites {
				for _, n := range s.running() {
					if img := n.Image(); latest[i] == nil || img.Offset() > latest[i].Offset() {
						latest[i] = img
					}
				}
			}
			for t := range latest[0].Topics() {
				if isWritable(latest[0], t) && isWritable(latest[1], t) {
					w.violation("M11: both clusters accept writes to %s", t.Name)
					return
				}
			}
		}
	})
	return stop
}

func isWritable(img *image.Image, t *image.Topic) bool {
	_, exists := img.TopicByID(t.ID)
	return exists && !mirror.OfTopic(img, t.ID).State.RejectsWrites()
}

// rehearse writes to the standby while the applications go on in the source. The audit finds any record that is left.
func (w *world) rehearse() {
	w.count(rehearsal)
	bubble.Elapse(w.upTo(6 * time.Second))
	w.take(step{
		name: rehearsal, standby: w.standby, requests: 6, targets: w.sites(),
		run: func(ctx context.Context, p *standbyctl.Pair) error {
			p.KeepRetention = false
			_, err := p.Promote(ctx, standbyop.PromoteRequest{Failover: true, Rehearse: true, Execute: true})
			return err
		},
	}, w.disturbedRuns())
	client := w.standby.client()
	defer client.Close()
	for _, p := range w.standby.partitions() {
		r := &kgo.Record{Topic: p.Topic, Partition: p.Partition, Key: []byte("test"), Value: []byte("test")}
		w.await("writing in a rehearsal", func() error { return client.ProduceSync(w.ctx, r).FirstErr() })
	}
	bubble.Elapse(w.upTo(6 * time.Second))
	w.take(step{
		name: discard, standby: w.standby, requests: 2, targets: w.sites(),
		run: func(ctx context.Context, p *standbyctl.Pair) error {
			_, err := p.Discard(ctx, standbyop.DiscardRequest{Execute: true})
			return err
		},
	}, w.disturbedRuns())
	w.audit()
}
