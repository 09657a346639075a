package iolock

import (
	"runtime"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// A step acquires a lock, holds it for a second of fake time and releases it.
type step struct{ lock, unlock func() }

// acquisitions starts the steps in order, and returns the second at which each acquired its lock.
func acquisitions(steps ...step) []int {
	start := time.Now()
	seconds := make([]int, len(steps))
	var wg sync.WaitGroup
	for i, s := range steps {
		wg.Go(func() {
			s.lock()
			defer s.unlock()
			seconds[i] = int(time.Since(start) / time.Second)
			time.Sleep(time.Second)
		})
		synctest.Wait()
	}
	wg.Wait()
	return seconds
}

func TestMutexServesInOrderWhileFakeTimeAdvances(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var m Mutex
		hold := step{m.Lock, m.Unlock}
		if got, want := acquisitions(hold, hold, hold, hold), []int{0, 1, 2, 3}; !slices.Equal(got, want) {
			t.Errorf("acquired at seconds %v, want %v", got, want)
		}
		if !m.TryLock() {
			t.Error("TryLock of an unlocked Mutex failed")
		}
		if m.TryLock() {
			t.Error("TryLock of a locked Mutex succeeded")
		}
	})
}

func TestRWMutexSharesAmongReadersAndPrefersWriters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var m RWMutex
		read := step{m.RLock, m.RUnlock}
		write := step{m.Lock, m.Unlock}
		if got, want := acquisitions(read, read, write, read, read), []int{0, 0, 1, 2, 2}; !slices.Equal(got, want) {
			t.Errorf("acquired at seconds %v, want %v", got, want)
		}
		if got, want := acquisitions(write, write), []int{0, 1}; !slices.Equal(got, want) {
			t.Errorf("two writers acquired at seconds %v, want %v", got, want)
		}
	})
}

// BenchmarkMutexWithManyWaiters should take about as long for each waiter, whatever their number.
func BenchmarkMutexWithManyWaiters(b *testing.B) {
	var m Mutex
	b.SetParallelism(1000)
	b.RunParallel(func(pb *testing.PB) {
		for pb.Next() {
			m.Lock()
			runtime.Gosched()
			m.Unlock()
		}
	})
}
