package coord

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
)

// play runs a test in a synctest bubble. wait returns when all goroutines are blocked.
func play(t *testing.T, l *memLog, f func(b *fixture, wait func())) {
	synctest.Test(t, func(t *testing.T) {
		b := newFixture(t, l)
		synctest.Wait()
		f(b, synctest.Wait)
		b.shard.Close()
		synctest.Wait()
	})
}

func TestResponsesWaitForTheHighWatermark(t *testing.T) {
	play(t, &memLog{}, func(b *fixture, wait func()) {
		b.do("a", "g", "add x")
		wait()
		b.do("b", "h", "add y")
		wait()
		b.want("a", none)
		b.log.commit(1)
		b.want("a", "x")
		b.want("b", none)
		b.log.commit(2)
		b.want("b", "y")
	})
}

func TestReadsWaitOnlyForWritesToTheSameKey(t *testing.T) {
	play(t, &memLog{}, func(b *fixture, wait func()) {
		b.do("w", "g", "add x")
		wait()
		b.do("same", "g", "read")
		b.do("other", "h", "read")
		wait()
		b.want("same", none)
		b.want("other", "")
		b.log.commit(1)
		b.want("same", "x")
		b.do("later", "g", "read")
		wait()
		b.want("later", "x")
	})
}

func TestReadsWaitForWritesAboutEverything(t *testing.T) {
	play(t, &memLog{}, func(b *fixture, wait func()) {
		b.shard.Changed(&image.Delta{})
		b.do("at once", "g", "read")
		wait()
		b.do("then", "g", "read")
		wait()
		b.want("at once", none)
		b.want("then", none)
		b.log.commit(1)
		b.want("at once", "")
		b.want("then", "")
	})
}

func TestResponsesAreSentInOrder(t *testing.T) {
	play(t, &memLog{}, func(b *fixture, wait func()) {
		var want []string
		for i := range 20 {
			name := fmt.Sprint(i)
			b.do(name, "g", "add "+name)
			if i%3 == 0 {
				wait()
			}
			want = append(want, name)
		}
		wait()
		b.log.commit(b.log.End())
		wait()
		if !slices.Equal(b.order, want) {
			t.Errorf("answers came in order %v", b.order)
		}
	})
}

func TestOneDrainIsOneAppend(t *testing.T) {
	l := &memLog{}
	play(t, l, func(b *fixture, wait func()) {
		b.shard.mu.Lock() // keeps the queue from being drained
		asked := make(chan struct{})
		for i := range 10 {
			go func() {
				b.do(fmt.Sprint(i), "g", "add x")
				asked <- struct{}{}
			}()
		}
		b.shard.mu.Unlock()
		for range 10 {
			<-asked
		}
		wait()
		if l.appends > 10 || l.End() != 10 {
			t.Errorf("%d appends to offset %d", l.appends, l.End())
		}
		l.commit(10)
	})
}

func TestEffectsComeAfterTheCommit(t *testing.T) {
	play(t, &memLog{}, func(b *fixture, wait func()) {
		b.do("a", "g", "effect x")
		wait()
		b.want("effect", none)
		b.log.commit(1)
		b.want("effect", "x")
	})
	play(t, &memLog{}, func(b *fixture, wait func()) {
		b.do("a", "g", "effect x")
		wait()
		b.log.lose()
		wait()
		b.want("effect", none)
	})
}

func TestParkedRequestsGetTheWakeResponse(t *testing.T) {
	play(t, &memLog{}, func(b *fixture, wait func()) {
		b.do("p", "g", "park")
		b.do("q", "g", "park")
		wait()
		b.do("w", "g", "wake")
		wait()
		b.want("p", none)
		b.log.commit(1)
		b.want("p", "woken")
		b.want("q", "woken")
	})
}

// replayed returns the state that a new state machine loads from the log.
func (b *fixture) replayed() map[string][]string {
	n := (&factory{}).new().(*notes)
	s := &Shard{cfg: ShardConfig{Log: b.log, Codecs: batch.NewCodecs()}, machine: n}
	if _, err := s.replay(0, b.log.End()); err != nil {
		b.t.Fatal(err)
	}
	return n.lists
}

func TestFailedAppendFailsWaitersAndReloads(t *testing.T) {
	play(t, &memLog{}, func(b *fixture, wait func()) {
		b.do("before", "g", "add x")
		b.do("parked", "g", "park")
		wait()
		b.log.set(func() { b.log.appendErr = errors.New("disk full") })
		b.do("refused", "g", "add y")
		wait()
		b.want("refused", ErrFailed.Error())
		b.want("parked", ErrFailed.Error())
		b.want("before", none) // the request's record is written and may still be committed, so there is no response yet
		b.do("loading", "g", "read")
		b.want("loading", ErrLoading.Error())
		b.log.set(func() { b.log.appendErr = nil })
		b.log.commit(1)
		time.Sleep(reloadPause)
		wait()
		b.want("before", "x")
		b.do("after", "g", "add z")
		wait()
		b.log.commit(2)
		b.want("after", "x z")
		if want := b.replayed(); !reflect.DeepEqual(b.made.current.lists, want) {
			t.Errorf("the machine has %v, the log %v", b.made.current.lists, want)
		}
		if b.made.machines != 2 {
			t.Errorf("%d machines were made", b.made.machines)
		}
	})
}

func TestFailedAppendLosesNoMetadataChange(t *testing.T) {
	play(t, &memLog{auto: true}, func(b *fixture, wait func()) {
		b.log.set(func() { b.log.appendErr = errors.New("disk full") })
		b.shard.Changed(&image.Delta{})
		wait()
		time.Sleep(5 * reloadPause)
		b.log.set(func() { b.log.appendErr = nil })
		time.Sleep(5 * reloadPause)
		if got := b.replayed()["meta"]; len(got) != 1 {
			t.Errorf("the log has %v of one change", got)
		}
	})
}

func TestFailedWriteAfterLoadingIsRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := &fixture{
			t:         t,
			log:       &memLog{auto: true, appendErr: errors.New("disk full")},
			made:      &factory{},
			responses: map[string]string{},
		}
		b.made.onLoaded = func() Result { return Result{Records: []Record{note("g", "loaded")}} }
		b.open()
		time.Sleep(3*reloadPause + reloadPause/2)
		synctest.Wait()
		b.made.mu.Lock()
		if b.made.machines != 4 {
			t.Errorf("loading was tried %d times in 3 pauses", b.made.machines)
		}
		b.made.mu.Unlock()
		b.do("early", "g", "read")
		b.want("early", ErrLoading.Error())
		b.log.set(func() { b.log.appendErr = nil })
		time.Sleep(reloadPause)
		b.do("a", "g", "read")
		synctest.Wait()
		b.want("a", "loaded")
		b.shard.Close()
	})
}

func TestRequestsAreRejectedUntilLoadedLogIsCommitted(t *testing.T) {
	l := &memLog{}
	synctest.Test(t, func(t *testing.T) {
		b := newFixture(t, l)
		synctest.Wait()
		b.do("a", "g", "add x")
		synctest.Wait()
		b.shard.Close()
		synctest.Wait()
		b.want("a", ErrNotCoordinator.Error())
		b.open()
		synctest.Wait()
		b.do("early", "g", "read")
		b.want("early", ErrLoading.Error())
		b.shard.Changed(&image.Delta{})
		l.commit(1)
		synctest.Wait()
		b.do("ready", "g", "read")
		synctest.Wait()
		l.commit(2) // the record written for the metadata change
		b.want("ready", "x")
		synctest.Wait()
		if len(b.made.deltas) != 1 {
			t.Error("a change during loading is lost")
		}
		b.shard.Close()
	})
}

// Unresponsive followers must not make clients wait indefinitely: after the commit timeout they get
// a retriable error. The records may still be committed later, and their effects run then.
func TestResponsesTimeOutWithoutReplication(t *testing.T) {
	l := &memLog{}
	play(t, l, func(b *fixture, wait func()) {
		b.do("a", "g", "effect x")
		time.Sleep(40 * time.Minute)
		b.do("b", "h", "add y")
		time.Sleep(25 * time.Minute)
		b.want("a", ErrFailed.Error())
		b.want("effect", none)
		b.want("b", none)
		b.do("reads", "g", "read") // attached to the append that has already timed out
		time.Sleep(time.Hour)
		b.want("b", ErrFailed.Error())
		b.want("reads", ErrFailed.Error())
		l.commit(2)
		wait()
		b.want("effect", "x")
		b.do("c", "g", "add z")
		wait()
		l.commit(3)
		time.Sleep(2 * time.Hour)
		b.want("c", "x z")
	})
}

// An operation that is too large for the log fails with ErrTooLarge and is not retried. Earlier
// operations in the same drain are still written.
func TestOversizedResultIsRejected(t *testing.T) {
	l := &memLog{auto: true}
	play(t, l, func(b *fixture, wait func()) {
		large := strings.Repeat("x", 1000)
		b.shard.mu.Lock() // hold the lock so that the following requests are processed in one drain of the queue
		for _, one := range [][3]string{
			{"before", "g", "add x"}, {"waits", "h", "park"}, {"large", "g", "add " + large}, {"after", "g", "add y"},
		} {
			r := kmsg.NewPtrHeartbeatRequest()
			r.Group = one[1]
			r.MemberID = one[2]
			b.shard.pushLocked(event{req: r, done: b.collect(one[0])})
		}
		b.shard.mu.Unlock()
		wait()
		b.want("before", "x")
		b.want("waits", ErrFailed.Error())
		b.want("large", ErrTooLarge.Error())
		b.want("after", ErrFailed.Error())
		time.Sleep(2 * reloadPause)
		b.do("again", "g", "add y")
		wait()
		b.want("again", "x y")
		b.do("parked", "g", "park "+large)
		wait()
		b.want("parked", ErrTooLarge.Error())
	})
}

// The records of one operation are in one batch, so that they survive a power failure atomically,
// whatever else is in the drain. Divisible records may be split, and may exceed the size of a batch
// in total.
func TestResultIsInOneBatch(t *testing.T) {
	l := &memLog{auto: true}
	play(t, l, func(b *fixture, wait func()) {
		var commands []string
		for i := range 20 {
			commands = append(commands, "add"+strings.Repeat(fmt.Sprintf(" %02d-%s", i, strings.Repeat("x", i)), 1+i%7))
		}
		b.shard.mu.Lock()
		for i, command := range commands {
			r := kmsg.NewPtrHeartbeatRequest()
			r.Group = "g"
			r.MemberID = command
			b.shard.pushLocked(event{req: r, done: b.collect(fmt.Sprint(i))})
		}
		b.shard.mu.Unlock()
		wait()
		in := map[string]int{}
		batches := 0
		for i, one := range l.data {
			for r, err := range batch.NewCodecs().Records(one, 1<<20) {
				if err != nil {
					t.Fatal(err)
				}
				decision := string(r.Value[:2])
				if before, ok := in[decision]; ok && before != i {
					t.Errorf("decision %s is in batches %d and %d", decision, before, i)
				}
				in[decision] = i
			}
			batches++
		}
		if len(in) != len(commands) || batches < 5 {
			t.Errorf("%d decisions in %d batches", len(in), batches)
		}
		many := strings.Repeat(" "+strings.Repeat("y", 100), 12)
		b.do("divided", "h", "sweep"+many)
		wait()
		b.want("divided", strings.TrimSpace(many))
		b.do("whole", "h", "add"+many)
		wait()
		b.want("whole", ErrTooLarge.Error())
	})
}

// While too few replicas are in sync, a Rejectable request fails immediately and leaves no state
// behind. Other requests are written and wait for replication.
func TestRequestsAreRejectedBelowMinISR(t *testing.T) {
	l := &memLog{auto: true}
	play(t, l, func(b *fixture, wait func()) {
		l.set(func() { l.readyErr = errors.New("one replica in sync, two are wanted") })
		b.do("refused", "g", "ask x")
		wait()
		b.want("refused", ErrFailed.Error())
		b.do("read", "g", "read")
		b.do("written", "g", "add y")
		wait()
		b.want("read", "")
		b.want("written", "y")
		l.set(func() { l.readyErr = nil })
		b.do("again", "g", "ask z")
		wait()
		b.want("again", "y z")
	})
}

// A large record gets its own batch, because it may already be as large as the log allows.
func TestALargeRecordIsAlone(t *testing.T) {
	l := &memLog{auto: true}
	play(t, l, func(b *fixture, wait func()) {
		large := strings.Repeat("x", 900)
		b.shard.mu.Lock()
		for _, command := range []string{"add a", "add " + large, "add b", "add c"} {
			r := kmsg.NewPtrHeartbeatRequest()
			r.Group = "g"
			r.MemberID = command
			b.shard.pushLocked(event{req: r, done: func(kmsg.Response, error) {}})
		}
		b.shard.mu.Unlock()
		wait()
		for _, one := range l.data {
			if len(one) > 200 && one.Count() > 1 {
				t.Errorf("a batch of %d bytes has %d records", len(one), one.Count())
			}
		}
	})
}

// If the segment size is smaller than max.message.bytes, the segment size limits the batch size.
func TestNoBatchExceedsTheResultLimit(t *testing.T) {
	l := &memLog{auto: true}
	play(t, l, func(b *fixture, wait func()) {
		b.shard.Close()
		b.batchBytes = 5000
		b.open()
		wait()
		b.do("many", "g", "sweep"+strings.Repeat(" x", 500))
		wait()
		for _, one := range l.data {
			if len(one) > 1000 {
				t.Errorf("a batch has %d bytes, the log takes 1000", len(one))
			}
		}
		if l.End() != 500 {
			t.Errorf("%d records are written, want 500", l.End())
		}
	})
}

// An operation that exceeds the batch limit is written uncompressed, whatever the codec, because
// loading limits the decompressed size of a batch.
func TestLargeResultIsNotCompressed(t *testing.T) {
	var d drain
	d.begin(0)
	for _, size := range []int{10, 900, 20} {
		d.add(model.NoProducer, 1, note("g", strings.Repeat("x", size)), false)
	}
	batches, err := d.batches(&ShardConfig{Codecs: batch.NewCodecs(), Codec: batch.Zstd, BatchBytes: 200})
	if err != nil {
		t.Fatal(err)
	}
	var codecs []batch.Codec
	for _, b := range batches {
		codecs = append(codecs, b.Codec())
	}
	if want := []batch.Codec{batch.Zstd, batch.None, batch.Zstd}; !slices.Equal(codecs, want) {
		t.Errorf("the batches have the codecs %v, want %v", codecs, want)
	}
}

// A failed read, for example when file descriptors run out, must not leave the partition without a
// coordinator until the next leader change.
func TestFailedLoadIsRetried(t *testing.T) {
	l := &memLog{auto: true}
	play(t, l, func(b *fixture, wait func()) {
		b.do("w", "g", "add x")
		wait()
		b.shard.Close()
		wait()
		l.set(func() { l.readErr = errors.New("too many open files") })
		b.open()
		time.Sleep(10*time.Minute + loadPauseMax/2)
		b.do("while it fails", "g", "read")
		wait()
		b.want("while it fails", ErrLoading.Error())
		l.set(func() { l.readErr = nil })
		time.Sleep(2 * reloadPause) // less than the full backoff, which has grown to loadPauseMax
		b.do("then", "g", "read")
		wait()
		b.want("then", "x")
		l.set(func() { l.readErr = errors.New("too many open files") })
		b.shard.Close()
		b.open()
		time.Sleep(time.Minute) // in the middle of a backoff
	})
}

// An effect emitted by Loaded may finish before the Shard continues. Its report, such as
// MarkersWritten, must be accepted however early it arrives.
func TestEffectOfLoadingMayReportImmediately(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := &fixture{t: t, log: &memLog{auto: true}, made: &factory{}, responses: map[string]string{}}
		b.made.onLoaded = func() Result { return Result{Effects: []any{"write"}} }
		opened := make(chan struct{})
		b.onEffect = func(string) {
			<-opened
			b.do("written", "g", "add x")
		}
		b.open()
		close(opened)
		synctest.Wait()
		b.want("written", "x")
		b.shard.Close()
	})
}

func TestCloseFailsAllWaiters(t *testing.T) {
	l := &memLog{}
	play(t, l, func(b *fixture, wait func()) {
		b.do("parked", "g", "park")
		b.do("inflight", "g", "add x")
		wait()
		b.do("with it", "g", "read")
		wait()
		b.do("queued", "g", "add y") // may or may not be processed before Close
		b.shard.Close()
		wait()
		for _, name := range []string{"parked", "inflight", "with it", "queued"} {
			b.want(name, ErrNotCoordinator.Error())
		}
		b.do("after", "g", "read")
		b.want("after", ErrNotCoordinator.Error())
		l.commit(l.End()) // the late commit callback has no effect
		l.lose()
		b.shard.Close()
	})
}

func TestCloseEndsLoading(t *testing.T) {
	l := &memLog{}
	synctest.Test(t, func(t *testing.T) {
		b := newFixture(t, l)
		synctest.Wait()
		b.do("a", "g", "add x")
		synctest.Wait()
		b.shard.Close()
		b.open() // waits for the high watermark
		synctest.Wait()
		b.shard.Close()
		synctest.Wait() // synctest fails if a goroutine is left
	})
}

func TestLostLeadershipFailsPendingRequests(t *testing.T) {
	play(t, &memLog{}, func(b *fixture, wait func()) {
		b.do("parked", "g", "park")
		b.do("a", "g", "add x")
		wait()
		b.log.lose()
		wait()
		b.want("a", ErrNotCoordinator.Error())
		b.want("parked", ErrNotCoordinator.Error())
	})
}

// With concurrent requests, occasional log failures and a final Close, every request completes
// exactly once, and every acknowledged write is in the log.
func TestEveryRequestCompletesOnce(t *testing.T) {
	const (
		askers = 4
		rounds = 100
	)
	l := &memLog{auto: true}
	synctest.Test(t, func(t *testing.T) {
		b := newFixture(t, l)
		var asked sync.WaitGroup
		for g := range askers {
			asked.Go(func() {
				for i := range rounds {
					b.do(fmt.Sprint(g, " ", i), fmt.Sprint(g), fmt.Sprint("add ", i))
					if g == 0 && i%20 < 2 {
						l.set(func() { l.appendErr = []error{errors.New("disk full"), nil}[i%20] })
					}
					time.Sleep(time.Duration(g+1) * reloadPause / 10)
				}
			})
		}
		time.AfterFunc(25*reloadPause, b.shard.Close)
		asked.Wait()
		synctest.Wait()
		lists := b.replayed()
		confirmed := 0
		if len(b.responses) != askers*rounds {
			t.Errorf("%d of %d were told", len(b.responses), askers*rounds)
		}
		for name, answer := range b.responses {
			if slices.Contains([]string{ErrLoading.Error(), ErrFailed.Error(), ErrNotCoordinator.Error()}, answer) {
				continue
			}
			var g, i int
			fmt.Sscan(name, &g, &i)
			confirmed++
			if !slices.Contains(lists[fmt.Sprint(g)], fmt.Sprint(i)) {
				t.Errorf("%s was confirmed with %q and is not in the log", name, answer)
			}
		}
		if confirmed == 0 || confirmed == len(b.responses) {
			t.Errorf("%d of %d confirmed", confirmed, len(b.responses))
		}
	})
}

// advance moves the fake clock of a test that runs under play.
func advance(d time.Duration) { time.Sleep(d) }
