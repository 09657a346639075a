package restore

import (
	"context"
	"errors"
	"slices"
	"time"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/tier/point"
)

// If a restore finds that missing or corrupt objects of the backup have cost data, it fails with a list of the losses,
// unless the user accepts them with --skip-damaged. This file has that rule, and two indirect kinds of loss. Intact
// records are lost if the damage hides whether their transaction was committed. And if the manifest of the 11:00
// restore point is corrupt, falling back to the point of 10:00 loses an hour.

// LossError means that a restore has losses, and SkipDamaged is not set. It wraps a *point.DamageError.
type LossError struct{ point.DamageError }

func (e *LossError) Error() string {
	return e.DamageError.Error() +
		"\nRepair these objects, choose another backup with --at, or add --skip-damaged to restore all that is intact"
}

func (e *LossError) Unwrap() error { return &e.DamageError }

// checkLosses returns a *LossError if there are losses that are not accepted.
func checkLosses(damage []point.Damage, accepted bool) error {
	if accepted || !slices.ContainsFunc(damage, point.Damage.IsLoss) {
		return nil
	}
	return &LossError{point.DamageError{Damage: damage}}
}

// KnownDamage returns the damage that was found before any records were read.
func (p *Plan) KnownDamage() []point.Damage { return slices.Concat(p.Skipped, p.source.lost) }

// lostTransaction returns the loss of a producer's records in [start, end). The records are intact, but the damage
// cause hides the outcome of their transaction.
func lostTransaction(
	tp model.TopicPartition, producerID int64, start, end model.Offset, cause point.Damage,
) point.Damage {
	return point.Damage{
		Lost:        point.LostTransaction,
		Topic:       tp.Topic,
		Partition:   tp.Partition,
		Start:       start,
		End:         end,
		Object:      cause.Object,
		Cause:       cause.Cause,
		Transaction: point.Transaction{ProducerID: producerID, Outcome: "unknown"},
	}
}

// inLostTransaction reports whether a batch belongs to a transaction that the damage lists as lost.
func inLostTransaction(damage []point.Damage, b batch.Batch) bool {
	return b.Transactional() && slices.ContainsFunc(damage, func(d point.Damage) bool {
		return d.Lost == point.LostTransaction && d.Transaction.ProducerID == b.Producer().ID &&
			d.Start < b.NextOffset() && b.BaseOffset() < d.End
	})
}

// ignoreTxnStateDamage marks the damage of __transaction_state as harmless, for a restore of single topics. That damage
// affects the topics only through their open transactions, which are listed separately.
func ignoreTxnStateDamage(damage []point.Damage) {
	for i, d := range damage {
		if d.Topic == model.TxnTopic {
			damage[i].Lost = point.LostNothing
		}
	}
}

// SkippedPoints returns the unreadable manifests that a selector may have meant instead of the chosen point.
func SkippedPoints(
	ctx context.Context, store objstore.Store, chosen *point.Point, sel Selector,
) (skipped []point.Damage, _ error) {
	// The user has named the time of this very point.
	if sel.At.Truncate(time.Second).Equal(chosen.Time.Truncate(time.Second)) {
		return nil, nil
	}
	ids, err := point.IDs(ctx, store, chosen.Cluster)
	if err != nil {
		return nil, err
	}
	owners, err := point.Owners(ctx, store, chosen.Cluster)
	if err != nil {
		return nil, err
	}
	for _, id := range ids {
		owner, known := owners[id]
		// A point of another history (another incarnation of the cluster) is no loss, because Choose has ruled it out.
		ofOtherHistory := known && owner != chosen.History.ID
		if id.Sequence() <= chosen.ID.Sequence() || ofOtherHistory {
			continue
		}
		damage := point.Damage{Lost: point.LostPoint, Object: point.ManifestKey(chosen.Cluster, id)}
		later, err := point.Load(ctx, store, chosen.Cluster, id)
		switch {
		case errors.Is(err, objstore.ErrNotFound): // it has just expired
			continue
		case err == nil && later.History.ID != chosen.History.ID:
			continue
		case errors.Is(err, point.ErrVersion):
			damage.Cause = "needs a later release"
		case errors.Is(err, point.ErrCorrupt):
			damage.Cause = "is corrupt"
		// The store has failed, or this point is readable. If the selector has passed over a readable point, it cannot
		// mean an even later point.
		default:
			return skipped, err
		}
		skipped = append(skipped, damage)
	}
	return skipped, nil
}
