package standby

import (
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/text/human"
)

// This file turns the timeouts of operations into errors that distinguish a slow cluster from a stuck cluster.
//
// Creating or promoting thousands of partitions can keep a broker busy for longer than an operation may take. If the
// broker has changed partitions while the operation waited, the client gets a progress error, and the command repeats
// its request for as long as that goes on. Otherwise the error names the step that has timed out, instead of only
// "context deadline exceeded".

// A clusterTimeoutError is a timeout of a wait for this cluster, as opposed to the source. Its text names the event
// that was awaited.
type clusterTimeoutError string

func (e clusterTimeoutError) Error() string { return "timed out waiting for " + string(e) }

func (clusterTimeoutError) Unwrap() error { return context.DeadlineExceeded }

// awaiting turns a timeout into a clusterTimeoutError, and leaves other errors as they are.
func awaiting(what string, err error) error {
	if errors.Is(err, context.DeadlineExceeded) {
		return clusterTimeoutError(what)
	}
	return err
}

func isClusterTimeout(err error) bool { return errors.As(err, new(clusterTimeoutError)) }

// during adds the step that has timed out to an error, and leaves other errors as they are.
func during(step string, err error) error {
	if errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("%s: %w", step, err)
	}
	return err
}

// awaitMetadata waits until this broker has applied all committed metadata.
func (s *Service) awaitMetadata(ctx context.Context) error {
	what := fmt.Sprintf("broker %d to apply the latest metadata", s.broker.NodeID())
	return awaiting(what, s.cfg.Node.CatchUp(ctx))
}

// forClient returns an operation's error as the client gets it. A shutdown and a timeout get retriable error codes.
// changes is the number of partitions that this broker has changed during the operation.
func (s *Service) forClient(name string, changes int64, err error) error {
	switch {
	// The service is closing, which is the likely cause of any error. The client tries again at the next coordinator.
	case err != nil && s.ctx.Err() != nil:
		return s.stopping()
	case isClusterTimeout(err) && changes > 0:
		return standbyop.Progressf("broker %d has created, changed or deleted %s, and has more to do",
			s.broker.NodeID(), human.Count(changes, "more partition", "more partitions"))
	case isClusterTimeout(err):
		return operation.Errorf(kerr.RequestTimedOut, "%v", err)
	// A clusterTimeoutError matches context.DeadlineExceeded too, so this case comes last. An error that already has a
	// Kafka error code keeps it.
	case errors.Is(err, context.DeadlineExceeded) && !errclass.HasCode(err):
		return operation.Errorf(kerr.RequestTimedOut, "%s has timed out on broker %d: %v", name, s.broker.NodeID(), err)
	}
	return err
}
