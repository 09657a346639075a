package worker

import (
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/metadata/backupop"
	"ottla.dev/ottla/internal/sys/retry"
)

// A rehearsal is a cluster that was restored with --rehearsal, to test recovery while the real cluster keeps running.
// Its connectors still name the production databases, so a restored sink would write old records into a live table.
// Workers therefore keep all connectors paused until the rehearsal ends. They leave the stored target states unchanged,
// so each connector then returns to the state that it had.

// rehearsalInterval is how often a worker checks whether the rehearsal has ended.
const rehearsalInterval = time.Second

// detectRehearsal runs once, before any connector starts: a running cluster never becomes a rehearsal.
func (w *Worker) detectRehearsal(ctx context.Context) error {
	err := backupop.CheckNoRehearsal(ctx, w.kafka)
	if !errors.Is(err, backupop.ErrRehearsal) {
		return err
	}
	w.rehearsal.Store(true)
	w.log.Warn("all connectors stay paused", "cause", err)
	return nil
}

// awaitRehearsalEnd starts the connectors when the cluster is no longer a rehearsal.
func (w *Worker) awaitRehearsalEnd(ctx context.Context) {
	for w.rehearsal.Load() && retry.Sleep(ctx, rehearsalInterval) == nil {
		if backupop.CheckNoRehearsal(ctx, w.kafka) == nil {
			w.rehearsal.Store(false)
			w.wake.Raise()
		}
	}
}

// checkNoRehearsal returns an error in a rehearsal. Run uses it, because a connector in the foreground cannot be
// paused.
func (rt *runtime) checkNoRehearsal(ctx context.Context) error {
	cl, err := kgo.NewClient(rt.options...)
	if err != nil {
		return err
	}
	defer cl.Close()
	return backupop.CheckNoRehearsal(ctx, cl)
}
