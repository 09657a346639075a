package tier

import "sync"

// workQueue runs jobs in order of arrival on a limited number of goroutines. A broker with thousands of tiered
// partitions can queue an upload for each, and only a few run at once. The goroutines exist only while there are jobs,
// so an idle queue costs nothing and needs no shutdown.
type workQueue struct {
	limit func() int      // the maximum number of workers; a function, because a dynamic config can change it
	group *sync.WaitGroup // lets the owner wait for the workers

	mu      sync.Mutex
	jobs    []func()
	workers int
}

// add queues a job. It does not block.
func (q *workQueue) add(job func()) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.jobs = append(q.jobs, job)
	if q.workers < q.limit() {
		q.workers++
		q.group.Go(q.work)
	}
}

func (q *workQueue) work() {
	for job := q.next(); job != nil; job = q.next() {
		job()
	}
}

// next returns the next job, or nil if the calling worker must end.
func (q *workQueue) next() func() {
	q.mu.Lock()
	defer q.mu.Unlock()
	// If the limit was lowered, the surplus workers end here, between two jobs.
	if len(q.jobs) == 0 || q.workers > q.limit() {
		q.workers--
		return nil
	}
	job := q.jobs[0]
	q.jobs[0] = nil // lets the garbage collector free the job
	q.jobs = q.jobs[1:]
	return job
}
