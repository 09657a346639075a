package api

// Say a topic has a slow follower, and twenty producers each have five requests of 1 MB waiting for it. If the requests
// kept their bodies, they would use up the node's request memory. Producers of other topics would wait for memory, and
// so would the Fetch requests with which followers let the writes complete. A request therefore frees its body as soon
// as all its batches are in their segments.
//
// produce.bodyUsers counts what still refers to the body: start, each part, and each topic that was not found. A part
// that is rejected never leaves that count, so its request keeps the body until the response.

const (
	// waitingCharge is about the memory of a request, and of each of its parts, without the body.
	waitingCharge = 512

	// maxWaitingBytes limits the appended bytes for which one connection awaits responses. librdkafka allows a million
	// requests in flight, and could otherwise run so far ahead of the replicas that its requests time out.
	maxWaitingBytes = 32 << 20
)

// useBody runs before the first part starts.
func (p *produce) useBody() {
	p.bodyUsers.Store(int32(p.used) + 1)
	if p.r.Conn().Detached() > maxWaitingBytes {
		p.r.Barrier()
	}
}

// detached is called when a part's batch is in its segment.
func (p *produce) detached(part *producePart) {
	part.records = part.Batch // if the write fails later, gaps.rejected needs the header
	p.leaveBody()
}

// leaveBody frees the body after its last user. The caller still counts in p.left, so no response has been sent.
func (p *produce) leaveBody() {
	if p.bodyUsers.Add(-1) == 0 {
		p.r.Detach((p.used + 1) * waitingCharge)
	}
}
