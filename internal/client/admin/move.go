package admin

import (
	"context"
	"errors"
	"fmt"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/balance"
	"ottla.dev/ottla/internal/sys/retry"
)

// Move is a planned change of a partition's replicas.
type Move struct {
	Topic     string  `json:"topic"`
	Partition int32   `json:"partition"`
	From      []int32 `json:"replicas"`
	To        []int32 `json:"then"`
	// CopyBytes is what the new replicas copy. MeasureMoves sets it.
	CopyBytes int64 `json:"copy_bytes,omitempty" show:"wide"`
	// LogDirs has a log directory or "any" for each replica of To. It is nil if the move chooses none.
	LogDirs []string `json:"log_dirs,omitempty" show:"if-set"`

	partition *Partition // as it is now; nil in the preview of a task
}

func (m Move) name() model.TopicPartition {
	return model.TopicPartition{Topic: m.Topic, Partition: m.Partition}
}

func toMoves(moves []balance.Move) (out []Move) {
	for _, m := range moves {
		l := Move{Topic: m.Topic, Partition: m.Partition}
		for _, id := range m.From {
			l.From = append(l.From, int32(id))
		}
		for _, id := range m.To {
			l.To = append(l.To, int32(id))
		}
		out = append(out, l)
	}
	return out
}

// Progress is the progress of a set of replica moves, counted in partitions.
type Progress struct {
	Done, Total int
	Running     int // reassignments that are running in the whole cluster
}

// pollInterval is how often the Await functions read the cluster state.
const pollInterval = 500 * time.Millisecond

// ErrInterrupted is returned by the Await functions when their context is done.
var ErrInterrupted = errors.New(
	"interrupted; the moves that have started continue, and `ottla cluster status` shows them")

// poll reads the cluster state until remaining reports completion, and returns the last state.
// Completion must be seen twice in a row, because replica lists come from a broker, whose metadata
// may lag behind the active controller, which lists the reassignments. progress may be nil.
func (c *Client) poll(
	ctx context.Context, total int, progress func(Progress), remaining func(*Cluster) (int, bool),
) (*Cluster, error) {
	wasDone := false
	for range retry.Every(pollInterval).Loop(ctx) {
		s, err := c.DescribeCluster(ctx)
		if ctx.Err() != nil {
			return nil, ErrInterrupted
		}
		if err == nil {
			err = s.ReassignmentsErr
		}
		if err != nil {
			return nil, fmt.Errorf("%w\nThe moves that have started continue; `ottla cluster status` shows them", err)
		}
		n, done := remaining(s)
		done = done && s.TasksErr == nil
		total = max(total, n)
		if progress != nil && (!done || wasDone) {
			progress(Progress{total - n, total, s.reassigning()})
		}
		if done && wasDone {
			return s, nil
		}
		wasDone = done
	}
	return nil, ErrInterrupted
}

// reassigning returns the number of partitions with a running reassignment.
func (s *Cluster) reassigning() (n int) {
	for i := range s.Partitions {
		if s.Partitions[i].Reassigning() {
			n++
		}
	}
	return n
}
