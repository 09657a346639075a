package runtime

import (
	"context"
	"fmt"
	"slices"
	"time"

	"ottla.dev/ottla/internal/engine/task"
	"ottla.dev/ottla/internal/engine/topology"
)

// A location is where a task stands in its topics.
type location struct {
	positions  []task.Position // for each input
	stable     []int64         // the last stable offset of each input
	at         time.Time       // before stable was listed
	committed  bool            // some input has a committed offset
	changelogs []logRange      // for each store
}

// locate runs in the background. It first waits until the last owner's offsets are final. All that the
// owner has committed then lies below the changelogs' high watermarks, even if the open transaction of
// a crashed owner keeps the last stable offsets lower.
func (w *worker) locate(ctx context.Context, id taskID, standby bool) (l location, err error) {
	sub := w.plan.sub(id)
	if !standby {
		if l, err = w.locateInputs(ctx, id); err != nil {
			return l, err
		}
	}
	// A former leader that is cut off from the controller would still respond, with an old high watermark.
	if err := w.conn.retry(ctx, w.conn.refresh); err != nil {
		return l, err
	}
	for _, topic := range w.plan.Subs[sub].Changelogs {
		var r logRange
		if topic >= 0 {
			if r, err = w.conn.listRange(ctx, partitionID{w.plan.Topics[topic].Name, id.Partition}, false); err != nil {
				return l, err
			}
		}
		l.changelogs = append(l.changelogs, r)
	}
	return l, nil
}

func (w *worker) locateInputs(ctx context.Context, id taskID) (l location, err error) {
	inputs := w.plan.inputs(id)
	present := slices.DeleteFunc(slices.Clone(inputs), func(p partitionID) bool { return p.topic == "" })
	committed, err := fetchOffsets(ctx, &w.member.coordinator, present, true)
	if err != nil {
		return l, w.member.explain(needs("Describe", err))
	}
	l = location{
		positions: make([]task.Position, len(inputs)),
		stable:    make([]int64, len(inputs)),
		at:        time.Now(),
		committed: len(committed) > 0,
	}
	for i, p := range inputs {
		if p.topic == "" {
			continue
		}
		r, err := w.conn.listRange(ctx, p, true)
		if err != nil {
			return l, err
		}
		position, ok := committed[p]
		if ok {
			err = w.checkOffset(ctx, p, position.Offset, r)
		} else {
			position.Offset, err = w.firstOffset(ctx, p, &w.plan.Topology.Subtopologies[w.plan.sub(id)].Inputs[i], r)
		}
		if err != nil {
			return l, err
		}
		l.positions[i] = position
		l.stable[i] = r.end
	}
	return l, nil
}

// checkOffset rejects a committed offset outside the log, since to skip or repeat records would change the results.
func (w *worker) checkOffset(ctx context.Context, p partitionID, offset int64, r logRange) (err error) {
	if offset > r.end {
		if r.end, err = w.conn.listOffset(ctx, p, latest, false); err != nil {
			return err
		}
	}
	const remedy = "to continue, set the offset (ottla group reset-offsets %[3]s), or %[4]s"
	switch {
	case offset < r.start:
		return p.wrap(fmt.Errorf(
			"committed offset %d is below the log start offset %d, so records were deleted before they were processed; "+
				remedy,
			offset,
			r.start,
			w.cfg.ID,
			w.layout.ResetAdvice(),
		))
	case offset > r.end:
		return p.wrap(fmt.Errorf(
			"committed offset %d is beyond the log end offset %d, so the log has been truncated; "+remedy,
			offset,
			r.end,
			w.cfg.ID,
			w.layout.ResetAdvice(),
		))
	}
	return nil
}

// firstOffset returns where an input without a committed offset starts.
func (w *worker) firstOffset(ctx context.Context, p partitionID, in *topology.Input, r logRange) (int64, error) {
	if w.options.From <= 0 || in.Internal || in.Table || in.Time != nil {
		return r.start, nil
	}
	offset, err := w.conn.listOffset(ctx, p, w.options.From, true)
	if offset < 0 {
		offset = r.end
	}
	return offset, err
}
