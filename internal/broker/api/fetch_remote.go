package api

import (
	"time"

	"ottla.dev/ottla/internal/kafka/config"
)

// A partition whose records are in the object store but not in the cache is read like one without new
// records: it takes nothing from the response's byte budget, and the request waits for it only while
// the other partitions have too little. Its download goes on after the response, for the next request.

// maxDownloads limits the partitions for which one request starts downloads at the same time. Otherwise
// the records of a thousand partitions would evict each other from the cache before they are sent.
const maxDownloads = 16

// remoteWait returns how much longer a request with pending reads waits, given the rest of its own
// maximum wait and the bytes that it has. As in Kafka, remote.fetch.max.wait.ms applies even if the
// client's maximum is shorter; but here it never holds back the records of other partitions.
func (f *fetch) remoteWait(own time.Duration, bytes int64) time.Duration {
	limit := time.Duration(f.s.cfg.Broker.Settings().Int(config.RemoteFetchMaxWaitMs)) * time.Millisecond
	elapsed := f.req.maxWait - own
	if bytes > 0 {
		return min(own, limit-elapsed)
	}
	return limit - elapsed
}

// reportFailedDownloads sets the errors of pending reads, just before the response. idle means that no
// partition has records.
func (f *fetch) reportFailedDownloads(idle bool) {
	if f.waiting == 0 {
		return
	}
	for i := range f.items {
		it := &f.items[i]
		if err := it.slice.Pending.Failure(idle); err != nil {
			it.fail(err)
		}
	}
}
