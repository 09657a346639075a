package sim

import (
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/health"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/text/finding"
)

const (
	// operatorHost is where the health check runs.
	operatorHost = "operator"
	// reportWithin is the time after which health must report a partition that rejects writes.
	reportWithin = 30 * time.Second
	// longestPause is the longest time from a worker's last success to its next attempt.
	longestPause   = writeInterval * sparsePace * 3 / 2
	healthInterval = 10 * time.Second
	// probeValue is the value of the records that confirm that a partition rejects writes.
	probeValue = "probe"
)

// A diagnosis is the result of `ottla cluster health`.
type diagnosis struct {
	cluster  *admin.Cluster // nil after an error
	problems []finding.Finding
	err      error
}

// failed reports whether the command exits with an error.
func (d diagnosis) failed() bool { return d.err != nil || finding.AnyBad(d.problems) }

func (d diagnosis) String() string { return fmt.Sprintf("%v, error %v", d.problems, d.err) }

// operatorClient returns a new client, as each command has.
func (w *world) operatorClient() *kgo.Client {
	var seeds []string
	for _, h := range w.hosts {
		if h.broker() {
			seeds = append(seeds, h.name+":9092")
		}
	}
	cl, err := kgo.NewClient(kgo.SeedBrokers(seeds...), kgo.Dialer(w.net.Dialer(operatorHost)))
	if err != nil {
		w.t.Fatal(err)
	}
	return cl
}

// health does what `ottla cluster health` does.
func (w *world) health() diagnosis {
	cl := w.operatorClient()
	defer cl.Close()
	var d diagnosis
	cluster, err := admin.New(cl, admin.Options{}).InspectCluster(context.Background())
	d.err = err
	if err == nil {
		d.cluster = cluster
		d.problems = health.Problems(cluster)
	}
	w.note("HEALTH %v", d)
	return d
}

// watchQuietCluster checks invariant S16 for the duration d, before any fault.
func (r *partialRun) watchQuietCluster(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end) && !r.t.Failed(); {
		r.watchFor(min(healthInterval, time.Until(end)))
		r.covered[quietSamples]++
		if found := r.health(); found.err != nil || len(found.problems) > 0 {
			r.violation("S16: without any fault, health reports %v", found)
		}
	}
}

// awaitGoodHealth checks that health stops failing once the cluster has recovered.
func (r *partialRun) awaitGoodHealth() {
	for end := time.Now().Add(time.Minute); !r.t.Failed(); r.watchFor(healthInterval / 2) {
		found := r.health()
		if !found.failed() {
			return
		}
		if time.Now().After(end) {
			r.violation("S16: a minute after the recovery, health reports %v", found)
		}
	}
}

// checkRejectionIsReported checks invariant S15.
func (e *episode) checkRejectionIsReported() {
	if time.Now().Before(e.nextHealth) {
		return
	}
	stalled := map[*member]int64{}
	for _, m := range e.members {
		if current, _ := m.stalls(); m.needs != (part{}) && current >= reportWithin+longestPause {
			stalled[m], _ = m.done()
		}
	}
	if len(stalled) == 0 {
		return
	}
	found := e.health()
	e.nextHealth = time.Now().Add(healthInterval)
	if found.failed() {
		e.covered[rejectionSamples]++
		return
	}
	// Health is right if the partition has recovered and the worker has not noticed yet.
	for m, before := range stalled {
		accepted := e.probe(m.needs)
		if n, why := m.done(); n == before && !accepted {
			e.violation("S15: during %v, %s has rejected writes for %v (%s), but health reports only %v",
				e.faults, m.needs, reportWithin, why, found)
		}
	}
}

// probe reports whether the current leader of a partition accepts a write from the operator's host.
func (w *world) probe(p part) bool {
	id := w.partition(p).Leader
	if id == model.NoNode {
		return false
	}
	addr := w.host(id).name + ":9092"
	c := w.client(context.Background(), operatorHost)
	defer c.close()
	switch p {
	case offsetsPart:
		c.leaders[coordinatorKey(0, probeValue)] = leader{addr: addr}
		x := &committer{w: w, c: c, group: probeValue, of: sharePart}
		code, ok := x.commit(1)
		return ok && code == 0
	case txnStatePart:
		c.leaders[coordinatorKey(1, probeValue)] = leader{addr: addr}
		x := &transactor{w: w, c: c, name: probeValue}
		return x.initProducer()
	}
	records := build(batch.Plain(0, model.NoEpoch), []rec{plainRecord(probeValue)})
	resp, err := one[*kmsg.ProduceResponse](c, addr, 12, c.w.produceRequest(p, -1, records))
	return err == nil && resp.Topics[0].Partitions[0].ErrorCode == 0
}
