package api

import (
	"time"

	"ottla.dev/ottla/internal/kafka/config"
)

// With tiered storage, old records are in an object store, and must be downloaded into a local cache before a Fetch can
// return them. Say a consumer reads last month's records of partition 0 and the newest records of partition 1. If its
// request waited for each download, a slow store would delay partition 1 too.
//
// So a read that needs a download is only "pending", and is treated like a read without new records. It takes nothing
// from the response's byte limit, and the request waits for it only while the other partitions have too little data.
// The download continues after the response, so that the next request finds the records in the cache.

// maxDownloads limits the partitions for which one request starts downloads at the same time. Otherwise
// the records of a thousand partitions would evict each other from the cache before they are sent.
const maxDownloads = 16

// remoteWait returns how much longer a request with pending reads waits. own is the rest of the request's own maximum
// wait, and bytes is the amount of data that it has so far.
func (f *fetch) remoteWait(own time.Duration, bytes int64) time.Duration {
	limit := time.Duration(f.s.cfg.Broker.Settings().Int(config.RemoteFetchMaxWaitMs)) * time.Millisecond
	elapsed := f.req.maxWait - own
	// Records of other partitions are never held back beyond the client's maximum wait.
	if bytes > 0 {
		return min(own, limit-elapsed)
	}
	// With nothing to return, wait for remote.fetch.max.wait.ms even if the client's maximum is shorter, as in Kafka.
	return limit - elapsed
}

// reportFailedDownloads sets the errors of pending reads, just before the response. idle means that no partition has
// records. An unavailable store is reported only then, because clients react to an error by pausing or by refreshing
// their metadata.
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
