package sim

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/node"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/seed"
	"ottla.dev/ottla/internal/test/suite"
)

// This file has the course of a run in which one node returns from a snapshot of its disk. The clients are in
// olddisk_clients_test.go, the invariants in olddisk_check_test.go, and the operator in olddisk_remedy_test.go.

// TestOldDisks checks invariants S24 to S27.
//
// Seed 337 fails in about one run of five. After a power failure of all nodes, the node with the old disk takes writes
// before the sound replica is up. That replica then sets its tail aside, and a transaction whose marker was in the tail
// stays open, which blocks read_committed consumers.
func TestOldDisks(t *testing.T) {
	n := 60
	if suite.Race || !suite.Full() {
		n = 6
	}
	seeds := seed.Each(n)
	covered := coverage{}
	defer covered.require(t, len(seeds), oldDiskSituations())
	defer covered.log(t, rareOldDiskSituations())
	runSeeds(t, seeds, func(w *world) {
		w.covered = covered
		r := newRollback(w)
		defer r.stopSupervisors()
		r.run()
	})
}

// A period is a part of a run.
type period int

const (
	beforeSnapshot period = iota
	afterSnapshot         // the restored disk lacks what happens in this period
	afterRollback
)

func (p period) String() string {
	return [...]string{"before the snapshot", "after the snapshot", "after the rollback"}[p]
}

// rollback is a run in which the disk of one node goes back to an earlier moment. The other nodes are called sound.
type rollback struct {
	*world
	ledger
	restored   *host
	period     period
	rolledBack time.Time
	// isUnlucky makes conflicts likely, which are rare otherwise: a node misses what happens after the snapshot, the
	// nodes that know least start first, and clients write as soon as they can.
	isUnlucky bool

	supervisors map[*host]*supervisor
	// applied has the metadata offset that each node had applied when it went down.
	applied map[*host]model.Offset
	// soundISR has the sound in-sync replicas of each partition at the time of the rollback.
	soundISR map[part][]*host
	// soundBatches has the batches that the sound nodes have had before the rollback.
	soundBatches []byte
	// started has the nodes that have stayed up, and then the others in the order of their starts.
	started []*host
	// stayedUp is the number of brokers that have stayed up.
	stayedUp int
	// staleMajority is set if the controllers that lack committed metadata could have elected one of themselves.
	staleMajority bool
	choices       choices
}

// newRollback adapts the world's topology and settings.
func newRollback(w *world) *rollback {
	w.rng = w.stream("old disk")
	if len(w.hosts) == 3 && w.rng.IntN(4) == 0 {
		w.addHost(4, memcluster.Combined)
		w.addHost(5, memcluster.Combined)
		w.props["controller.quorum.voters"] = w.cluster.Voters()
	}
	delete(w.props, "min.insync.replicas")
	if w.rng.IntN(3) > 0 {
		delete(w.props, "metadata.max.idle.interval.ms")
	}
	if w.rng.IntN(3) > 0 {
		delete(w.props, "broker.session.timeout.ms")
		delete(w.props, "broker.heartbeat.interval.ms")
		delete(w.props, "controller.quorum.election.timeout.ms")
		delete(w.props, "replica.lag.time.max.ms")
		delete(w.props, "replica.fetch.backoff.ms")
	}
	w.props["offsets.topic.num.partitions"] = "1"
	w.props["transaction.state.log.num.partitions"] = "1"
	w.props["transaction.state.log.min.isr"] = "2"
	w.props["log.cleaner.backoff.ms"] = "2000"
	w.props["log.cleaner.dedupe.buffer.size"] = "1048576"
	w.props["log.retention.check.interval.ms"] = "2000"
	if w.rng.IntN(6) == 0 {
		w.enableTiering()
	}
	r := &rollback{
		world:       w,
		restored:    w.hosts[w.rng.IntN(len(w.hosts))],
		isUnlucky:   w.rng.IntN(3) == 0,
		supervisors: map[*host]*supervisor{},
		applied:     map[*host]model.Offset{},
		soundISR:    map[part][]*host{},
		choices:     choices{kept: map[part]*keptReplica{}},
	}
	w.note("OLD DISK of node %d among %d nodes, with %v", r.restored.id, len(w.hosts), w.props)
	return r
}

func (r *rollback) run() {
	for _, h := range r.hosts {
		r.launch(h)
	}
	if !r.prepareClients() {
		return
	}
	snapshot := r.takeSnapshot()
	r.period = afterSnapshot
	r.goOn()
	if r.t.Failed() {
		return
	}
	r.rollBack(snapshot)
	r.period = afterRollback
	r.startInTurn()
	if r.recover() {
		r.check()
	}
}

// A supervisor runs a host's node as a service manager does: it lets a start take any time, and restarts a node that
// exits a few times. Until the supervisor has ended, no other goroutine may use the host's machine.
type supervisor struct {
	cancel  context.CancelFunc
	done    chan struct{}
	upSince time.Time // valid while the node is running
	err     error     // why the node has exited for the last time; valid after done is closed
}

// launch starts a node without waiting for it.
func (r *rollback) launch(h *host) {
	const attempts = 3
	r.note("node %d starts", h.id)
	ctx, cancel := context.WithCancel(context.Background())
	s := &supervisor{cancel: cancel, done: make(chan struct{})}
	r.supervisors[h] = s
	go func() {
		defer close(s.done)
		for range attempts {
			if s.err = h.serve(ctx, s); s.err == nil {
				return
			}
			r.note("node %d exits: %v", h.id, s.err)
			time.Sleep(time.Second)
		}
	}()
}

// serve starts the node, and returns the error with which it exits. When ctx ends, it returns nil, and a node that has
// started keeps running.
func (h *host) serve(ctx context.Context, s *supervisor) error {
	if err := h.machine.OpenContext(ctx); ctx.Err() != nil && err != nil {
		return nil
	} else if err != nil {
		return err
	}
	s.upSince = time.Now()
	h.node.Store(h.machine.Node)
	h.w.note("node %d is up", h.id)
	select {
	case <-ctx.Done():
		return nil
	case err := <-h.machine.Failed():
		h.stop()
		return err
	}
}

// exitError returns the error of a node that its supervisor has given up, or nil.
func (r *rollback) exitError(h *host) error {
	select {
	case <-r.supervisors[h].done:
		return r.supervisors[h].err
	default:
		return nil
	}
}

// release ends a host's supervisor, and returns the node if it is running.
func (r *rollback) release(h *host) *node.Node {
	r.supervisors[h].cancel()
	<-r.supervisors[h].done
	return h.node.Load()
}

func (r *rollback) stopSupervisors() {
	for _, h := range r.hosts {
		r.release(h)
	}
}

// takeDown stops a node cleanly, or with a power failure.
func (r *rollback) takeDown(h *host, clean bool) {
	n := r.release(h)
	if n == nil {
		return
	}
	if clean {
		h.stop()
	} else {
		r.note("power failure of node %d", h.id)
		h.crash(r.crashRand())
	}
	r.applied[h] = n.Image().Offset()
}

// bringUp starts a node and waits for it.
func (r *rollback) bringUp(h *host) {
	r.launch(h)
	r.within(time.Minute, "a start before the rollback", func() string {
		if h.node.Load() == nil {
			return fmt.Sprintf("node %d is down", h.id)
		}
		return ""
	})
}

// elapse lets fake time pass. Unlike watchFor it restarts no node, and unlike bubble.Elapse several goroutines may call it.
func elapse(d time.Duration) { <-time.After(d) }

// somePause returns no time, or a time that is shorter or longer than the nodes need to notice a failure.
func somePause(rng *rand.Rand) time.Duration {
	longest := []time.Duration{1, 300 * time.Millisecond, 3 * time.Second, 12 * time.Second}[rng.IntN(4)]
	return time.Duration(rng.Int64N(int64(longest)))
}

// takeSnapshot copies the disk of the node that will be restored.
func (r *rollback) takeSnapshot() (snapshot *vfs.Mem) {
	elapse(somePause(r.rng) / 4) // for some of the checkpoints
	if r.rng.IntN(3) > 0 {
		r.covered[snapshotsWhileRunning]++
		r.duringWrites(func() { snapshot = r.restored.disk.CrashClone(r.crashRand()) })
		r.note("SNAPSHOT of the running node %d", r.restored.id)
		return snapshot
	}
	r.covered[snapshotsAfterStop]++
	r.takeDown(r.restored, true)
	snapshot = r.restored.disk.CrashClone(nil)
	r.note("SNAPSHOT of the stopped node %d", r.restored.id)
	r.bringUp(r.restored)
	if r.rng.IntN(4) > 0 {
		r.within(time.Minute, "all in sync after the snapshot", r.replicated)
	}
	return snapshot
}

// goOn runs the events between the snapshot and the rollback.
func (r *rollback) goOn() {
	if r.isUnlucky {
		r.loseOneNode()
	}
	for range r.rng.IntN(5) {
		h := r.hosts[r.rng.IntN(len(r.hosts))]
		clean := r.rng.IntN(2) == 0
		switch event := r.rng.IntN(7); {
		case event == 0:
			time.Sleep(somePause(r.rng))
		case event == 1 && h.node.Load() != nil:
			r.covered[restartsAfterSnapshot]++
			r.takeDown(h, clean)
			time.Sleep(somePause(r.rng) / 2)
			r.bringUp(h)
		case event == 2:
			r.elect()
		case event == 3:
			r.addTopic()
		case event == 4:
			r.loseOneNode()
		default:
			r.writeRound()
		}
	}
	if r.rng.IntN(8) > 0 {
		r.writeRound()
	}
	elapse(somePause(r.rng) / 4) // for the followers to learn the high watermark, or not
}

// loseOneNode may take a sound node down until after the rollback, if the other controllers keep their majority.
func (r *rollback) loseOneNode() {
	h := r.hosts[r.rng.IntN(len(r.hosts))]
	isDown := func(other *host) bool { return other.node.Load() == nil }
	if h == r.restored || slices.ContainsFunc(r.hosts, isDown) || !h.broker() && len(r.voters()) == 1 {
		return
	}
	r.covered[absentAfterSnapshot]++
	r.takeDown(h, r.rng.IntN(2) == 0)
	elapse(somePause(r.rng))
}

func (w *world) voters() []*host {
	return slices.DeleteFunc(slices.Clone(w.hosts), func(h *host) bool { return h.roles == string(memcluster.Broker) })
}

// rollBack takes the restored node down, alone or with the others, and replaces its disk with the snapshot.
func (r *rollback) rollBack(snapshot *vfs.Mem) {
	r.noteSoundCopies()
	r.noteLostMarkers()
	for _, p := range r.allParts() {
		for _, id := range r.partition(p).ISR {
			if h := r.host(id); h != r.restored && h.node.Load() != nil {
				r.soundISR[p] = append(r.soundISR[p], h)
			}
		}
	}
	others := []string{othersRunning, othersStopped, othersStopped, othersCrashed, othersCrashed}[r.rng.IntN(5)]
	r.covered[others]++
	switch others {
	case othersRunning:
		r.duringWrites(func() { r.takeDown(r.restored, r.rng.IntN(2) == 0) })
	case othersStopped:
		for _, i := range r.rng.Perm(len(r.hosts)) {
			r.takeDown(r.hosts[i], true)
		}
	case othersCrashed:
		r.duringWrites(r.crashAll)
	}
	r.restored.setDisk(snapshot)
	r.rolledBack = time.Now()
	r.note("ROLLBACK of node %d: %s", r.restored.id, others)
	r.covered[restoredRole(r.restored.roles, len(r.voters()))]++
}

// crashAll cuts the power of all nodes at one instant, so that none of them notices the failure of another.
func (r *rollback) crashAll() {
	var wg sync.WaitGroup
	r.note("power failure of all nodes")
	for _, h := range r.hosts {
		if n := r.release(h); n != nil {
			r.applied[h] = n.Image().Offset()
			rng := r.crashRand()
			wg.Go(func() { h.crash(rng) })
		}
	}
	wg.Wait()
}

// startInTurn starts the nodes that are down in a random order, with pauses and perhaps with clients in between.
func (r *rollback) startInTurn() {
	var down []*host
	var committed model.Offset
	for _, i := range r.rng.Perm(len(r.hosts)) {
		h := r.hosts[i]
		if n := h.node.Load(); n != nil {
			r.started = append(r.started, h)
			r.applied[h] = n.Image().Offset()
		} else {
			down = append(down, h)
		}
		committed = max(committed, r.applied[h])
	}
	r.applied[r.restored] = model.NoOffset
	r.stayedUp = len(r.brokers())
	if r.isUnlucky {
		slices.SortStableFunc(down, func(a, b *host) int { return cmp.Compare(r.applied[a], r.applied[b]) })
	}
	if len(r.started) == 0 {
		r.covered[startedAs(slices.Index(down, r.restored), len(down))]++
	}
	withClients := r.rng.IntN(2) == 0 || r.isUnlucky
	for i, h := range down {
		time.Sleep(somePause(r.rng))
		if r.isUnlucky && i == len(down)-1 {
			time.Sleep(10 * time.Second) // for the controller to fence the last node
		}
		if withClients && len(r.brokers()) > 0 {
			r.useCluster()
		}
		r.started = append(r.started, h)
		r.staleMajority = r.staleMajority || 2*r.staleVoters(committed) > len(r.voters())
		r.launch(h)
	}
	if withClients {
		elapse(somePause(r.rng) / 4)
		r.useCluster()
	}
}

// staleVoters counts the started controllers that are not known to have the metadata up to an offset.
func (r *rollback) staleVoters(committed model.Offset) (stale int) {
	for _, h := range r.voters() {
		applied := r.applied[h]
		if n := h.node.Load(); n != nil {
			applied = n.Image().Offset()
		}
		if applied < committed && slices.Contains(r.started, h) {
			stale++
		}
	}
	return stale
}

const (
	// operatorDelay is how long the operator lets the cluster recover by itself, at first and after each remedy.
	operatorDelay = 15 * time.Second
	// recoveryLimit is the time within which the cluster must serve or report a finding that has a remedy.
	recoveryLimit = 75 * time.Second
	// mostRemedies is the number of times that the operator acts before the remedies count as ineffective.
	mostRemedies = 6
)

// recover checks invariant S25: it follows the remedies that the cluster reports, until the cluster serves.
func (r *rollback) recover() bool {
	since := time.Now()
	next := since.Add(operatorDelay)
	for remedies := 0; !r.t.Failed(); time.Sleep(200 * time.Millisecond) {
		why := r.serves()
		if why == "" {
			return true
		}
		if r.replicated() == "" { // each further check creates a topic and writes
			time.Sleep(operatorDelay / 5)
		}
		if time.Now().Before(next) {
			continue
		}
		found := r.health()
		if remedies < mostRemedies && r.followRemedies(found) {
			remedies++
			since = time.Now()
		} else if time.Since(since) > recoveryLimit {
			r.violation("S25: after %d remedies, %s; the nodes' errors are %v, and health reports %v",
				remedies, why, r.exitErrors(), found)
		}
		next = time.Now().Add(operatorDelay)
	}
	return false
}

func (r *rollback) exitErrors() (all []error) {
	for _, h := range r.hosts {
		if err := r.exitError(h); err != nil {
			all = append(all, fmt.Errorf("node %d: %w", h.id, err))
		}
	}
	return all
}

// serves returns "" if all replicas are in sync, all nodes follow the metadata, all kinds of writes succeed, and
// health does not fail.
func (r *rollback) serves() (why string) {
	if why := r.replicated(); why != "" {
		return why
	}
	probe := r.newName("probe")
	if err := r.createWith(probe, 1, 1); err != nil {
		return fmt.Sprint("creating a topic: ", err)
	}
	elapse(time.Second)
	for _, h := range r.hosts {
		if n := h.node.Load(); n == nil || !hasTopic(n, probe) {
			return fmt.Sprintf("node %d does not learn of a new topic", h.id)
		}
	}
	if why := r.replicated(); why != "" {
		return why
	}
	if why := r.writeRound(); why != "" {
		return why
	}
	if r.store != nil && r.choices.hasChosen() {
		elapse(5 * time.Second) // for the leaders to compare their logs with the lists of remote segments
	}
	if found := r.health(); found.failed() {
		return "health fails"
	}
	return r.replicated()
}

func hasTopic(n *node.Node, name string) bool {
	_, ok := n.Image().Topic(name)
	return ok
}
