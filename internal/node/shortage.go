package node

import (
	"sync"
	"sync/atomic"
	"time"

	"ottla.dev/ottla/internal/sys/listener"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/sys/vfs"
)

// descriptors divides the process's limit of open files. A share of 0 means no limit.
//
//	1/4  partition logs
//	1/8  files that are open for a moment, the metadata log, pipes, outgoing connections
//	5/8  accepted connections: the four shares below
//
// Each kind of listener has a share of its own, so that idle connections to one cannot lock
// clients out of another.
type descriptors struct {
	logs       int
	broker     int // all broker listeners together
	controller int // all controller listeners together
	http       int
	throttled  int // connections held open because their address exceeds its connection rate
}

func divideDescriptors(limit int, broker, controller bool) descriptors {
	if limit <= 0 {
		return descriptors{http: listener.MaxConnections}
	}
	conns := limit - 3*(limit/8)
	d := descriptors{
		logs:      limit / 4,
		http:      min(max(conns/16, 1), listener.MaxConnections),
		throttled: min(max(conns/32, 1), 1000),
	}
	conns = max(conns-d.http-d.throttled, 2)
	switch {
	case broker && controller:
		d.controller = max(conns/8, 1)
		d.broker = conns - d.controller
	case broker:
		d.broker = conns
	default:
		d.controller = conns
	}
	return d
}

// shortages makes file operations wait and retry while descriptors or memory are exhausted. Many of
// them are one step of a change that cannot be undone halfway, and an error there would take the
// log directory offline.
type shortages struct {
	n       *Node
	ended   chan struct{} // closed when the node stops: operations fail instead of waiting
	once    sync.Once
	retries interface{ Inc() }
	warned  atomic.Pointer[time.Time] // when the last warning was logged
}

const shortageWarnEvery = 10 * time.Second

// retry is a vfs.RetryPolicy.
func (s *shortages) retry(path string, err error, failures int) bool {
	if !vfs.Shortage(err) {
		return false
	}
	s.retries.Inc()
	last := s.warned.Load()
	if (last == nil || time.Since(*last) >= shortageWarnEvery) && s.warned.CompareAndSwap(last, new(time.Now())) {
		s.n.log(nodeLogger).Warn("out of file descriptors or memory; retrying the file operation. "+
			"If this persists, raise the open file limit (ulimit -n) or the memory limit", "path", path, "error", err)
	}
	backoff := retry.Backoff{First: time.Millisecond, Max: 250 * time.Millisecond}
	return retry.SleepUnless(s.ended, backoff.After(failures+1))
}

// end stops the retries: operations that are waiting for descriptors or memory, and all later ones,
// return their error.
func (s *shortages) end() { s.once.Do(func() { close(s.ended) }) }
