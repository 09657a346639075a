// Package move moves a connector with its offsets between two runtimes: Ottla's workers and a Kafka Connect cluster.
// Simply creating a source on the other side would start it without its offsets, and running both copies would write
// every record twice.
//
// A move has two phases. Until the commit, the origin owns the connector: it is stopped there, and a stopped copy at
// the destination receives its offsets. After the commit, the destination owns it: the original is deleted, and only
// then does the copy start. At no point do both run, and the origin's offsets are never changed.
//
// Every step can be repeated, so an interrupted move is finished by running it again. A move can be canceled until it
// is committed. The caller commits by storing the phase, and prevents other changes to the connector meanwhile.
package move

import (
	"context"
	"errors"
	"fmt"

	"ottla.dev/ottla/internal/worker/store"
)

// Runtime manages the connector at the origin or at the destination.
type Runtime interface {
	// Stop stops the connector, and waits until its tasks have committed their offsets and ended.
	Stop(context.Context) error
	// Create creates the connector in the stopped state.
	Create(ctx context.Context, config map[string]string) error
	// Delete deletes the connector, if it exists, but not its offsets.
	Delete(context.Context) error
	// SetTarget sets the target state.
	SetTarget(ctx context.Context, target string) error
	Offsets(context.Context) ([]store.Offset, error)
	// Alter sets the offsets of partitions. A nil offset deletes the partition's position.
	Alter(context.Context, []store.Offset) error
}

// Move is the move of one connector.
//
// The offsets are copied unchanged, so if the new config names another source class, that class must understand them.
// Kafka Connect cancels a task that does not stop within task.shutdown.graceful.timeout.ms. The moved connector then
// repeats the records since that task's last commit, as after a crash.
type Move struct {
	From, To Runtime
	Target   string // the target state that the connector had, and gets again
}

// Prepare stops the connector, and makes a stopped copy with this config and the same offsets. After
// it, the caller may commit.
func (m Move) Prepare(ctx context.Context, config map[string]string) error {
	if err := m.From.Stop(ctx); err != nil {
		return fmt.Errorf("cannot stop the connector: %w", err)
	}
	if err := m.To.Delete(ctx); err != nil {
		return fmt.Errorf("cannot delete the copy of an earlier attempt: %w", err)
	}
	if err := m.To.Create(ctx, config); err != nil {
		return fmt.Errorf("cannot create the connector: %w", err)
	}

	// Write only the differences. Both runtimes may share the offsets, as with the consumer group of a sink, and then
	// nothing is written.
	changes, err := m.differences(ctx)
	if err != nil || len(changes) == 0 {
		return err
	}
	if err := m.To.Alter(ctx, changes); err != nil {
		return fmt.Errorf("cannot copy the offsets: %w", err)
	}
	// Read the offsets back, because the original is deleted after the commit.
	if changes, err = m.differences(ctx); err == nil && len(changes) > 0 {
		return errors.New("the offsets differ after they were copied; check that nothing else runs the connector")
	}
	return err
}

// differences returns the changes that give the destination exactly the origin's offsets. They include deleting the
// offsets of an earlier connector with the same name, which could make the moved connector skip records.
func (m Move) differences(ctx context.Context) ([]store.Offset, error) {
	want, err := m.From.Offsets(ctx)
	if err != nil {
		return nil, fmt.Errorf("cannot read the offsets: %w", err)
	}
	have, err := m.To.Offsets(ctx)
	if err != nil {
		return nil, fmt.Errorf("cannot read the offsets at the destination: %w", err)
	}
	return store.OffsetChanges(have, want), nil
}

// Finish completes a committed move.
func (m Move) Finish(ctx context.Context) error {
	if err := m.From.Delete(ctx); err != nil {
		return fmt.Errorf("cannot delete the connector at its origin: %w", err)
	}
	if err := m.To.SetTarget(ctx, m.Target); err != nil {
		return fmt.Errorf("cannot start the connector: %w", err)
	}
	return nil
}

// Cancel undoes a move that is not committed. The connector resumes first, so that it runs again even if
// the destination is down; the copy there has never run.
func (m Move) Cancel(ctx context.Context) error {
	if err := m.From.SetTarget(ctx, m.Target); err != nil {
		return fmt.Errorf("cannot resume the connector: %w", err)
	}
	if err := m.To.Delete(ctx); err != nil {
		return fmt.Errorf("the connector has its earlier state again, but its stopped copy cannot be deleted: %w", err)
	}
	return nil
}
