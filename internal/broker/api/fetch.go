package api

import (
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/quota"
	"ottla.dev/ottla/internal/kafka/wire"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/security/acl"
	"ottla.dev/ottla/internal/sys/wakeup"
)

// Most Fetch requests of a caught-up consumer find no records and have to wait. With thousands of consumers, that wait
// must be cheap, so a waiting ("parked") request has no goroutine, and holds neither its request buffer nor any file.
//
// tryComplete reads all partitions. If they have too little data, park registers the request with each partition and
// with a timer. The first event calls wake, which reads again. A read does not copy records: it returns a chunk, a byte
// range of a segment file, which fetch_response.go sends from the file.

// fetch handles Fetch (key 1, versions 4 to 18), which reads record batches from partitions and
// waits if there are none. v7 adds sessions (KIP-227), v11 the client's rack, v12 flexible encoding
// and the last fetched epoch (KIP-595), v13 topic IDs, v15 the replica state and v16 leader hints
// (KIP-951).
//
// A consumer that specifies its rack (v11) may be redirected to a follower in that rack, which then
// serves its fetches (KIP-392).
func (c call) fetch() {
	f := c.s.fetches.Get().(*fetch)
	f.r = c.Request
	f.usage = c.usage
	if !f.parse(c.Body, c.Version) {
		// parse also fails for a valid request that needs too much memory, which deserves its own error.
		err := c.s.checkDecoded(kmsg.Fetch, len(c.Body), f.req.memory)
		if err == nil {
			err = fmt.Errorf("malformed Fetch request (version %d)", c.Version)
		}
		f.release()
		c.Close(err)
		return
	}
	f.start()
}

// fetch is the pooled state of one Fetch request. Between start and respond it is owned by one
// goroutine at a time. After a wait for data, the owner is the goroutine that claimed the wake-up.
type fetch struct {
	s   *Server
	r   *wire.Request
	req fetchRequest

	session *session // nil for a sessionless fetch
	items   []fetchItem
	named   map[partKey]int // indexes into items; used only within direct, and empty otherwise
	byteCap int64           // MaxBytes, capped by the broker

	waiting  int // number of items whose read waits for the object store; see fetch_remote.go
	deadline time.Time
	timer    *time.Timer // armed while parked
	files    []wire.FilePart
	inline   int64 // bytes of records copied into the response buffer

	// handoff is incremented once by the goroutine that parks the request and once by the event
	// that wakes it. Whichever is second continues the request.
	handoff atomic.Int32

	usage    *timeUsage // nil if no request quota is set
	rate     bandwidth
	throttle time.Duration // throttle time reported in the response
}

// fetchItem is one partition of the request, or of the session.
type fetchItem struct {
	key      partKey
	name     string // topic name for the response, up to v12
	want     broker.Read
	max      int64
	local    *broker.Partition
	err      error
	slice    broker.Slice
	got      int64        // number of record bytes read for this partition
	sess     *sessionPart // nil without a session
	sentHigh model.Offset // high watermark last sent in this session
	idle     bool         // slice is the empty result of the session's previous request
	included bool         // whether the partition is included in the response
}

// ofTopic reports whether two items belong to the same topic.
func (it *fetchItem) ofTopic(other *fetchItem) bool {
	return it.key.id == other.key.id && it.name == other.name
}

// fail replaces the item's result, which must have no records, with an error.
func (it *fetchItem) fail(err error) {
	it.slice = broker.Slice{
		High:    model.NoOffset,
		Stable:  model.NoOffset,
		Start:   model.NoOffset,
		Nearest: model.NoNode,
		Err:     err,
	}
}

func newFetch(s *Server) *fetch { return &fetch{s: s} }

// start opens or continues the fetch session and then tries to read data.
func (f *fetch) start() {
	cap := int64(f.s.cfg.Settings.Int(config.FetchMaxBytes))
	f.byteCap = min(int64(f.req.maxBytes), cap)
	if f.req.replica < 0 {
		f.applyQuota()
	} else {
		f.usage = nil // followers are exempt from client quotas
		f.r.FromFollower()
	}
	// An Ottla follower may keep several requests in flight; see fetch_pipeline.go.
	if f.req.pipelined && f.pipelined() {
		return
	}
	if err := f.s.sessions.begin(f); err != nil {
		f.reject(err)
		return
	}
	f.deadline = time.Now().Add(f.req.maxWait)
	f.resolve()
	f.locate()
	f.tryComplete()
}

// applyQuota applies the consumer's byte rate quota, if it has one. It caps the response size at
// the total quota of all sample windows, and blocks the connection's next request until this one
// completes, so that pipelining cannot bypass throttling.
func (f *fetch) applyQuota() {
	f.rate = f.s.bandwidth(quota.Fetch, f.r)
	if limit, held := f.rate.maxBytes(f.s); held {
		f.byteCap = min(f.byteCap, limit)
		f.r.Barrier()
	}
}

// resolve looks up and authorizes the local partition of each item.
func (f *fetch) resolve() {
	img := f.s.cfg.Image()
	byID := f.r.Version >= 13
	if f.session != nil { // guards sessionPart.known
		f.session.mu.Lock()
		defer f.session.mu.Unlock()
	}
	var topic *broker.Topic
	var allowed bool
	var err error
	for i := range f.items {
		it := &f.items[i]
		// Consecutive partitions of one topic share the lookup and the authorization.
		if i == 0 || !it.ofTopic(&f.items[i-1]) {
			allowed = f.s.cfg.Authorizer == nil || f.may(img, it)
			topic, err = f.s.topic(img, byID, it.name, it.key.id)
		}
		if !allowed {
			it.err = denied(acl.Topic)
			continue
		}
		if err != nil {
			it.err = err
			if it.sess != nil && it.sess.known { // the topic was deleted during the session
				it.err = kerr.UnknownTopicOrPartition
			}
			continue
		}
		if byID && it.sess != nil {
			it.sess.known = true
		}
		if topic != nil {
			it.local = topic.Partition(it.key.partition)
		}
		if it.local == nil {
			it.err = missing(img, topic, it.key.partition)
		}
	}
}

// may reports whether the client may read a partition. It returns true for an unknown topic ID,
// which gets its own error.
func (f *fetch) may(img *image.Image, it *fetchItem) bool {
	who := call{Request: f.r, s: f.s}
	if f.req.replica >= 0 {
		return who.mayCached(acl.ClusterAction, acl.Cluster, acl.ClusterName)
	}
	name, ok := topicName(img, it.name, it.key.id, f.r.Version >= 13)
	return !ok || who.mayCached(acl.Read, acl.Topic, name)
}

// locate enables preferred read replica selection for a consumer that specified a rack, if the
// broker has a replica selector.
func (f *fetch) locate() {
	if f.req.rack == "" || f.req.replica >= 0 || !f.s.cfg.Broker.Selects() {
		return
	}
	img := f.s.cfg.Image()
	listener := f.r.Conn().Listener()
	rack := strings.Clone(f.req.rack)
	at := &broker.Place{Has: func(id model.NodeID) bool {
		b, ok := img.Broker(id)
		if !ok || b.Fenced || b.Rack == nil || *b.Rack != rack {
			return false
		}
		_, ok = b.Endpoint(listener)
		return ok
	}}
	for i := range f.items {
		f.items[i].want.At = at
	}
}

// tryComplete reads the available data. It responds if there is enough or the maximum wait has
// passed, and otherwise parks the request on all its partitions.
func (f *fetch) tryComplete() {
	for {
		bytes, urgent := f.read()
		wait := time.Until(f.deadline)
		// MinBytes is capped, or a request whose minimum exceeds its maximum would always wait to the end.
		enough := bytes >= min(int64(f.req.minBytes), f.byteCap)
		// While a download is pending, even a request with a MinBytes of 0 waits for its first records.
		if f.waiting > 0 {
			wait = f.remoteWait(wait, bytes)
			enough = enough && bytes > 0
		}
		if urgent || enough || wait <= 0 || len(f.items) == 0 || f.s.ctx.Err() != nil || f.abandoned() {
			f.reportFailedDownloads(bytes == 0)
			f.respond()
			return
		}
		// Chunks pin their segment files, so close them for the wait. The next round reads them again.
		f.drop()
		if f.park(min(wait, maxParkTime)) {
			return
		}
	}
}

// maxParkTime is the interval at which a parked request checks that its client is still connected,
// because the request's maximum wait can be weeks.
const maxParkTime = 30 * time.Second

// abandoned reports whether the client's connection has closed.
func (f *fetch) abandoned() bool { return wakeup.IsClosed(f.r.Conn().Done()) }

// read reads all partitions in order and returns the number of bytes available, up to the request's
// limits. urgent is true if the response must not wait, for example because of an error or because
// data comes from a segment that is no longer active.
func (f *fetch) read() (bytes int64, urgent bool) {
	left := f.byteCap
	first := true
	downloads := 0
	f.waiting = 0
	for i := range f.items {
		it := &f.items[i]
		it.got = 0
		if it.err != nil {
			it.fail(it.err)
			urgent = true
			continue
		}
		// Usually only one of many partitions has woken the request. Keep the empty results of the others.
		if (it.want.Again || it.idle) && it.local.Unchanged(&it.want, &it.slice) {
			it.want.Again = true
			continue
		}
		it.want.MaxBytes = max(0, min(it.max, left))
		// The response's first batch may exceed the limits, or a large batch would block its consumer for ever
		// (KIP-74).
		it.want.MinOne = first
		it.want.CachedOnly = downloads >= maxDownloads
		it.slice = it.local.Read(it.want)
		it.want.Again = true
		if pending := it.slice.Pending; pending != nil {
			f.waiting++
			if pending.Downloading() {
				downloads++
			}
			continue
		}
		// The client must act on an error, a diverging log or a preferred read replica, and waiting would only delay
		// that.
		if it.slice.Err != nil || it.slice.Diverges || it.slice.Nearest != model.NoNode {
			urgent = true
			continue
		}
		if it.want.Replica >= 0 && it.sess != nil && it.sentHigh != model.NoOffset && it.slice.High > it.sentHigh &&
			f.s.cfg.Broker.Selects() {
			// This follower may serve consumers, which see new records only when it has learned the new high watermark.
			urgent = true
		}
		it.got = it.slice.Chunk.Len()
		bytes += it.got
		// As in Kafka, MinBytes is compared with the available bytes, including the part of a batch that does not fit.
		if it.slice.Chunk.More() {
			bytes += max(0, it.want.MaxBytes-it.got)
		}
		if it.got > 0 {
			first = false
			left -= it.got
			// A chunk comes from one segment. Unless that is the active segment, waiting cannot make the chunk larger.
			urgent = urgent || it.slice.Remote || !it.local.Log().OnActive(it.want.Offset)
		}
	}
	return bytes, urgent
}

// drop closes the chunks that read acquired.
func (f *fetch) drop() {
	for i := range f.items {
		if f.items[i].got > 0 {
			f.items[i].slice.Chunk.Close()
			f.items[i].got = 0
		}
	}
}

// park makes the request wait for its partitions or a timer. It returns false if an event arrived
// while it was registering, in which case the caller must read again.
func (f *fetch) park(wait time.Duration) bool {
	f.detach()
	// The poll fires at most once: for a partition's event, unless the timer cancels it first.
	poll := &broker.Poll{}
	poll.Fire = func() { go f.wake(poll) }
	f.handoff.Store(0)
	f.timer = time.AfterFunc(wait, func() {
		if poll.Cancel() {
			f.wake(poll)
		}
	})
	for i := range f.items {
		it := &f.items[i]
		it.local.Park(poll, &it.slice, it.want.Replica >= 0)
	}
	if f.s.ctx.Err() != nil && poll.Cancel() { // the Server closed while parking, so no wake-up will come
		f.handoff.Add(1)
	}
	// If wake has not run yet, it will own the request, and this goroutine must not touch f again.
	if f.handoff.Add(1) == 1 {
		return true
	}
	f.unpark(poll)
	return false
}

// detach releases the request body, so that waiting consumers hold none of the shared request
// memory budget.
func (f *fetch) detach() {
	own := "" // the partitions of a topic are adjacent and share one copy of its name
	for i := range f.items {
		if it := &f.items[i]; it.sess == nil { // a session has its own copies of the names
			if it.name != own {
				own = strings.Clone(it.name)
			}
			it.name = own
			it.key.name = own
		}
	}
	f.req.drop()
	f.r.Release()
}

// wake resumes the request after a partition event or the timer. It runs on its own goroutine.
func (f *fetch) wake(poll *broker.Poll) {
	if f.handoff.Add(1) == 1 {
		return // park has not finished yet and will continue the request
	}
	f.unpark(poll)
	f.r.WriteHere() // this goroutine may block on the socket, which saves starting another
	f.tryComplete()
}

func (f *fetch) unpark(poll *broker.Poll) {
	f.timer.Stop()
	for i := range f.items {
		f.items[i].local.Unpark(poll)
	}
}

// reject responds with a top-level error.
func (f *fetch) reject(err error) {
	f.items = f.items[:0]
	f.throttle = f.usage.charge(f.s)
	muteForQuota(f.r, f.throttle)
	c := code(err)
	f.s.countError(f.r, failure{code: c})
	f.r.Reply(f.encode(f.r.Buffer(64), c, 0, f.s.cfg.Image()))
	f.release()
}

// respond sends the data that read acquired. A client that is over its quota gets an empty response
// instead, and the bytes are not counted against it.
func (f *fetch) respond() {
	if f.session != nil && f.r.Conn().ReadClosed() { // a client that has closed its side will not continue the session
		f.s.sessions.remove(f.session.id)
	}
	taken := f.size()
	f.throttle = max(f.rate.take(f.s, taken), f.usage.charge(f.s))
	if f.throttle > 0 {
		f.rate.take(f.s, -taken)
		f.drop()
		clear(f.items)
		f.items = f.items[:0]
		if f.session != nil && f.req.sessionEpoch <= 0 { // the client will never learn the new session's ID
			f.s.sessions.remove(f.session.id)
			f.session = nil
		}
		muteForQuota(f.r, f.throttle)
	}
	id := int32(0)
	if f.session != nil {
		id = f.session.id
	}
	f.choose()
	b := f.encode(f.r.Buffer(f.sizeHint()), 0, id, f.s.cfg.Image())
	f.r.Reply(b, f.files...)
	f.release()
}

// size estimates the size of the response, including records.
func (f *fetch) size() int {
	n := 16
	for i := range f.items {
		if got := f.items[i].got; got > 0 {
			n += partSize + int(got)
		}
	}
	return n
}

// partSize is the approximate size of a partition in a response, excluding its records.
const partSize = 50

// choose marks the partitions to include in the response: all partitions in a full fetch, and only the changed
// partitions in an incremental fetch (KIP-227).
func (f *fetch) choose() {
	if f.session == nil {
		for i := range f.items {
			f.items[i].included = true
		}
		return
	}
	f.session.choose(f.items, f.req.sessionEpoch > 0)
}

// release returns f to the pool.
func (f *fetch) release() {
	clear(f.items)
	clear(f.files)
	f.files = f.files[:0]
	f.req.drop()
	// Do not let one huge request pin its memory in the pool.
	if cap(f.items) > keptPartitions {
		f.items = nil
		f.named = nil
	}
	f.items = f.items[:0]
	f.r = nil
	f.session = nil
	f.timer = nil
	f.usage = nil
	f.rate = bandwidth{}
	f.throttle = 0
	f.s.fetches.Put(f)
}

// leaderHint returns the current leader if the item's error means that the client should fetch from
// another broker.
func (it *fetchItem) leaderHint(img *image.Image, listener string) (
	node model.NodeID, epoch model.Epoch, ep image.Endpoint, ok bool,
) {
	switch code(it.slice.Err) {
	case kerr.NotLeaderForPartition.Code, kerr.FencedLeaderEpoch.Code:
	default:
		return model.NoNode, model.NoEpoch, ep, false
	}
	node, epoch = leaderOf(img, it.slice.Role, it.name, it.key.id, it.key.partition)
	ep, _ = endpoint(img, node, listener)
	return node, epoch, ep, true
}
