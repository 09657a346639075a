package servicetopic

import (
	"slices"
	"strings"
	"testing"
)

func TestAWorkerCountsUnlessTheGroupsShowThatItHasLeft(t *testing.T) {
	const kafka = "\x00\x02\x00\x12http://[::1]:8083/"
	for _, c := range []struct {
		name, metadata, worker string
		want                   bool
	}{
		{"a member", kafka, "[::1]:8083", true},
		{"another port", kafka, "[::1]:808", false},
		{"a dedicated MirrorMaker", "\x00\x02\x00\x07NOTUSED", "east->west", true},
		{"a rebalance", "", "w:8083", true},
		{"an Ottla worker without topics", `{"url":"http://other:8083"}`, "w:8083", true},
	} {
		var live members
		live.add([]byte(c.metadata))
		if got := live.hasOthers() && live.mayInclude(c.worker); got != c.want {
			t.Errorf("%s: got %v", c.name, got)
		}
	}
}

func TestWaitingNamesTheGroupsThatMayHideAKilledWorker(t *testing.T) {
	live := members{hiddenGroups: []string{"etl"}}
	if !live.hasOthers() || !live.mayInclude("w:8083") {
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
