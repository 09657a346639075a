package compat_test

import (
	"errors"
	"maps"
	"os"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/test/wait"
)

// countLost counts words that the cluster is about to lose, and stops the application. The state directory then has
// their updates, and a checkpoint that vouches for them.
func (w *wordCounter) countLost(t *testing.T, b *broker) {
	t.Helper()
	sent := maps.Clone(w.sent)
	total := w.total
	w.count(t, b)
	w.stop()
	w.sent = sent
	w.total = total
}

func TestStreamsRebuildsKeptStateAfterAFailover(t *testing.T) {
	fullOnly(t)
	source := newBrokerOf(t, "ottla")
	standby := newBrokerOf(t, "ottla")
	counter := newWordCounter(t, source)
	counter.start(t, source)
	counter.count(t, source)
	standby.command(t, 0, "standby create dr --execute --source "+source.Addr)
	standby.stop(t)
	counter.countLost(t, source)
	source.Kill()
	standby.start(t)
	standby.command(t, 0, "standby failover dr --to-checkpoint --no-save --execute")

	counter.start(t, standby)
	counter.count(t, standby)
}

// restoreBehindCounter returns a restored broker, and a stopped application whose state is ahead of it.
func restoreBehindCounter(t *testing.T, settings ...string) (*broker, *wordCounter) {
	t.Helper()
	store := "file://" + t.TempDir()
	b := newBrokerOf(t, "ottla", "ottla.tier.url="+store)
	counter := newWordCounter(t, b)
	counter.settings = settings
	counter.start(t, b)
	counter.count(t, b)
	counter.stop() // without transactions, only this makes sure that the offsets are committed
	b.backUp(t)
	counter.start(t, b)
	counter.countLost(t, b)
	b.restoreFrom(t, store)
	return b, counter
}

// With at_least_once, Streams applies the changelog to the store without emptying it first. The counts are exact only
// because the restored changelog has every word.
func TestStreamsRebuildsKeptStateAfterARestore(t *testing.T) {
	fullOnly(t)
	for _, guarantee := range []string{"exactly_once_v2", "at_least_once"} {
		t.Run(guarantee, func(t *testing.T) {
			b, counter := restoreBehindCounter(t, "processing.guarantee="+guarantee)
			counter.start(t, b)
			counter.count(t, b)
		})
	}
}

// Streams deletes a global store that is ahead of its topic, and fails. Its next start succeeds.
func TestStreamsDiscardsAGlobalStoreAfterARestore(t *testing.T) {
	fullOnly(t)
	b, counter := restoreBehindCounter(t, "global.table=counts")
	counter.start(t, b)
	wait.Within(t, standbyTimeout, "the failure of the global store", func() error {
		text, _ := os.ReadFile(counter.app.Log) // a missing log has no failure yet
		if !strings.Contains(string(text), "Bootstrapping global state failed") {
			return errors.New(counter.app.Tail())
		}
		return nil
	})
	counter.stop()
	counter.start(t, b)
	counter.count(t, b)
}
