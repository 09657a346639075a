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

// releaseBeforeStandbys is the last release that can only be a source, and gives no instants.
const releaseBeforeStandbys = "0.3.0"

// A standby needs new brokers at home, but copies an earlier release. It loses nothing while the nodes of both clusters
// are replaced one at a time under load, and has instants once the source has been upgraded.
func TestStandbyThroughARollingUpgrade(t *testing.T) {
	fullOnly(t)
	if run.target != "ottla" {
		t.Skip("this is about versions of Ottla")
	}
	startOld := func() []*broker {
		nodes := prepareCluster(t, 3, nil)
		for _, b := range nodes {
			b.exe = testbed.OttlaAt(t, releaseBeforeStandbys)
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
	// expect repeats a command of `ottla standby` until it succeeds or fails, as wanted, and prints a text.
	expect := func(succeeds bool, line, text string) {
		t.Helper()
		args := slices.Concat([]string{"standby"}, strings.Fields(line), []string{"-b", standby[0].Addr})
		wait.Within(t, 2*time.Minute, line, func() error {
			out, err := try(testbed.CoreOttla(t), args...)
			if printed := fmt.Sprint(out, err); (err == nil) != succeeds || !strings.Contains(printed, text) {
				return fmt.Errorf("want %q, got %s", text, printed)
			}
			return nil
		})
	}

	ledgers := []*ledger{newLedger("once", true)}
	replicated(t, source, "once", killPartitions)
	stop := work(t, faultSeed(t), ledgers, kgo.AllISRAcks(), source[0].Addr, seeds(source))
	awaitAcks(t, ledgers, 200)

	create := "create dr --execute --source " + source[0].Addr + "," + source[1].Addr
	expect(false, create, "runs another release")
	upgrade(standby[0])
	upgrade(standby[1])
	expect(false, create, "broker 3 does not run standbys: it is an earlier release")
	upgrade(standby[2])
	expect(true, create, "can tear transactions")
	expect(true, "status dr", "not one instant: the source is not Ottla, or is an earlier release")

	for i := range source {
		upgrade(source[i])
		inSync(t, source, "once")
		upgrade(standby[i])
		inSync(t, standby, "once")
		awaitAcks(t, ledgers, 200)
	}
	expect(true, "status dr", "old, one instant")
	stop()
	expect(true, "verify dr", "records are equal")
	expect(true, "promote dr --execute", "promoted 1 topic")
	check(t, "in the standby", standby[0].Addr, ledgers)
}
