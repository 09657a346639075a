package api

// Say a topic has a slow follower, and twenty producers each have five requests of 1 MB waiting for it. If the requests
// kept their bodies, they would use up the node's request memory. Producers of other topics would wait for memory, and
// so would the Fetch requests with which followers let the writes complete. A request therefore frees its body as soon
// as all its batches are in their segments.
//
// produce.bodyUsers counts the references to the body: one for produce.start while it runs, one for each part (a
// partition's batch), and one for the name of each topic that was not found. A rejected part and such a name never give
// up their references, so their request keeps the body until the response.

const (
	// waitingCharge is the approximate memory, in bytes, of a request without its body, and of each of its parts. That
	// much stays charged to the node's request memory until the response.
	waitingCharge = 512

	// maxWaitingBytes limits the appended bytes for which one connection awaits responses. librdkafka allows a million
	// requests in flight, and could otherwise run so far ahead of the replicas that its requests time out.
	maxWaitingBytes = 32 << 20
)

// useBody takes the references of produce.start and of all parts, before the first part starts.
func (p *produce) useBody() {
	p.bodyUsers.Store(int32(p.used) + 1)
	// Freed bodies no longer slow the client down. If it is too far ahead, start no further request until this request
	// has completed.
	if p.r.Conn().Detached() > maxWaitingBytes {
		p.r.Barrier()
	}
}

// detached is called when a part's batch is in its segment.
func (p *produce) detached(part *producePart) {
	// part.Batch is now a copy of the batch's header, which gaps.rejected needs if the write fails later.
	part.records = part.Batch
	p.leaveBody()
}

// leaveBody drops one reference, and frees the body after the last. The caller still counts in p.left, so the response
// has not been sent and p.r is still valid.
func (p *produce) leaveBody() {
	if p.bodyUsers.Add(-1) == 0 {
		p.r.Detach((p.used + 1) * waitingCharge)
	}
}
