package tier

import "sync"

// workQueue runs jobs in order of arrival on a limited number of goroutines, which exist only while there
// are jobs.
type workQueue struct {
	limit func() int
	group *sync.WaitGroup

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
	if len(q.jobs) == 0 || q.workers > q.limit() {
		q.workers--
		return nil
	}
	job := q.jobs[0]
	q.jobs[0] = nil
	q.jobs = q.jobs[1:]
	return job
}
