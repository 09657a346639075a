package compat_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

// A standby loses nothing while the nodes of both clusters are upgraded one at a time under load.
func TestStandbyThroughARollingUpgrade(t *testing.T) {
	fullOnly(t)
	if run.target != "ottla" {
		t.Skip("this is about versions of Ottla")
	}
	startOld := func() []*broker {
		nodes := prepareCluster(t, 3, nil)
		for _, b := range nodes {
			b.exe = testbed.OttlaAt(t, testbed.LatestRelease())
		}
		launchAll(t, nodes)
		return nodes
	}
	source := startOld()
	standby := startOld()
	upgrade := func(b *broker) {
		t.Helper()
		b.stop(t)
		b.exe = ""
		b.start(t)
	}
	// expect repeats a command of `ottla standby` until it succeeds and prints a text.
	expect := func(line, text string) {
		t.Helper()
		args := slices.Concat([]string{"standby"}, strings.Fields(line), []string{"-b", standby[0].Addr})
		wait.Within(t, 2*time.Minute, line, func() error {
			out, err := try(testbed.CoreOttla(t), args...)
			if printed := fmt.Sprint(out, err); err != nil || !strings.Contains(printed, text) {
				return fmt.Errorf("want %q, got %s", text, printed)
			}
			return nil
		})
	}

	ledgers := []*ledger{newLedger("once", true)}
	replicated(t, source, "once", killPartitions)
	stop := work(t, faultSeed(t), ledgers, kgo.AllISRAcks(), source[0].Addr, seeds(source))
	awaitAcks(t, ledgers, 200)

	expect("create dr --execute --source "+source[0].Addr+","+source[1].Addr, "")
	for i := range source {
		upgrade(source[i])
		inSync(t, source, "once")
		upgrade(standby[i])
		inSync(t, standby, "once")
		awaitAcks(t, ledgers, 200)
	}
	expect("status dr", "old, transactionally consistent")
	stop()
	expect("verify dr", "records are equal")
	expect("promote dr --execute", "promoted 1 topic")
	check(t, "in the standby", standby[0].Addr, ledgers)
}
