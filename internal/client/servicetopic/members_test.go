package servicetopic

import (
	"slices"
	"strings"
	"testing"
)

// These are from the serializers of Kafka 4.3.1. The assignments have the connector x and the task 0 of db, or nothing.
const (
	configOffset = "\x00\x00\x00\x00\x00\x00\x00\x07"
	leader       = "\x00\x00\x00\x01l\x00\x07NOTUSED" + configOffset
	tasks        = "\x00\x00\x00\x02\x00\x01x\x00\x00\x00\x01\xff\xff\xff\xff\x00\x02db\x00\x00\x00\x01\x00\x00\x00\x00"
	noRevocation = "\x00\x00\x00\x00\x00\x00\x00\x00"

	eagerAssignment = "\x00\x00" + leader + tasks
	newTasks        = "\x00\x02" + leader + tasks + noRevocation
	noNewTasks      = "\x00\x02" + leader + "\x00\x00\x00\x00" + noRevocation

	eagerMember  = "\x00\x00\x00\x07NOTUSED" + configOffset
	newMember    = "\x00\x02\x00\x07NOTUSED" + configOffset + "\xff\xff\xff\xff"
	formerMember = "\x00\x02\x00\x07NOTUSED" + configOffset + "\x00\x00\x00\x3b" + newTasks
)

func TestAWorkerCountsUnlessTheGroupsShowThatItHasLeft(t *testing.T) {
	const kafka = "\x00\x00\x00\x12http://[::1]:8083/" + configOffset
	for _, c := range []struct {
		name, metadata, assignment, worker string
		want                               bool
	}{
		{"a member", kafka, "", "[::1]:8083", true},
		{"another port", kafka, "", "[::1]:808", false},
		{"the successor of a killed worker", kafka, eagerAssignment, "killed:8083", true},
		{"an eager MirrorMaker", eagerMember, eagerAssignment, "east->west", true},
		{"a MirrorMaker with new tasks", newMember, newTasks, "east->west", true},
		{"a MirrorMaker that has kept its tasks", formerMember, noNewTasks, "host:8083/east->west", true},
		{"a killed MirrorMaker", newMember, noNewTasks, "east->west", false},
		{"a malformed assignment", newMember, newTasks[:30], "east->west", true},
		{"a rebalance", "", "", "w:8083", true},
		{"an Ottla worker without topics", `{"url":"http://other:8083"}`, "", "w:8083", true},
	} {
		var live members
		live.add([]byte(c.metadata), []byte(c.assignment))
		if got := live.hasOthers() && live.mayRun(&connector{name: "db", workers: []string{c.worker}}); got != c.want {
			t.Errorf("%s: got %v", c.name, got)
		}
		if live.mayRun(&connector{name: "db"}) {
			t.Errorf("%s: a connector runs although all its tasks have ended", c.name)
		}
	}
}

func TestWaitingNamesTheGroupsThatMayHideAKilledWorker(t *testing.T) {
	live := members{hiddenGroups: []string{"etl"}}
	if !live.hasOthers() || !live.mayRun(&connector{workers: []string{"w:8083"}}) {
		t.Error("the worker may be in the hidden group")
	}
	running := Sources{hiddenGroups: live.hiddenGroups}
	if waiting := running.Waiting(); len(waiting) > 0 {
		t.Errorf("without connectors: %q", waiting)
	}
	running.Others = []string{"db"}
	namesGroup := func(line string) bool { return strings.HasSuffix(line, ": etl") }
	if waiting := running.Waiting(); !slices.ContainsFunc(waiting, namesGroup) {
		t.Errorf("got %q", waiting)
	}
}
