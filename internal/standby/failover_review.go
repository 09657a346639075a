package standby

import (
	"context"
	"slices"

	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/standbyop"
)

// This file has the last checks between planning a failover and executing it, mainly for saved records.
//
// A failover that returns to a checkpoint at offset 100 discards the copied records after it, say up to 120. That range
// is the partition's tail. The command gets the tails from a dry run, writes their records to a file, and lists them in
// the request that executes. If the copy or the checkpoint has moved in between, the file does not
// match, and the execution is rejected.

// review applies the options --rehearse and --save to a planned failover, and checks its effects on retention. It
// returns an error if the failover must not be executed.
func (p *promotion) review(
	ctx context.Context, f failover, plan *standbyop.PromotePlan, order *mirror.Promotion,
) error {
	if p.req.Rehearse {
		// A rehearsal is a failover that can be undone later (rehearsal.go).
		if err := p.rehearse(ctx, order); err != nil {
			return err
		}
	}
	if p.req.Save {
		plan.Tails = f.tails(*order)
		if err := f.checkSaved(plan.Tails); err != nil {
			return err
		}
	}
	return p.checkEffects(ctx, plan)
}

// tails returns the copied offsets that a failover removes. order must be from f.plan, which lists the topics in the
// order of f.mirrors.
func (f failover) tails(order mirror.Promotion) (tails []standbyop.Tail) {
	for i, t := range f.mirrors() {
		for index, p := range t.partitions {
			h := order.Topics[i].Partitions[index]
			// h.End is the offset to which the failover truncates the partition.
			if high := f.polled.leaders[p.id].High; high > h.End {
				tails = append(tails, standbyop.Tail{Topic: t.name, Partition: p.id.Partition, Handover: h, High: high})
			}
		}
	}
	return tails
}

// checkSaved rejects a failover that would remove records that its command has not saved. A topic with an
// offline partition has no tails, because such a failover leaves it a mirror (failover_left.go).
func (f failover) checkSaved(tails []standbyop.Tail) error {
	for _, t := range tails {
		covers := func(saved standbyop.Tail) bool {
			isSame := saved.Partition == t.Partition && saved.Topic == t.Topic
			return isSame && saved.Handover.End == t.Handover.End && saved.High >= t.High
		}
		// A dry run only lists the tails, so nothing has been saved yet.
		if f.req.Execute && !slices.ContainsFunc(f.req.Saved, covers) {
			return invalidf("%s-%d has records that were not there to save; if the source still works, use "+
				"`ottla standby promote` or add --no-save, and otherwise run the command again, with another file if "+
				"you have named one", t.Topic, t.Partition)
		}
	}
	return nil
}
