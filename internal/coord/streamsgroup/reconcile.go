package streamsgroup

// The states of a member, as its record stores them.
const (
	stable     = 1 // it has its target assignment of its epoch
	unrevoked  = 2 // it must revoke tasks before it gets the next epoch
	unreleased = 3 // others must revoke some tasks of its target first
)

// current is a member's progress towards its target assignment.
type current struct {
	epoch, previous    int32
	state              int8
	assigned, revoking assignment
}

// equal ignores the previous epoch, which changes only with another field.
func (c current) equal(d current) bool {
	return c.epoch == d.epoch && c.state == d.state && c.assigned.same(d.assigned) && c.revoking.same(d.revoking)
}

// reconcile returns the next step of a member towards the target of an epoch. owned is what the member
// reports, if it does. taken reports whether the member cannot get a task yet.
func (c current) reconcile(
	epoch int32, target assignment, owned *assignment, taken func(role int, t task) bool,
) current {
	// at is the member's epoch if it has more to revoke.
	at := c.epoch
	switch {
	case c.state == stable && c.epoch == epoch, c.state == unrevoked && (owned == nil || owned.overlaps(c.revoking)):
		return c
	case c.state == unrevoked:
		at++
	}
	next := current{epoch: epoch, previous: c.epoch, state: stable}
	for role, set := range c.assigned {
		for t, since := range set {
			if target[role].has(t) {
				next.assigned.add(role, t, since)
			} else {
				next.revoking.add(role, t, since)
			}
		}
	}
	if !next.revoking.empty() && (owned == nil || owned.overlaps(next.revoking)) {
		next.epoch = at
		next.state = unrevoked
		return next
	}
	next.revoking = assignment{}
	for role, set := range target {
		for t := range set {
			switch {
			case c.assigned[role].has(t):
			case taken(role, t):
				next.state = unreleased
			case role == active:
				next.assigned.add(role, t, epoch)
			default:
				next.assigned.add(role, t, 0)
			}
		}
	}
	return next
}

// holders returns a function that reports whether a member of a process cannot get a task yet: a task
// is active only once, and a process has a task in only one member and role. self is the member's
// stored ID, whose own tasks are no obstacle.
func (g *streamsGroup) holders(self, process string) func(role int, t task) bool {
	var anywhere, inProcess map[task]bool
	return func(role int, t task) bool {
		if anywhere == nil { // most heartbeats never ask
			anywhere = map[task]bool{}
			inProcess = map[task]bool{}
			for id, m := range g.members {
				for r := range roles {
					if id == self || r != active && m.meta.ProcessID != process {
						continue
					}
					for _, set := range []tasks{m.assigned[r], m.revoking[r]} {
						for held := range set {
							anywhere[held] = anywhere[held] || r == active
							inProcess[held] = inProcess[held] || m.meta.ProcessID == process
						}
					}
				}
			}
		}
		return inProcess[t] || role == active && anywhere[t]
	}
}
