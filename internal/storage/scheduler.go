package storage

import (
	"container/heap"
	"sync"
	"time"

	"ottla.dev/ottla/internal/sys/wakeup"
)

// scheduler runs the delayed tasks of a log directory, such as unlinking files, closing idle files and flush.ms syncs.
// Unlike separate timers, it lets the directory control all pending tasks at once. When the disk is full, unlinkNow
// removes deleted segments without waiting for file.delete.delay.ms. At shutdown, stop guarantees that no task touches
// the directory afterwards.
//
// The scheduler has one goroutine while tasks are pending, and none otherwise. That goroutine runs the tasks one after
// another, so a slow task must use afterAsync, or it would delay a flush.ms sync.
type scheduler struct {
	unlinking chan struct{} // semaphore that limits the concurrent tasks that unlink files
	stopping  chan struct{} // closed by stop

	mu      sync.Mutex
	tasks   taskHeap
	running bool
	stopped bool
	wake    wakeup.Signal // signaled for a new task and on stop
	done    sync.WaitGroup
}

// task is a function to run at a given time.
type task struct {
	at      time.Time
	do      func()
	unlinks bool // the task removes deleted files, and may run early
}

// taskHeap implements heap.Interface, with the earliest task first.
type taskHeap []task

func (h taskHeap) Len() int           { return len(h) }
func (h taskHeap) Less(i, j int) bool { return h[i].at.Before(h[j].at) }
func (h taskHeap) Swap(i, j int)      { h[i], h[j] = h[j], h[i] }
func (h *taskHeap) Push(x any)        { *h = append(*h, x.(task)) }
func (h *taskHeap) Pop() any {
	old := *h
	t := old[len(old)-1]
	old[len(old)-1] = task{}
	*h = old[:len(old)-1]
	return t
}

// after calls do once, after delay d, on the scheduler's goroutine, unless the scheduler is stopped
// first.
func (k *scheduler) after(d time.Duration, do func()) { k.add(task{at: time.Now().Add(d), do: do}) }

func (k *scheduler) add(t task) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.stopped {
		return
	}
	heap.Push(&k.tasks, t)
	// The new task may be due before the task for which the goroutine is waiting.
	if k.running {
		k.wake.Raise()
		return
	}
	k.running = true
	k.wake = wakeup.New()
	k.done.Add(1)
	go k.run()
}

// afterAsync is like after, but runs a slow task on its own goroutine.
func (k *scheduler) afterAsync(d time.Duration, do func()) { k.after(d, k.async(do)) }

// unlinkAfter is like afterAsync, for a task that unlinkNow runs early. Unlinking a large file takes
// long, so several such tasks run concurrently to keep up with new writes. Other tasks do not wait for them.
func (k *scheduler) unlinkAfter(d time.Duration, do func()) {
	limited := func() {
		k.unlinking <- struct{}{}
		defer func() { <-k.unlinking }()
		if !k.isStopped() {
			do()
		}
	}
	k.add(task{at: time.Now().Add(d), do: k.async(limited), unlinks: true})
}

// start calls do on a new goroutine at once, so no other task can delay it. stop waits for that goroutine. After stop,
// start does nothing.
func (k *scheduler) start(do func()) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if !k.stopped {
		k.done.Go(do)
	}
}

// unlinkBeforeStop is like unlinkAfter without a delay, but stop waits for the task instead of discarding it.
func (k *scheduler) unlinkBeforeStop(do func()) {
	k.start(func() {
		k.unlinking <- struct{}{}
		defer func() { <-k.unlinking }()
		do()
	})
}

// unlinkNow makes all tasks of unlinkAfter due.
func (k *scheduler) unlinkNow() {
	k.mu.Lock()
	defer k.mu.Unlock()
	now := time.Now()
	for i := range k.tasks {
		if k.tasks[i].unlinks {
			k.tasks[i].at = now
		}
	}
	heap.Init(&k.tasks)
	k.wake.Raise()
}

// async returns a task that starts do on its own goroutine.
func (k *scheduler) async(do func()) func() {
	return func() {
		k.done.Add(1) // safe: run is still counted, so Wait cannot have returned
		go func() {
			defer k.done.Done()
			if !k.isStopped() {
				do()
			}
		}()
	}
}

func (k *scheduler) run() {
	defer k.done.Done()
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	for {
		k.mu.Lock()
		if k.stopped || len(k.tasks) == 0 {
			k.running = false
			k.mu.Unlock()
			return
		}
		wait := time.Until(k.tasks[0].at)
		if wait <= 0 {
			t := heap.Pop(&k.tasks).(task)
			k.mu.Unlock() // the task may schedule further tasks
			t.do()
			continue
		}
		k.mu.Unlock()
		timer.Reset(wait)
		select {
		case <-timer.C:
		case <-k.wake:
		}
	}
}

func (k *scheduler) isStopped() bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.stopped
}

// stop discards the pending tasks and waits for the running tasks.
func (k *scheduler) stop() {
	k.mu.Lock()
	if !k.stopped {
		close(k.stopping)
	}
	k.stopped = true
	k.tasks = nil
	if k.running {
		k.wake.Raise()
	}
	k.mu.Unlock()
	k.done.Wait()
}
