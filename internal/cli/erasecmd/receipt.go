package erasecmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/erasecmd/dependents"
	"ottla.dev/ottla/internal/metadata/erasure"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/text/human"
)

const (
	// exitPending is the exit code of a receipt that is not complete.
	exitPending = 3

	// The pauses between the receipts of --wait.
	firstPoll   = 500 * time.Millisecond
	longestPoll = 10 * time.Second

	stateComplete = "complete"
	stateDone     = "done"
	statePending  = "pending"
)

// listedErasure is a row of --list.
type listedErasure struct {
	Erasure erasure.ID      `json:"erasure"`
	Time    human.Timestamp `json:"time"`
	Records int64           `json:"records"`
	Topics  []string        `json:"topics"`
}

func (r *run) printList(ctx context.Context) error {
	all, err := r.admin.Erasures(ctx, erasure.ListRequest{Topics: r.topics})
	if err != nil {
		return err
	}
	rows := make([]listedErasure, len(all))
	for i, e := range all {
		started, _ := e.ID.Time() // the controller stores only valid IDs
		rows[i] = listedErasure{Erasure: e.ID, Time: human.Timestamp(started.UnixMilli()), Records: e.Records()}
		rows[i].Topics = topicsOf(e)
	}
	return r.Print(r.h.Out, rows)
}

func topicsOf(e erasure.Erasure) (names []string) {
	for _, p := range e.Partitions {
		names = append(names, p.Topic)
	}
	return slices.Compact(names)
}

// printedReceipt is the output of --receipt and --execute.
type printedReceipt struct {
	Erasure erasure.ID `json:"erasure"`
	State   string     `json:"state"`
	Records int64      `json:"records"`
	Topics  []string   `json:"topics"`
	Places  []placeRow `json:"places" show:"rows=place,uncounted"`
	// Outside has the readers that Ottla can neither correct nor check. The receipt does not wait for them.
	Outside []dependentRow `json:"outside" show:"rows=outside,uncounted"`
}

type placeRow struct {
	Kind    erasure.Kind `json:"kind"`
	Name    string       `json:"name"`
	State   string       `json:"state"`
	Pending string       `json:"pending,omitempty" head:"left"`
}

func (p printedReceipt) pending() []placeRow {
	return slices.DeleteFunc(slices.Clone(p.Places), func(row placeRow) bool { return row.State == stateDone })
}

// printReceipt prints the receipt of an erasure, with --wait once it is complete.
func (r *run) printReceipt(ctx context.Context, id erasure.ID) error {
	c := receiptCheck{run: r, id: id}
	receipt, err := c.read(ctx)
	if err != nil {
		return fmt.Errorf("cannot read the receipt of erasure %s: %w", id, err)
	}
	if r.wait {
		receipt = c.await(ctx, receipt)
	}
	r.progress.Clear()
	if err := r.Print(r.h.Out, []printedReceipt{receipt}); err != nil {
		return err
	}
	// A command that has erased the records has done its job, although the rewrite has only started.
	if left := len(receipt.pending()); left > 0 && (r.wait || r.receipt != "") {
		return command.ExitError(exitPending,
			fmt.Errorf("erasure %s is pending in %s", id, human.Count(left, "place", "places")))
	}
	return nil
}

// A receiptCheck reads the receipt of one erasure, perhaps several times.
type receiptCheck struct {
	*run
	id         erasure.ID
	tombstones *tombstoneWatch // nil until their partitions are known
}

// await returns the receipt once it is complete, or the last one if ctx ends. A wait can take days, so it goes on
// after an error.
func (c *receiptCheck) await(ctx context.Context, last printedReceipt) printedReceipt {
	for attempt := range retry.Doubling(firstPoll, longestPoll).Loop(ctx) {
		var err error
		if attempt.Number > 1 {
			var next printedReceipt
			if next, err = c.read(ctx); err == nil {
				last = next
			}
		}
		left := last.pending()
		switch {
		case len(left) == 0:
			return last
		case err != nil:
			c.progress.Log("cannot read the receipt: " + err.Error())
		default:
			c.progress.Log(fmt.Sprintf("%d of %d places done; %s %s: %s",
				len(last.Places)-len(left), len(last.Places), left[0].Kind, left[0].Name, left[0].Pending))
		}
	}
	return last
}

func (c *receiptCheck) read(ctx context.Context) (printed printedReceipt, _ error) {
	receipt, e, err := c.readBrokers(ctx)
	if err != nil {
		return printed, err
	}
	tombstones, hasGrown := c.tombstonePlaces(ctx, receipt, e)
	if hasGrown { // the places that were done now have the tombstones to remove
		if receipt, e, err = c.readBrokers(ctx); err != nil {
			return printed, err
		}
	}
	derived, outside := dependents.Places(ctx, c.admin, e)
	tables, outside := dependents.TablePlaces(ctx, c.admin, c.worker.Connect(), e, outside)
	for _, name := range receipt.Deleted {
		const plan = "the receipt cannot check the tables, views and sinks that have read it; erase the data there"
		outside = append(outside, dependents.Dependent{Kind: erasure.DeletedTopic, Name: name, Plan: plan})
	}
	if ctx.Err() != nil {
		return printed, ctx.Err()
	}
	printed = printedReceipt{
		Erasure: c.id,
		State:   stateComplete,
		Records: receipt.Records,
		Topics:  receipt.Topics,
		Outside: dependentRows(outside),
	}
	for _, place := range slices.Concat(receipt.Places, tombstones, derived, tables) {
		row := placeRow{Kind: place.Kind, Name: place.Name, State: stateDone, Pending: place.Pending}
		if place.Pending != "" {
			row.State = statePending
			printed.State = statePending
		}
		printed.Places = append(printed.Places, row)
	}
	return printed, nil
}

func (c *receiptCheck) readBrokers(ctx context.Context) (receipt erasure.Receipt, e erasure.Erasure, err error) {
	if receipt, err = c.admin.ErasureReceipt(ctx, c.id); err != nil {
		return receipt, e, err
	}
	all, err := c.admin.Erasures(ctx, erasure.ListRequest{ID: c.id})
	switch {
	case err != nil:
		return receipt, e, err
	case len(receipt.Topics) == 0: // all have been deleted
		return receipt, erasure.Erasure{ID: c.id}, nil
	case len(all) == 0:
		return receipt, e, errors.New("a broker does not have the erasure yet; try again")
	}
	return receipt, all[0], nil
}

// tombstonePlaces returns the places of the erasure's tombstones. With --execute it erases the expired and the
// removed ones, and reports whether there were any. After a failure the tombstones are pending, with the cause.
func (c *receiptCheck) tombstonePlaces(
	ctx context.Context, receipt erasure.Receipt, e erasure.Erasure,
) (_ []erasure.Place, hasGrown bool) {
	if len(e.Partitions) == 0 {
		return nil, false
	}
	var err error
	if !c.tombstones.covers(e) {
		c.tombstones, err = c.watchTombstones(ctx, e)
	}
	if err == nil {
		err = c.tombstones.update(ctx, e)
	}
	if err == nil && c.execute && isSettled(receipt) {
		hasGrown, err = c.tombstones.eraseExpired(ctx)
	}
	if err != nil {
		return []erasure.Place{{Kind: tombstonePlace, Pending: "some may be left: " + err.Error()}}, false
	}
	return c.tombstones.places(), hasGrown
}
