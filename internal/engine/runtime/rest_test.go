package runtime

import (
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/test/wait"
)

// longFetches counts the fetches that have waited as long as those of a resting worker.
type longFetches struct{ atomic.Int64 }

func (l *longFetches) OnBrokerE2E(_ kgo.BrokerMetadata, key int16, e2e kgo.BrokerE2E) {
	if key == kmsg.Fetch.Int16() && e2e.DurationE2E() >= restingFetchWait {
		l.Add(1)
	}
}

func TestARestingWorkerTakesUpRecordsAndTasks(t *testing.T) {
	t.Parallel()
	b := newBed(t, 2)
	var fetches longFetches
	resting := b.start(wordCount(), Config{RestAfter: time.Millisecond, Client: []kgo.Opt{kgo.WithHooks(&fetches)}})
	other := b.start(wordCount(), Config{})
	resting.await(runs(2, 0))
	wait.For(t, "an idle fetch", func() error {
		if fetches.Load() == 0 {
			return errors.New("the worker does not rest")
		}
		return nil
	})
	b.send(100, 2)
	b.checkCounts()
	other.stop()
	resting.await(runs(4, 0))
	b.send(100, 2)
	b.checkCounts()
	resting.await(func(s Status) bool { return s.Lag == 0 })
}
