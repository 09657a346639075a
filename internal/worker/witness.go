package worker

import (
	"context"
	"time"

	"ottla.dev/ottla/internal/worker/store"
)

// If an offsets topic is deleted and created again while no source runs, it looks like a new topic, and sources would
// start over without a warning. A witness reveals that: it is a record in another topic with the last known position of
// each partition (docs/formats/state.md). Worker.open keeps the witnesses of a group's own topics. This file covers the
// other two cases: the foreground Run, and a connector with its own offsets topic.

const (
	// witnessTopicSuffix is appended to the name of the offsets topic to name the topic in which Run keeps witnesses.
	witnessTopicSuffix = "-witness"
	// witnessTopicTimeout limits how long Run tries to open that topic.
	witnessTopicTimeout = 10 * time.Second
	// forgetTimeout limits how long an outage of the status topic delays the creation of a connector.
	forgetTimeout = 2 * time.Second
)

// keepWitnessWithoutGroup checks and maintains the witness of the offsets topic for Run. Run cannot use the status
// topic for that: it creates no config topic, and a later worker that found status records would conclude that the
// config topic had been deleted.
func (rt *runtime) keepWitnessWithoutGroup(ctx context.Context, p *prepared) (stop func()) {
	topic := rt.ownTopic("offset", false)
	topic.Name += witnessTopicSuffix
	topic.Partitions = 1
	limited, cancel := context.WithTimeout(ctx, witnessTopicTimeout)
	defer cancel()
	witnesses, err := store.OpenStatuses(limited, rt.options, topic)
	// The check can only warn, so its failure must not stop the connector.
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

// witnessedOffsets is like sourceOffsets. If the connector has its own offsets topic, it also checks and maintains that
// topic's witness until release is called.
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

// forgetWitnesses deletes the witnesses of a connector, unless the connector exists. A user may delete a connector
// together with its offsets topic, and a new connector of the same name must not report that as a loss. It is called
// after a deletion, and again before a creation, because the old tasks may write a witness when they stop.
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
