package runtime

import (
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/engine/topology"
)

// ErrNotLocal is returned for a read of a partition of a store that this instance does not serve now.
var ErrNotLocal = errors.New("the store's partition is not available on this instance")

var errSkeleton = errors.New("running a topology on a cluster is not supported")

// A Storage is a locked state directory with one Pebble database and one memory budget.
type Storage struct{}

// OpenStorage opens or creates a state directory. If memory is 0, the budget is 64 MiB.
func OpenStorage(dir string, memory int64) (*Storage, error) { return nil, errSkeleton }

// Close closes the storage, after all its applications have stopped.
func (s *Storage) Close() error { return errSkeleton }

// Remove deletes the local state of an application that is not running.
func (s *Storage) Remove(id string) error { return errSkeleton }

// An App is one instance of an application.
type App struct{}

// New validates the topology and the configuration. It starts nothing.
func New(t *topology.Topology, cfg Config) (*App, error) { return nil, errSkeleton }

// Run runs the instance, once. It returns nil after a last commit when ctx is canceled or a bounded
// run has ended. It retries the failures of brokers, and returns those of tasks and of the setup.
func (a *App) Run(ctx context.Context) error { return errSkeleton }

// Status returns a snapshot of the instance.
func (a *App) Status() Status { return Status{} }

// Read calls f with the committed entries of one partition of a store, which must belong to a running
// task of this instance, or with stale set to a standby. The partition of a global store is ignored.
func (a *App) Read(store string, partition int32, stale bool, f func(topology.Reader) error) error {
	return errSkeleton
}

// Owners returns the owner of each partition of a store, as of the last rebalance. The partition of a
// key is topology.PartitionOf(key, len(owners)).
func (a *App) Owners(store string) ([]Owner, error) { return nil, errSkeleton }

// A ResetPlan lists what a reset deletes.
type ResetPlan struct {
	ID     string
	Group  bool     // the group exists; its offsets are deleted with it
	Inputs []string // the user topics with committed offsets
	Topics []string // the internal topics
}

// PlanReset finds the group and the internal topics of an application. It fails if instances are running.
func PlanReset(ctx context.Context, cl *kgo.Client, id string) (ResetPlan, error) {
	return ResetPlan{}, errSkeleton
}

// Reset deletes what the plan lists, so that the application starts from the beginning. Instances
// discard their local state when they next run.
func Reset(ctx context.Context, cl *kgo.Client, plan ResetPlan) error { return errSkeleton }
