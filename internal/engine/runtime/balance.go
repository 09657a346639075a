package runtime

import (
	"cmp"
	"maps"
	"slices"
)

// This file is the assignor that the group's leader runs at each rebalance. An ordinary consumer can take over any
// partition at no cost, but a task with 10 GB of state pauses until its new instance has restored that state from the
// changelog. So each worker reports its current tasks and the state on its disk, and as far as equal task counts allow,
// the assignor leaves each task where it is, or gives it to an instance that has its state. The size of the state is
// not considered.

// protocolVersion is the format version of subscriptions and assignments; see docs/formats/streams.md.
const protocolVersion = 1

// A taskID names a task among instances: a sub-topology by its name, and a partition number.
type taskID struct {
	Sub       string `json:"sub"`
	Partition int32  `json:"partition"`
}

// A subscription is the user data that a worker sends in JoinGroup.
type subscription struct {
	Version  int    `json:"version"`
	Name     string `json:"name"`     // the worker's group instance ID and transactional ID
	Instance string `json:"instance"` // shared by the workers of a state directory
	Nonce    string `json:"nonce"`    // random for each join; the assignment repeats it
	Address  string `json:"address,omitempty"`
	Standbys int    `json:"standbys,omitempty"`
	// Subs are the sub-topologies that the worker can run.
	Subs []subInfo `json:"subs"`
	// Active and Standby are the worker's tasks in Generation, the last generation that it took part in.
	Generation int32    `json:"generation"`
	Active     []taskID `json:"active,omitempty"`
	Standby    []taskID `json:"standby,omitempty"`
	// Local lists the tasks with state on the instance. The higher the sum of a task's changelog offsets, the less
	// remains to restore.
	Local []localTask `json:"local,omitempty"`
}

type subInfo struct {
	Name   string           `json:"name"`
	Inputs map[string]int32 `json:"inputs"` // partition counts
	Logged bool             `json:"logged,omitempty"`
}

func (s subInfo) tasks() (n int32) {
	for _, partitions := range s.Inputs {
		n = max(n, partitions)
	}
	return n
}

type localTask struct {
	taskID
	Offsets int64 `json:"offsets"`
}

// An assignment has the tasks of all workers, so that each instance can find the owner of a key.
type assignment struct {
	Version int           `json:"version"`
	Workers []workerTasks `json:"workers"`
}

// workerTasks is one worker's part of an assignment.
type workerTasks struct {
	Name     string   `json:"name"`
	Instance string   `json:"instance"`
	Nonce    string   `json:"nonce"`
	Address  string   `json:"address,omitempty"`
	Active   []taskID `json:"active,omitempty"`
	Standby  []taskID `json:"standby,omitempty"`
}

// A balancer assigns tasks. The workers' task counts differ by at most one, in total and if possible for each
// sub-topology. Within that limit, a task stays with its worker, or else goes to the instance with most of its state.
type balancer struct {
	workers []candidate
	tasks   []taskID
	counts  map[string]int32 // the number of tasks of each sub-topology
	logged  map[string]bool
	owner   map[taskID]*candidate
	larger  int // how many more workers may get one task above the average
}

// A candidate is a worker with the tasks that it has been given so far.
type candidate struct {
	workerTasks
	subscription *subscription
	runs         map[string]int32 // the task counts of the sub-topologies that it has in common with the leader
	local        map[taskID]int64
	perSub       map[string]int32
}

// balance assigns the tasks of the leader's sub-topologies. The workers in the result are in the order of the
// subscriptions.
func balance(leader *subscription, subscriptions []subscription) assignment {
	b := balancer{counts: map[string]int32{}, logged: map[string]bool{}, owner: map[taskID]*candidate{}}
	for i := range subscriptions {
		b.workers = append(b.workers, newCandidate(leader, &subscriptions[i]))
	}
	for _, sub := range leader.Subs {
		// Workers notice new partitions at different times, so take the highest count that any of them has seen.
		for _, w := range b.workers {
			b.counts[sub.Name] = max(b.counts[sub.Name], w.runs[sub.Name])
		}
		b.logged[sub.Name] = sub.Logged
		for p := range b.counts[sub.Name] {
			b.tasks = append(b.tasks, taskID{sub.Name, p})
		}
	}
	b.larger = len(b.tasks) % len(b.workers)
	// Each pass places only the tasks that the earlier passes have left.
	b.keep()
	b.followState()
	b.spread()
	b.addStandbys(leader.Standbys)
	a := assignment{Version: protocolVersion}
	for _, w := range b.workers {
		a.Workers = append(a.Workers, w.workerTasks)
	}
	return a
}

func newCandidate(leader, s *subscription) candidate {
	c := candidate{
		workerTasks:  workerTasks{Name: s.Name, Instance: s.Instance, Nonce: s.Nonce, Address: s.Address},
		subscription: s, runs: map[string]int32{}, local: map[taskID]int64{}, perSub: map[string]int32{},
	}
	// During a rolling upgrade, instances may have different topologies. A worker can run a sub-topology only if the
	// leader has a sub-topology with the same input topics.
	for _, sub := range s.Subs {
		same := func(other subInfo) bool {
			return maps.EqualFunc(other.Inputs, sub.Inputs, func(_, _ int32) bool { return true }) // only the keys
		}
		if slices.ContainsFunc(leader.Subs, same) {
			c.runs[sub.Name] = sub.tasks()
		}
	}
	for _, l := range s.Local {
		c.local[l.taskID] = l.Offsets
	}
	return c
}

func (c *candidate) canRun(t taskID) bool { return t.Partition >= 0 && t.Partition < c.runs[t.Sub] }

func (b *balancer) hasCapacity(w *candidate) bool {
	average := len(b.tasks) / len(b.workers)
	return len(w.Active) < average || len(w.Active) == average && b.larger > 0
}

// fits reports whether w can take an unassigned task without upsetting the balance.
func (b *balancer) fits(w *candidate, t taskID) bool {
	n := int32(len(b.workers))
	return b.owner[t] == nil && w.canRun(t) && b.hasCapacity(w) && w.perSub[t.Sub] < (b.counts[t.Sub]+n-1)/n
}

func (b *balancer) assign(w *candidate, t taskID) {
	if len(w.Active) == len(b.tasks)/len(b.workers) {
		b.larger--
	}
	b.owner[t] = w
	w.Active = append(w.Active, t)
	w.perSub[t.Sub]++
}

// keep leaves tasks with their current workers, as far as the balance allows.
func (b *balancer) keep() {
	order := make([]*candidate, len(b.workers))
	for i := range order {
		order[i] = &b.workers[i]
	}
	// A worker that has missed a rebalance may still list a task that has moved. The later generation wins.
	slices.SortStableFunc(order, func(x, y *candidate) int {
		return cmp.Compare(y.subscription.Generation, x.subscription.Generation)
	})
	// Tasks with changelogs go first, so that a worker with too many tasks gives up stateless tasks, which are cheap to
	// move.
	for _, logged := range []bool{true, false} {
		for _, w := range order {
			for _, t := range w.subscription.Active {
				if b.logged[t.Sub] == logged && b.fits(w, t) {
					b.assign(w, t)
				}
			}
		}
	}
}

// followState gives unassigned tasks to workers that have their state on disk, the most recent state first.
func (b *balancer) followState() {
	type option struct {
		worker *candidate
		localTask
	}
	var options []option
	for i := range b.workers {
		for _, l := range b.workers[i].subscription.Local {
			options = append(options, option{&b.workers[i], l})
		}
	}
	slices.SortStableFunc(options, func(x, y option) int { return cmp.Compare(y.Offsets, x.Offsets) })
	for _, o := range options {
		if b.fits(o.worker, o.taskID) {
			b.assign(o.worker, o.taskID)
		}
	}
}

// best returns the worker with the lowest cost, or nil if no worker is eligible. A cost is a list of criteria, the most
// important first, and is nil for a worker that is not eligible.
func (b *balancer) best(cost func(*candidate) []int) (best *candidate) {
	var lowest []int
	for i := range b.workers {
		if c := cost(&b.workers[i]); c != nil && (best == nil || slices.Compare(c, lowest) < 0) {
			best = &b.workers[i]
			lowest = c
		}
	}
	return best
}

// unless returns a cost of 1 unless the condition holds.
func unless(condition bool) int {
	if condition {
		return 0
	}
	return 1
}

// spread gives each remaining task to the least loaded worker that can run it.
func (b *balancer) spread() {
	for _, t := range b.tasks {
		if b.owner[t] != nil {
			continue
		}
		b.assign(b.best(func(w *candidate) []int {
			if !w.canRun(t) {
				return nil
			}
			return []int{
				unless(b.hasCapacity(w)),
				int(w.perSub[t.Sub]),
				len(w.Active),
				unless(slices.Contains(w.subscription.Active, t)),
			}
		}), t)
	}
}

// addStandbys gives each task with a changelog up to n standbys, each on another instance.
func (b *balancer) addStandbys(n int) {
	type pair struct{ active, standby string }
	pairs := map[pair]int{}
	for _, t := range b.tasks {
		owner := b.owner[t].Instance
		used := map[string]bool{owner: true}
		for i := 0; i < n && b.logged[t.Sub]; i++ {
			w := b.best(func(w *candidate) []int {
				if used[w.Instance] || !w.canRun(t) {
					return nil
				}
				return []int{
					// Spread the standbys of one instance's tasks. If that instance fails, its tasks are divided
					// evenly, and each survivor should already have the state for its part.
					pairs[pair{owner, w.Instance}],
					unless(w.local[t] > 0),
					unless(slices.Contains(w.subscription.Standby, t)),
					len(w.Standby),
				}
			})
			if w == nil {
				break
			}
			w.Standby = append(w.Standby, t)
			used[w.Instance] = true
			pairs[pair{owner, w.Instance}]++
		}
	}
}
