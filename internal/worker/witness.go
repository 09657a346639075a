package worker

import (
	"context"
	"time"

	"ottla.dev/ottla/internal/worker/store"
)

// A witness shows that an offsets topic has lost records while no source ran; see docs/formats/state.md.

const (
	// witnessTopicSuffix makes the name of the topic for the witnesses of Run from that of the offsets topic.
	witnessTopicSuffix = "-witness"
	// witnessTopicTimeout limits how long Run tries to open that topic.
	witnessTopicTimeout = 10 * time.Second
	// forgetTimeout limits how long an outage of the status topic delays the creation of a connector.
	forgetTimeout = 2 * time.Second
)

// keepWitnessWithoutGroup keeps the witness of the offsets topic for Run. That cannot use the status topic, whose
// records tell a worker that the config topic has existed. A check that can only warn does not stop the connector.
func (rt *runtime) keepWitnessWithoutGroup(ctx context.Context, p *prepared) (stop func()) {
	topic := rt.ownTopic("offset", false)
	topic.Name += witnessTopicSuffix
	topic.Partitions = 1
	limited, cancel := context.WithTimeout(ctx, witnessTopicTimeout)
	defer cancel()
	witnesses, err := store.OpenStatuses(limited, rt.options, topic)
	if err != nil {
		if ctx.Err() == nil {
			rt.log.Warn("cannot check whether the offsets topic has lost records while no connector ran", "error", err)
		}
		return func() {}
	}
	rt.witnesses = witnesses
	stopKeeping := rt.offsets.CheckAndKeepWitness(ctx, witnesses, p.name)
	return func() {
		stopKeeping()
		witnesses.Close()
	}
}

// witnessedOffsets is sourceOffsets for a task, which keeps the witness of its connector's own topic.
func (rt *runtime) witnessedOffsets(ctx context.Context, p *prepared) (_ *store.Offsets, release func(), _ error) {
	offsets, closeOffsets, err := rt.sourceOffsets(ctx, p)
	if err != nil || offsets == rt.offsets || rt.witnesses == nil {
		return offsets, closeOffsets, err
	}
	stopKeeping := offsets.CheckAndKeepWitness(ctx, rt.witnesses, p.name)
	return offsets, func() {
		stopKeeping()
		closeOffsets()
	}, nil
}

// forgetWitnesses deletes those of a connector that does not exist, whose own offsets topic may be deleted with it. It
// is called after a deletion, and again before a creation, because the old tasks may write a witness when they stop.
func (w *Worker) forgetWitnesses(ctx context.Context, connector string) {
	if _, exists := w.configs.Get(connector); exists {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, forgetTimeout)
	defer cancel()
	if err := w.statuses.DeleteWitnesses(ctx, connector); err != nil {
		w.log.Warn("cannot delete the witnesses of a deleted connector", "connector", connector, "error", err)
	}
}
