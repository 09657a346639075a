package sim

import (
	"context"
	"errors"
	"io/fs"
	"math"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/destructive"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/quorum"
	"ottla.dev/ottla/internal/node"
	"ottla.dev/ottla/internal/sys/vfs"
)

// followRemedies does what the nodes' errors and the findings tell an operator to do, and reports whether there was
// anything. The metadata comes first, because it decides which partitions exist.
func (r *rollback) followRemedies(found diagnosis) bool {
	return r.chooseMetadata() || r.chooseReplicas(found) || r.giveUpRemote(found)
}

// chooseMetadata resolves a conflict between two histories of the metadata. The nodes that have exited have the history
// from before the rollback, unless the operator has already chosen that history.
func (r *rollback) chooseMetadata() bool {
	exited := slices.DeleteFunc(slices.Clone(r.hosts), func(h *host) bool {
		return !errors.Is(r.exitError(h), quorum.ErrTwoHistories)
	})
	if len(exited) == 0 {
		return false
	}
	if !r.choices.hasChosenMetadata {
		keepExited := r.rng.IntN(2) == 0
		r.noteMetadataChoice(exited, keepExited)
		if keepExited {
			r.keepMetadataOf(exited)
			return true
		}
		r.covered[keptServingMetadata]++
	}
	for _, h := range exited {
		r.rejoin(h)
		r.launch(h)
	}
	return true
}

// keepMetadataOf makes the cluster continue with the history of the nodes that have exited.
func (r *rollback) keepMetadataOf(exited []*host) {
	losers := slices.DeleteFunc(r.voters(), func(h *host) bool { return slices.Contains(exited, h) })
	for _, h := range losers {
		r.takeDown(h, true)
	}
	if len(losers) < len(r.voters()) {
		r.covered[keptExitedMetadata]++
		for _, h := range losers {
			r.rejoin(h)
		}
	} else {
		r.covered[keptBrokersMetadata]++
		r.continueFromBroker(losers, exited)
	}
	for _, h := range slices.Concat(losers, exited) {
		r.launch(h)
	}
}

// rejoin runs `ottla storage recover --rejoin --accept-loss` on a stopped node.
func (r *rollback) rejoin(h *host) {
	r.note("OPERATOR lets node %d rejoin", h.id)
	cfg := h.toolConfig()
	if _, err := quorum.Rejoin(cfg.FS, cfg.Settings, time.Now(), true); err != nil {
		r.violation("S25: node %d cannot rejoin: %v", h.id, err)
	}
}

// continueFromBroker gives the controllers the longest of the brokers' copies of the metadata log, and runs
// `ottla storage recover --accept-loss`.
func (r *rollback) continueFromBroker(controllers, brokers []*host) {
	source := slices.MaxFunc(brokers, func(a, b *host) int { return int(r.applied[a] - r.applied[b]) })
	dir := path.Join(strings.Split(r.props["log.dirs"], ",")[0], model.MetadataTopic+"-0")
	h := controllers[0]
	r.note("OPERATOR copies the metadata of node %d to node %d", source.id, h.id)
	h.delete(dir)
	entries, err := source.disk.ReadDir(dir)
	err = errors.Join(err, h.disk.Mkdir(dir, 0o755))
	for _, e := range slices.DeleteFunc(entries, fs.DirEntry.IsDir) {
		content, readErr := vfs.ReadFile(source.disk, path.Join(dir, e.Name()), 1<<30)
		err = errors.Join(err, readErr, vfs.WriteFileSync(h.disk, path.Join(dir, e.Name()), content, 0o644))
	}
	cfg := h.toolConfig()
	if err == nil {
		_, err = quorum.AcceptLoss(cfg.FS, cfg.Settings, true)
	}
	if err != nil {
		r.violation("S25: node %d cannot continue with the metadata of node %d: %v", h.id, source.id, err)
	}
	for _, other := range controllers[1:] {
		r.rejoin(other)
	}
}

// toolConfig returns the disk and the settings for a command on the host.
func (h *host) toolConfig() node.Config {
	cfg, err := h.machine.Config()
	if err != nil {
		h.w.t.Fatal(err)
	}
	return cfg
}

// chooseReplicas runs `ottla topic accept-loss --keep` for each conflict of a partition, if health reports one.
func (r *rollback) chooseReplicas(found diagnosis) bool {
	hasConflict := func(n admin.NodeState) bool { return n.Has(condition.ReplicaConflict) }
	if found.cluster == nil || !slices.ContainsFunc(found.cluster.Nodes, hasConflict) {
		return false
	}
	cl := r.operatorClient()
	defer cl.Close()
	operator := admin.New(cl, admin.Options{})
	conflicts, err := operator.Conflicts(context.Background())
	r.note("OPERATOR finds conflicts in %v: %v", conflicts, err)
	// The manual asks for the same side in the partitions that transactions span.
	keepsTxnHolder := r.rng.IntN(2) == 0
	for _, tp := range conflicts {
		plan, err := operator.PlanLoss(context.Background(), tp)
		if err != nil || plan.Conflict == nil {
			r.note("OPERATOR gets no plan for %s: %v", tp, err)
			continue
		}
		side := plan.Conflict.Leader
		situation := keptLeader
		holders := plan.Conflict.Holders
		keepsHolder := r.rng.IntN(2) == 0
		if tp.Topic == txnTopic || tp.Topic == model.TxnTopic {
			keepsHolder = keepsTxnHolder
		}
		if keepsHolder {
			side = holders[r.rng.IntN(len(holders))]
			situation = keptFollower
		}
		p := part{tp.Topic, tp.Partition}
		r.noteReplicaChoice(p, r.host(model.NodeID(side.Broker)))
		r.covered[situation]++
		r.note("OPERATOR keeps %s of node %d: %v", p, side.Broker, operator.Keep(context.Background(), side))
	}
	return true
}

// reportedLosses returns the offsets whose loss `ottla cluster events` shows.
func (r *rollback) reportedLosses() (losses []reportedLoss) {
	cl := r.operatorClient()
	defer cl.Close()
	events, err := admin.New(cl, admin.Options{}).Events(context.Background())
	if err != nil {
		r.violation("S26: %v", err)
	}
	for _, e := range events {
		isFinding := e.Kind.Definition().Class == destructive.Abnormal
		if !isFinding && e.Kind != destructive.TailSetAside && e.Kind != destructive.Stray {
			continue
		}
		for _, x := range e.Ranges {
			if e.Kind == destructive.Stray { // the event is about the whole log
				x.To = math.MaxInt64
			}
			losses = append(losses, reportedLoss{part{e.Topic, x.Partition}, x.From, x.To, e.Kind, isFinding})
		}
	}
	return losses
}

// giveUpRemote runs `ottla topic delete-records` if health reports that the tiered topic lacks records. That may happen
// only if the operator has given up a side that listed their segments.
func (r *rollback) giveUpRemote(found diagnosis) bool {
	hasLoss := func(n admin.NodeState) bool { return n.Has(condition.RemoteDataLost) }
	if found.cluster == nil || !slices.ContainsFunc(found.cluster.Nodes, hasLoss) || !r.choices.hasChosen() {
		return false
	}
	p := part{tieredTopic, 0}
	var end model.Offset
	for _, x := range r.reportedLosses() {
		if x.part == p && x.kind == destructive.Corruption {
			end = max(end, x.to)
		}
	}
	r.noteDeletion(p, end)
	cl := r.operatorClient()
	defer cl.Close()
	var before kadm.Offsets
	before.AddOffset(p.topic, p.p, int64(end), -1)
	deleted, err := kadm.NewClient(cl).DeleteRecords(context.Background(), before)
	r.note("OPERATOR deletes %s before offset %d: %v", p, end, errors.Join(err, deleted.Error()))
	r.covered[unlistedSegments]++
	return true
}

// abortHanging runs `ottla txn abort` for the transactions that `ottla doctor` reports as hanging.
func (r *rollback) abortHanging() {
	cl := r.operatorClient()
	defer cl.Close()
	operator := admin.New(cl, admin.Options{})
	hanging, err := operator.FindHanging(context.Background(), []string{txnTopic}, 0)
	for _, x := range hanging {
		_, abortErr := operator.AbortHanging(context.Background(), txnTopic, 0, x.Start)
		err = errors.Join(err, abortErr)
		r.covered[hangingTransactions]++
	}
	r.note("OPERATOR aborts %d hanging transactions: %v", len(hanging), err)
}
