package worker

// The brokers check the health of connectors by reading the workers' topics. They cannot reach the Java cluster, the
// Kafka Connect cluster that runs the plugins which are not built in, so a task that failed there would raise no alert.
// This file copies that cluster's statuses into the status topic. It also records when Ottla's workers have taken over
// a config topic from Kafka Connect.

import (
	"context"
	"fmt"
	"maps"
	"reflect"
	"slices"

	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/worker/remote"
	"ottla.dev/ottla/internal/worker/store"
)

// maxJavaCause limits the characters of a published failure cause, because the causes of all tasks of a connector must
// fit into one record.
const maxJavaCause = 1000

// publishJava updates the status topic from a list of the Java cluster's connectors. A failure is only logged, because
// watchJava calls it again after its next listing.
func (w *Worker) publishJava(ctx context.Context, connectors map[string]remote.Connector) {
	changes := w.javaStatusChanges(connectors)
	if len(changes) == 0 {
		return
	}
	limited, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	if err := w.statuses.PutJava(limited, changes); err != nil && ctx.Err() == nil {
		w.log.Warn("cannot publish the status of the Java cluster's connectors", "error", err)
	}
}

// javaStatusChanges returns the statuses that this worker must write; nil stands for a deletion.
func (w *Worker) javaStatusChanges(connectors map[string]remote.Connector) map[string]*store.JavaStatus {
	w.mu.Lock()
	plan := w.plan
	w.mu.Unlock()
	// Readers ignore a status whose writer is not in the group.
	if plan.Member == "" {
		return nil
	}

	// Start by deleting every stored status and writing every listed status, and then drop the needless changes.
	stored := w.statuses.Java()
	changes := map[string]*store.JavaStatus{}
	for name := range stored {
		changes[name] = nil
	}
	for name, c := range connectors {
		changes[name] = &store.JavaStatus{Member: plan.Member, Status: withoutStackTraces(c.Status)}
	}
	maps.DeleteFunc(changes, func(name string, status *store.JavaStatus) bool {
		// Every worker polls the Java cluster, but only the writer of a status updates it while that writer is in the
		// group. Workers that see different states would otherwise overwrite each other forever.
		old := stored[name]
		_, hasWriter := plan.Workers[old.Member]
		ofAnother := hasWriter && old.Member != plan.Member
		// As an exception, a real status replaces "unreachable". The reverse never happens, so this cannot loop.
		knowsMore := status != nil && !isUnreachable(*status) && isUnreachable(old)
		return ofAnother && !knowsMore || reflect.DeepEqual(status, &old)
	})
	return changes
}

func isUnreachable(s store.JavaStatus) bool { return s.Status.Connector.Details.Unreachable }

func withoutStackTraces(s Status) Status {
	cause := func(trace string) string { return fmt.Sprintf("%.*s", maxJavaCause, connectstatus.Cause(trace)) }
	s.Connector.Trace = cause(s.Connector.Trace)
	s.Tasks = slices.Clone(s.Tasks)
	for i, task := range s.Tasks {
		s.Tasks[i].Trace = cause(task.Trace)
	}
	return s
}

// recordTakeover marks a config topic of Kafka Connect as Ottla's. The brokers then report its connectors whenever no
// worker runs, even if they have never seen a worker of the group.
func (w *Worker) recordTakeover(ctx context.Context) {
	for range retry.Doubling(javaRetryInterval, requestTimeout).Loop(ctx) {
		err := w.update(ctx, func(_ context.Context, b *store.Batch) error {
			b.PutTakeover(w.settings.String("group.id"))
			return nil
		})
		if err == nil || ctx.Err() != nil {
			return
		}
		w.log.Warn("cannot record the takeover from Kafka Connect; retrying", "error", err)
	}
}
