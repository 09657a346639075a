package worker

// This file writes what the brokers need to check the connectors that involve Kafka Connect. They read the workers'
// topics, and cannot reach a Java worker.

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

// maxJavaCause is the most characters of a published cause. One record has those of all tasks of a connector.
const maxJavaCause = 1000

// publishJava brings the status topic in line with a list of the Java cluster's connectors. A failure is only logged,
// because the next survey repeats the attempt.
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
	if plan.Member == "" {
		return nil
	}

	stored := w.statuses.Java()
	changes := map[string]*store.JavaStatus{}
	for name := range stored {
		changes[name] = nil
	}
	for name, c := range connectors {
		changes[name] = &store.JavaStatus{Member: plan.Member, Status: withoutStackTraces(c.Status)}
	}
	maps.DeleteFunc(changes, func(name string, status *store.JavaStatus) bool {
		// A status stays with its writer, or workers that see different things would overwrite each other forever.
		old := stored[name]
		_, hasWriter := plan.Workers[old.Member]
		ofAnother := hasWriter && old.Member != plan.Member
		// The exception goes one way only: the Java cluster is reachable if any worker reaches it.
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

// recordTakeover marks a config topic of Kafka Connect as Ottla's. The brokers then report its connectors when no
// worker runs, even if they have never seen one.
func (w *Worker) recordTakeover(ctx context.Context) {
	backoff := retry.Backoff{First: javaRetryInterval, Max: requestTimeout}
	for {
		err := w.update(ctx, func(_ context.Context, b *store.Batch) error {
			b.PutTakeover(w.settings.String("group.id"))
			return nil
		})
		if err == nil || ctx.Err() != nil {
			return
		}
		w.log.Warn("cannot record the takeover from Kafka Connect; retrying", "error", err)
		if backoff.Wait(ctx) != nil {
			return
		}
	}
}
