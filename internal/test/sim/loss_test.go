package sim

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/ottlatag"
	"ottla.dev/ottla/internal/test/seed"
)

// The faults in this file lose records by design, so they strike a topic of their own, beside the usual workload.

// TestLosses has only these faults and no other workload, so it gets through many more seeds than TestClusters.
func TestLosses(t *testing.T) {
	runSeeds(t, seed.Each(10, 98, 397), func(w *world) {
		w.startAll()
		w.injectLoss()
	})
}

// injectLoss runs one of the faults after which invariants S19 to S21 are checked.
func (w *world) injectLoss() {
	rng := w.stream("loss")
	switch rng.IntN(5) {
	case 0:
		replicas := int16(1) // two combined nodes would take the quorum with them
		if !w.hosts[0].broker() {
			replicas += int16(rng.IntN(2))
		}
		w.recreateBehindCut(replicas, time.Duration(rng.IntN(5000))*time.Millisecond, func() {})
	case 1, 2:
		w.runLoss(randomScripts(rng), func(l *loss) { l.electUncleanly(rng.IntN(2) == 0, rng.IntN(4) == 0) })
	default:
		w.runLoss(randomScripts(rng), func(l *loss) { l.acceptLoss(rng.IntN, rng.IntN(2) == 0) })
	}
}

// A txnScript is what a transactional producer does around a loss. In each phase, w writes a record, c commits and
// a aborts.
type txnScript struct {
	legacy     bool   // see transactor
	replicated string // while both replicas are in sync
	alone      string // while the follower is down
	after      string // after the loss
}

func randomScripts(rng *rand.Rand) (scripts []txnScript) {
	pick := func(of ...string) string { return of[rng.IntN(len(of))] }
	for range 1 + rng.IntN(3) {
		scripts = append(scripts, txnScript{
			legacy:     rng.IntN(2) == 0,
			replicated: pick("", "", "wc", "wa", "wawc", "wwcwa") + pick("w", "ww"),
			alone:      pick("", "w", "c", "a", "a", "wc", "wa") + pick("", "", "w", "wc", "wa", "wcwaw"),
			after:      pick("", "c", "wc", "wc", "wa", "wawc"),
		})
	}
	return scripts
}

// loss is a partition with two replicas that loses records under transactions.
type loss struct {
	*world
	p                part
	leader, follower *host
	producers        []*scripted
	written          []*scriptedRecord
	destroyed        [][2]model.Offset // the ranges that the cluster has reported as lost
}

type scripted struct {
	transactor
	script txnScript
	open   []*scriptedRecord // of the current transaction
}

type scriptedRecord struct {
	value    string
	producer int64
	offset   int64 // -1 unless it was acknowledged
	late     bool  // it was written after the loss
	outcome  outcome
}

// runLoss runs the scripts around a fault, which finds the follower stopped. It returns the values that a
// read_committed consumer gets in the end.
func (w *world) runLoss(scripts []txnScript, fault func(*loss)) (values []string) {
	l := &loss{world: w, p: part{"lossy", 0}}
	replicas := w.createSynced(l.p, 2, "min.insync.replicas=1", "retention.ms=-1")
	if replicas == nil {
		return nil
	}
	l.leader = replicas[0]
	l.follower = replicas[1]
	w.note("LOSS with %+v", scripts)
	for i, script := range scripts {
		x := &scripted{script: script}
		x.transactor = transactor{w: w, name: fmt.Sprint("l", i), legacy: script.legacy, producer: model.NoProducer}
		x.c = w.client(context.Background(), "host-of-"+x.name)
		defer x.c.close()
		l.producers = append(l.producers, x)
	}
	l.play(false, func(s txnScript) string { return s.replicated })
	l.follower.stop()
	l.play(false, func(s txnScript) string { return s.alone })
	w.watchFor(1100 * time.Millisecond) // for the markers, and for the checkpoint of the durable offset
	fault(l)
	w.ensureRunning()
	w.within(time.Minute, "all in sync after the loss", w.inSync)
	l.play(true, func(s txnScript) string { return s.after })
	for _, x := range l.producers {
		if len(x.open) > 0 || x.producer == model.NoProducer { // sooner than its timeout would
			l.initialize(x)
		}
	}
	for _, r := range l.check() {
		values = append(values, r.value)
	}
	if !w.t.Failed() { // otherwise the journal shows its records
		w.remove(l.p.topic)
	}
	return values
}

// play runs one phase of all scripts, a step of each in turn.
func (l *loss) play(late bool, phase func(txnScript) string) {
	for i, more := 0, true; more; i++ {
		more = false
		for _, x := range l.producers {
			if steps := phase(x.script); i < len(steps) {
				more = true
				l.step(x, steps[i], late)
			}
		}
	}
}

func (l *loss) initialize(x *scripted) {
	x.open = nil
	l.within(time.Minute, "a producer epoch", func() string { return x.unless(x.initProducer()) })
}

// unless returns the producer's last error for within, or "" if ok.
func (x *transactor) unless(ok bool) string {
	if ok {
		return ""
	}
	return cmp.Or(x.c.lastErr, "none")
}

func (l *loss) step(x *scripted, step byte, late bool) {
	if x.producer == model.NoProducer {
		l.initialize(x)
	}
	ok := true
	switch {
	case step == 'w':
		r := &scriptedRecord{value: fmt.Sprint(len(l.written)), producer: x.producer.ID, late: late}
		l.written = append(l.written, r)
		x.open = append(x.open, r)
		ok = x.write(l.p, []rec{plainRecord(r.value)})
		r.offset = x.lastOffset
	case len(x.open) > 0:
		ok = x.end(step == 'c')
		result := aborted
		if step == 'c' && ok {
			result = committed
		} else if step == 'c' {
			result = ending
		}
		for _, r := range x.open {
			r.outcome = result
		}
		x.open = nil
	}
	l.note("%s of %v: %c: %t", x.name, x.producer, step, ok)
	if !ok {
		x.producer = model.NoProducer
	}
}

// electUncleanly replaces the leader with the follower, by the topic's config or by a request. With relapse, the new
// leader then has a power failure.
func (l *loss) electUncleanly(automatic, relapse bool) {
	if automatic {
		l.within(time.Minute, "the config", func() string {
			return unless(nil, l.setConfig(l.p.topic, "unclean.leader.election.enable", "true"))
		})
	}
	l.leader.crash(nil)
	l.within(time.Minute, "an unclean election", func() string {
		if l.follower.node.Load() == nil && !l.follower.open(startLimit) {
			return "the follower does not start"
		}
		if !automatic {
			l.electUnclean(l.p, l.follower)
		}
		return l.ledBy(l.follower)
	})
	if relapse {
		l.follower.powerCycle()
	}
	l.covered[uncleanElections]++
}

func (l *loss) ledBy(h *host) string {
	if meta := l.partition(l.p); int(meta.Leader) != h.id {
		return fmt.Sprintf("%+v", meta)
	}
	return ""
}

// acceptLoss corrupts the leader's batches that choose selects, and accepts that while the follower is down.
func (l *loss) acceptLoss(choose func(batches int) int, withoutTxnIndex bool) {
	l.leader.stop()
	all := l.batches(l.leader.disk, l.p)
	if len(all) == 0 {
		return
	}
	for range 2 { // the same batch, one longer hole, or two holes
		victim := all[choose(len(all))]
		l.note("CORRUPTION on node %d: offset %d of %s", l.leader.id, victim.BaseOffset(), l.p)
		l.leader.edit(victim.file, func(text []byte) []byte {
			text[victim.pos+len(victim.Batch)-1] = ^victim.Batch[len(victim.Batch)-1]
			return text
		})
		if withoutTxnIndex {
			l.leader.delete(strings.TrimSuffix(victim.file, ".log") + ".txnindex")
		}
	}
	l.within(time.Minute, "the loss to be found", func() string {
		if l.leader.node.Load() == nil && !l.leader.open(startLimit) {
			return "the leader does not start"
		}
		report, _ := l.integrity(l.leader, l.p)
		l.destroyed = report.Lost
		if len(report.Lost) == 0 {
			return "none is reported"
		}
		return ""
	})
	l.within(time.Minute, "the loss to be accepted", func() string {
		if report, ok := l.integrity(l.leader, l.p); !ok || len(report.Lost) > 0 {
			l.requestAcceptance(l.p, l.leader)
			return fmt.Sprintf("%+v", report)
		}
		l.electUnclean(l.p, l.leader)
		return l.ledBy(l.leader)
	})
	l.covered[acceptedWithoutReplica]++
}

// requestAcceptance sends the request of `ottla topic accept-loss`. The caller repeats it until it takes effect.
func (w *world) requestAcceptance(p part, h *host) {
	req := kmsg.NewPtrAlterReplicaLogDirsRequest()
	req.UnknownTags.Set(ottlatag.AcceptLoss, []byte(feature.AcceptLoss))
	req.Dirs = []kmsg.AlterReplicaLogDirsRequestDir{
		{Topics: []kmsg.AlterReplicaLogDirsRequestDirTopic{{Topic: p.topic, Partitions: []int32{p.p}}}},
	}
	_, _ = w.admin.request(h.name+":9092", 2, req)
}

// electUnclean requests that a host lead a partition that has no leader. The caller repeats it until it takes effect.
func (w *world) electUnclean(p part, h *host) {
	req := kmsg.NewPtrElectLeadersRequest()
	req.ElectionType = 1
	req.TimeoutMillis = 1000
	req.Topics = []kmsg.ElectLeadersRequestTopic{{Topic: p.topic, Partitions: []int32{p.p}}}
	req.UnknownTags.Set(ottlatag.Candidate, fmt.Append(nil, h.id))
	_, _ = w.admin.request(h.name+":9092", 2, req)
}

// check verifies invariants S19 to S21, and returns what a read_committed consumer gets.
func (l *loss) check() []rec {
	all, visible := l.readFinal([]part{l.p}) // fails if the last stable offset hangs
	if l.t.Failed() {
		return nil
	}
	partition := "partition=" + l.p.String()
	truncations := l.log.numbers("end_offset", "unclean leader election", partition)
	replaced := l.log.numbers("from_offset", "an abort marker replaces", partition)
	for _, r := range l.written {
		reportedFrom := func(offset int64) bool { return !r.late && offset <= r.offset }
		destroyed := slices.ContainsFunc(l.destroyed, func(lost [2]model.Offset) bool {
			return reportedFrom(int64(lost[0])) && r.offset < int64(lost[1])
		})
		producer := fmt.Sprintf("producer_id=%d ", r.producer)
		unproved := l.log.numbers("first_offset", mayBeLostMessage, partition, producer)
		stored := hasValue(all[l.p], r.value)
		seen := hasValue(visible[l.p], r.value)
		switch {
		case seen && (r.outcome == aborted || r.outcome == open):
			l.violation("S21: read_committed returns %+v, which is aborted", *r)
		case !stored && (destroyed || slices.ContainsFunc(truncations, reportedFrom)):
			l.covered[reportedLost]++
		case !seen && slices.ContainsFunc(unproved, reportedFrom):
		case r.outcome != committed && slices.Contains(replaced, r.offset):
		case !stored && r.offset >= 0, !seen && r.outcome == committed:
			l.violation("S19: %+v is lost without a report; stored: %t", *r, stored)
		}
	}
	l.within(10*time.Second, "S20: equal in-sync replicas", func() string {
		a, found := l.leader.bytes(l.p)
		b, _ := l.follower.bytes(l.p)
		if !found || !slices.Equal(a, b) {
			return fmt.Sprintf("%s differs on nodes %d and %d", l.p, l.leader.id, l.follower.id)
		}
		return ""
	})
	l.covered[restoredAborts] += l.log.count("outcome=aborted")
	l.covered[restoredCommits] += l.log.count("outcome=committed")
	l.covered[unprovedOutcomes] += l.log.count(mayBeLostMessage)
	return visible[l.p]
}

const mayBeLostMessage = "committed records may be lost"

// numbers returns the values of an attribute in the log lines that contain all of texts.
func (j *journal) numbers(attribute string, texts ...string) (values []int64) {
	j.mu.Lock()
	defer j.mu.Unlock()
	for line := range strings.Lines(j.buf.String()) {
		if slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(line, text) }) {
			continue
		}
		_, rest, _ := strings.Cut(line, " "+attribute+"=")
		var n int64
		if _, err := fmt.Sscan(rest, &n); err == nil {
			values = append(values, n)
		}
	}
	return values
}
