package api

import (
	"math"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/quota"
	"ottla.dev/ottla/internal/kafka/wire"
)

// This file applies client quotas to requests; package quota keeps the rates. A producer that sends 2 MB/s with a quota
// of 1 MB/s still gets its responses immediately (KIP-219). Each includes a throttle time, and the connection is muted
// for that time: it starts no further request, even if the client ignores the value.
//
// Kafka reads a connection's next request only after responding to the previous one. Ottla starts
// the next request earlier, so it sets a barrier as soon as a request from an over-quota client
// arrives. Pipelined requests therefore cannot bypass throttling.

// quotaClient is the user and client ID that quotas apply to.
type quotaClient struct{ user, client string }

// quotaClient returns the user and client ID of a request. It must be called while the request is
// being started, when the connection's principal cannot change.
func (s *Server) quotaClient(r *wire.Request) (who quotaClient) {
	if p, ok := r.Conn().State.(*peer); ok {
		who.user = p.principal.Name
	}
	if r.ClientID != nil {
		who.client = *r.ClientID
	}
	return who
}

// timeUsage measures a request's processing time for the request quota: from its start until the
// handler returns or responds, whichever is first, excluding waits for the controller. This
// corresponds to Kafka's request handler thread time. A nil *timeUsage measures nothing and is used
// when no request quota is set.
//
// A timeUsage has two references, one for the handler and one for the response, which can finish in either order and on
// different goroutines. The last to finish returns it to the pool.
type timeUsage struct {
	quotaClient
	began  time.Time
	waited time.Duration // time spent waiting, which is excluded; updated only by the handler's goroutine
	took   atomic.Int64  // processing time in nanoseconds; 0 until stop is called
	refs   atomic.Int32  // remaining references
}

// begin starts measuring a request's processing time. If the client is already over its request
// quota, it also blocks the connection's next request until this one completes. It returns nil if
// there is no such quota, and for WriteTxnMarkers and WriteShareGroupState, which brokers send. A follower's
// Fetch is exempted later, once it is decoded (fetch.start).
func (s *Server) begin(r *wire.Request) *timeUsage {
	q := s.cfg.Quotas
	if !q.On(quota.Request) || r.Key == int16(kmsg.WriteTxnMarkers) || r.Key == int16(kmsg.WriteShareGroupState) {
		return nil
	}
	w := s.usages.Get().(*timeUsage)
	w.quotaClient = s.quotaClient(r)
	w.began = time.Now()
	w.waited = 0
	w.took.Store(0)
	w.refs.Store(2)
	if q.Wait(quota.Request, w.user, w.client, w.began) > 0 {
		r.Barrier()
	}
	return w
}

// stop records the processing time, unless it is already recorded.
func (w *timeUsage) stop() {
	if w.took.Load() == 0 {
		// Record at least 1 ns, because 0 means not stopped.
		w.took.CompareAndSwap(0, max(int64(time.Since(w.began)-w.waited), 1))
	}
}

// returned is called when the handler has returned.
func (w *timeUsage) returned(s *Server) {
	if w == nil {
		return
	}
	w.stop()
	w.drop(s)
}

func (w *timeUsage) drop(s *Server) {
	if w.refs.Add(-1) == 0 {
		s.usages.Put(w)
	}
}

// exclude calls f, which blocks, and excludes its duration from the processing time.
func (w *timeUsage) exclude(f func()) {
	if w == nil {
		f()
		return
	}
	began := time.Now()
	f()
	w.waited += time.Since(began)
}

// charge records the processing time against the request quota and returns the throttle time. It is
// called when the response is sent.
func (w *timeUsage) charge(s *Server) time.Duration {
	if w == nil {
		return 0
	}
	w.stop()
	// request_percentage is in percent of one thread, so a second of work counts as 100.
	percent := time.Duration(w.took.Load()).Seconds() * 100
	wait := s.cfg.Quotas.Take(quota.Request, w.user, w.client, percent, time.Now())
	w.drop(s)
	return wait
}

// throttle mutes the connection and reports the throttle time in the response. A forwarded response may already have a
// throttle time from the controller. The longer of that and the request quota's time applies.
func (c call) throttle(resp kmsg.Response) {
	wait := c.usage.charge(c.s)
	t, ok := resp.(kmsg.ThrottleResponse)
	if ok {
		throttleMs, _ := t.Throttle()
		wait = max(wait, time.Duration(throttleMs)*time.Millisecond)
	}
	if wait <= 0 {
		return
	}
	if ok {
		resp.(kmsg.SetThrottleResponse).SetThrottle(int32(wait.Milliseconds()))
	}
	muteForQuota(c.Request, wait)
}

// bandwidth identifies the byte rate quota of one Produce or Fetch request. The zero value measures
// nothing.
type bandwidth struct {
	quotaClient
	kind quota.Kind
	on   bool // at least one quota of this kind is set
}

// bandwidth returns the byte rate quota handle for a request.
func (s *Server) bandwidth(k quota.Kind, r *wire.Request) bandwidth {
	if !s.cfg.Quotas.On(k) {
		return bandwidth{}
	}
	return bandwidth{s.quotaClient(r), k, true}
}

// take records bytes against the quota and returns the throttle time. A negative value undoes an
// earlier call.
func (b *bandwidth) take(s *Server, bytes int) time.Duration {
	if !b.on {
		return 0
	}
	return s.cfg.Quotas.Take(b.kind, b.user, b.client, float64(bytes), time.Now())
}

// maxBytes returns the largest response size that does not by itself exceed the quota, and whether
// the client has a quota.
func (b *bandwidth) maxBytes(s *Server) (limit int64, held bool) {
	if !b.on {
		return math.MaxInt64, false
	}
	m, held := s.cfg.Quotas.MaxBurst(b.kind, b.user, b.client)
	return int64(min(m, math.MaxInt32)), held
}

// frameSize returns a request's size as Kafka counts it: header plus body.
func frameSize(r *wire.Request) int {
	n := 10 + len(r.Body) // API key, version, correlation ID and the length of the client ID
	if r.ClientID != nil {
		n += len(*r.ClientID)
	}
	if wire.Flexible(r.Key, r.Version) {
		n++ // the header's empty set of tagged fields
	}
	return n
}
