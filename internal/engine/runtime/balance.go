package runtime

import (
	"cmp"
	"slices"
)

// protocolVersion is that of subscriptions and assignments; see docs/formats/streams.md.
const protocolVersion = 1

// A taskID names a task among instances: a sub-topology by its name, and a partition number.
type taskID struct {
	Sub       string `json:"sub"`
	Partition int32  `json:"partition"`
}

// A subscription is what a worker sends when it joins the group.
type subscription struct {
	Version  int    `json:"version"`
	Name     string `json:"name"`     // the worker's group instance ID and transactional ID
	Instance string `json:"instance"` // shared by the workers of a state directory
	Nonce    string `json:"nonce"`    // differs in each request
	Address  string `json:"address,omitempty"`
	Standbys int    `json:"standbys,omitempty"`
	// Subs are the sub-topologies that the worker can run.
	Subs []subInfo `json:"subs"`
	// Active and Standby are its tasks in the last generation that it took part in.
	Generation int32    `json:"generation"`
	Active     []taskID `json:"active,omitempty"`
	Standby    []taskID `json:"standby,omitempty"`
	// Local has the sum of the changelog offsets for each task with state on the instance.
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

// A share is one worker's part of an assignment.
type workerTasks struct {
	Name     string   `json:"name"`
	Instance string   `json:"instance"`
	Nonce    string   `json:"nonce"`
	Address  string   `json:"address,omitempty"`
	Active   []taskID `json:"active,omitempty"`
	Standby  []taskID `json:"standby,omitempty"`
}

// A balancer assigns tasks. Loads differ by at most one task, in all and if possible for each
// sub-topology. Within that, a task stays with its worker, or else goes to the instance with most of its state.
type balancer struct {
	workers []candidate
	tasks   []taskID
	counts  map[string]int32 // of tasks, by sub-topology
	logged  map[string]bool
	owner   map[taskID]*candidate
	larger  int // how many more workers may get one task above the average
}

type candidate struct {
	workerTasks
	subscription *subscription
	runs         map[string]int32 // the task counts of the sub-topologies that it has in common with the leader
	local        map[taskID]int64
	perSub       map[string]int32
}

// balance assigns the tasks of the leader's sub-topologies to the workers that have the same ones. The
// shares are in the order of the subscriptions.
func balance(leader *subscription, subscriptions []subscription) assignment {
	b := balancer{counts: map[string]int32{}, logged: map[string]bool{}, owner: map[taskID]*candidate{}}
	for i := range subscriptions {
		b.workers = append(b.workers, newCandidate(leader, &subscriptions[i]))
	}
	for _, sub := range leader.Subs {
		for _, w := range b.workers {
			b.counts[sub.Name] = max(b.counts[sub.Name], w.runs[sub.Name])
		}
		b.logged[sub.Name] = sub.Logged
		for p := range b.counts[sub.Name] {
			b.tasks = append(b.tasks, taskID{sub.Name, p})
		}
	}
	b.larger = len(b.tasks) % len(b.workers)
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
	for _, sub := range s.Subs {
		same := func(other subInfo) bool {
			for topic := range other.Inputs {
				if _, ok := sub.Inputs[topic]; !ok {
					return false
				}
			}
			return len(other.Inputs) == len(sub.Inputs)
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

// keep leaves tasks where they are. A worker gives up stateless tasks first, and a claim of a later
// generation wins.
func (b *balancer) keep() {
	order := make([]*candidate, len(b.workers))
	for i := range order {
		order[i] = &b.workers[i]
	}
	slices.SortStableFunc(order, func(x, y *candidate) int {
		return cmp.Compare(y.subscription.Generation, x.subscription.Generation)
	})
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

// best returns the worker with the lowest cost, or nil if the cost of all is nil.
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

func unless(condition bool) int {
	if condition {
		return 0
	}
	return 1
}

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

// addStandbys places copies on other instances. Those of one instance's tasks are spread, so that after
// its failure the balanced assignment finds the state where it needs it.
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
