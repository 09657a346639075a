package streamsgroup

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// task is the part of a subtopology that processes one partition number of its inputs.
type task struct {
	subtopology string
	partition   int32
}

func (t task) compare(u task) int {
	return cmp.Or(strings.Compare(t.subtopology, u.subtopology), cmp.Compare(t.partition, u.partition))
}

// tasks is a set of tasks. In a member's active tasks the value is the member epoch at which the task
// was assigned; elsewhere it is 0. A set is not modified once it is complete.
type tasks map[task]int32

// The roles in which a member can have a task.
const (
	active = iota
	standby
	warmup
	roles
)

// assignment has the tasks of each role.
type assignment [roles]tasks

func (s tasks) has(t task) bool {
	_, ok := s[t]
	return ok
}

// list returns the tasks by subtopology, in order. It is never nil.
func (s tasks) list() []kmsg.TaskIDs {
	list := []kmsg.TaskIDs{}
	for _, t := range slices.SortedFunc(maps.Keys(s), task.compare) {
		if len(list) == 0 || list[len(list)-1].SubtopologyID != t.subtopology {
			list = append(list, kmsg.TaskIDs{SubtopologyID: t.subtopology})
		}
		last := &list[len(list)-1]
		last.Partitions = append(last.Partitions, t.partition)
	}
	return list
}

func (a *assignment) add(role int, t task, epoch int32) {
	if a[role] == nil {
		a[role] = tasks{}
	}
	a[role][t] = epoch
}

func (a assignment) empty() bool { return len(a[active])+len(a[standby])+len(a[warmup]) == 0 }

// within reports whether b has all tasks of a, in the same roles.
func (a assignment) within(b assignment) bool {
	for role, set := range a {
		for t := range set {
			if !b[role].has(t) {
				return false
			}
		}
	}
	return true
}

func (a assignment) same(b assignment) bool { return a.within(b) && b.within(a) }

// overlaps reports whether b has any task of a in the same role.
func (a assignment) overlaps(b assignment) bool {
	for role, set := range a {
		for t := range set {
			if b[role].has(t) {
				return true
			}
		}
	}
	return false
}

// ownedOf returns the tasks that a heartbeat reports, or nil if it does not report them.
func ownedOf(req *kmsg.StreamsGroupHeartbeatRequest) *assignment {
	if req.ActiveTasks == nil {
		return nil
	}
	var a assignment
	for role, list := range [roles][]kmsg.TaskIDs{req.ActiveTasks, req.StandbyTasks, req.WarmupTasks} {
		for _, ids := range list {
			for _, p := range ids.Partitions {
				a.add(role, task{ids.SubtopologyID, p}, 0)
			}
		}
	}
	return &a
}
