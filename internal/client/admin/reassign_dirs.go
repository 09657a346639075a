package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/kafka/model"
)

// anyDir, in Kafka's reassignment file, leaves the choice of a log directory to the broker.
const anyDir = "any"

// A ReplicaID is a partition on one broker.
type ReplicaID struct {
	model.TopicPartition
	Broker int32
}

// A location is the log directory of a replica, and the one that it is moving to. Either may be "".
type location struct {
	current, future string
	bytes           int64
}

// logDirs describes the log directories of brokers. The result has the brokers that responded.
func (c *Client) logDirs(ctx context.Context, brokers []int32) (kadm.DescribedAllLogDirs, error) {
	all := kadm.DescribedAllLogDirs{}
	var errs []error
	for _, id := range brokers {
		step, cancel := c.Step(ctx)
		dirs, err := Retry(step, func() (kadm.DescribedLogDirs, error) {
			return c.adm.DescribeBrokerLogDirs(step, id, nil)
		})
		cancel()
		if err != nil {
			errs = append(errs, fmt.Errorf("describing the log directories of broker %d: %w", id, err))
			continue
		}
		all[id] = dirs
	}
	return all, errors.Join(errs...)
}

func locate(all kadm.DescribedAllLogDirs, r ReplicaID) (at location) {
	for name, dir := range all[r.Broker] {
		switch p, found := dir.Topics.Lookup(r.Topic, r.Partition); {
		case found && p.IsFuture:
			at.future = name
		case found:
			at.current = name
			at.bytes = p.Size
		}
	}
	return at
}

// A DirMove is a replica that a broker is copying to another of its log directories.
type DirMove struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Broker    int32  `json:"broker"`
	From      string `json:"from"`
	To        string `json:"to"`
}

// DirMoves returns the running moves between log directories. The error concerns the brokers that did not respond.
func (c *Client) DirMoves(ctx context.Context) (moves []DirMove, err error) {
	ctx, cancel := context.WithTimeout(ctx, c.timeout/ProbeShare)
	defer cancel()
	all, err := c.adm.DescribeAllLogDirs(ctx, nil)
	for _, id := range slices.Sorted(maps.Keys(all)) {
		for _, p := range all[id].SortedPartitions() {
			if p.IsFuture {
				at := locate(all, ReplicaID{model.TopicPartition{Topic: p.Topic, Partition: p.Partition}, id})
				moves = append(moves, DirMove{p.Topic, p.Partition, id, at.current, at.future})
			}
		}
	}
	if err != nil {
		err = fmt.Errorf("cannot list all moves between log directories: %w", Unshard(err))
	}
	return moves, err
}

// dirBrokers returns the brokers on which the plan chooses log directories.
func (plan *Reassignment) dirBrokers() (ids []int32) {
	for r := range plan.dirs {
		ids = append(ids, r.Broker)
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

// WantLogDirs adds the log directories that replicas of the plan should be in. Call PlanLogDirs afterwards.
func (plan *Reassignment) WantLogDirs(dirs map[ReplicaID]string) { maps.Copy(plan.dirs, dirs) }

// wantBrokerDirs is WantLogDirs for all selected replicas on some brokers.
func (plan *Reassignment) wantBrokerDirs(dirs map[int32]string) error {
	for _, id := range slices.Sorted(maps.Keys(dirs)) {
		before := len(plan.dirs)
		for _, m := range plan.selected {
			if slices.Contains(m.To, id) {
				plan.dirs[ReplicaID{m.name(), id}] = dirs[id]
			}
		}
		if len(plan.dirs) == before {
			return fmt.Errorf("broker %d has no replica of these partitions; add --to to give it one", id)
		}
	}
	return nil
}

// PlanLogDirs checks the log directories that a plan names, and adds the replicas that are elsewhere to
// its moves. A plan that cancels or continues gets the running moves between log directories.
func (c *Client) PlanLogDirs(ctx context.Context, s *Cluster, plan *Reassignment) error {
	brokers := plan.dirBrokers()
	if plan.cancel || plan.continues {
		brokers = s.LiveBrokers()
	}
	if len(brokers) == 0 {
		return nil
	}
	all, err := c.logDirs(ctx, brokers)
	if err != nil && !plan.cancel {
		return err
	}
	if err != nil { // a broker that hangs is a common reason to cancel
		plan.Warnings = append(plan.Warnings, fmt.Sprintf("moves between log directories may continue: %v", err))
	}
	wanted := plan.dirs
	plan.dirs = map[ReplicaID]string{}
	plan.Moves = nil
	for _, m := range plan.selected {
		for i := range m.To {
			if err := plan.addDir(&m, i, wanted, all); err != nil {
				return err
			}
		}
		if m.LogDirs != nil || !slices.Equal(m.From, m.To) {
			plan.Moves = append(plan.Moves, m)
			plan.want[m.name()] = m.To
		}
	}
	return nil
}

// addDir plans the log directory of the target replica at an index.
func (plan *Reassignment) addDir(m *Move, index int, wanted map[ReplicaID]string, all kadm.DescribedAllLogDirs) error {
	r := ReplicaID{m.name(), m.To[index]}
	at := locate(all, r)
	dir := wanted[r]
	if plan.cancel { // a move to the current directory cancels the running one
		dir = at.current
	}
	if plan.continues {
		dir = at.future
	}
	if dir == "" {
		return nil
	}
	if _, exact := all[r.Broker][dir]; !exact {
		dir = path.Clean(dir)
	}
	described, exists := all[r.Broker][dir]
	switch {
	case dir == at.current && at.future == "":
		return nil
	case !exists:
		return fmt.Errorf("%s: broker %d has no log directory %s; its log_dirs are %s",
			r.TopicPartition, r.Broker, dir, strings.Join(slices.Sorted(maps.Keys(all[r.Broker])), ", "))
	case described.Err != nil:
		return fmt.Errorf("log directory %s of broker %d is offline: %w", dir, r.Broker, described.Err)
	case described.IsCordoned && dir != at.current:
		return fmt.Errorf("log directory %s of broker %d takes no replicas; remove it from cordoned.log.dirs",
			dir, r.Broker)
	}
	if m.LogDirs == nil {
		m.LogDirs = slices.Repeat([]string{anyDir}, len(m.To))
	}
	m.LogDirs[index] = dir
	plan.dirs[r] = dir
	if dir != at.current {
		plan.DirBytes += at.bytes
	}
	return nil
}

// startDirMoves sends AlterReplicaLogDirs. A broker that has no replica yet responds with an error, but
// remembers the directory for it (KIP-113). So this comes before the reassignment, and the new replica is
// copied only once. If early is not set, it instead waits for such replicas.
func (c *Client) startDirMoves(ctx context.Context, plan *Reassignment, early bool) error {
	ctx, cancel := c.Step(ctx)
	defer cancel()
	isMissing := func(err error) bool { return errors.Is(err, kerr.ReplicaNotAvailable) }
	for _, id := range plan.dirBrokers() {
		var req kadm.AlterReplicaLogDirsReq
		for r, dir := range plan.dirs {
			if r.Broker == id {
				req.Add(dir, kadm.TopicsSet{r.Topic: {r.Partition: {}}})
			}
		}
		send := func() (struct{}, error) {
			resp, err := c.adm.AlterBrokerReplicaLogDirs(ctx, id, req)
			for _, r := range resp.Sorted() {
				if r.Err != nil && (!early || !isMissing(r.Err)) {
					err = cmp.Or(err, fmt.Errorf("%s-%d to %s: %w", r.Topic, r.Partition, r.Dir, r.Err))
				}
			}
			return struct{}{}, err
		}
		if _, err := retryWhile(ctx, send, func(_ struct{}, err error) bool { return isMissing(err) }); err != nil {
			return fmt.Errorf("moving replicas between the log directories of broker %d: %w", id, err)
		}
	}
	return nil
}

// pendingDirs returns the partitions with a replica that is not in its planned log directory. running is
// set if any of them may still get there, also after a restart of its broker.
func (c *Client) pendingDirs(
	ctx context.Context, plan *Reassignment,
) (pending map[model.TopicPartition]bool, running bool) {
	all, err := c.logDirs(ctx, plan.dirBrokers())
	running = err != nil
	pending = map[model.TopicPartition]bool{}
	for r, dir := range plan.dirs {
		if at := locate(all, r); at.current != dir || at.future != "" {
			pending[r.TopicPartition] = true
			running = running || at.future == dir
		}
	}
	return pending, running
}

// LiveBrokers returns the IDs of the brokers that are not fenced.
func (s *Cluster) LiveBrokers() (ids []int32) {
	for _, b := range s.Brokers {
		if b.State == "live" {
			ids = append(ids, b.ID)
		}
	}
	return ids
}
