// Package wire implements the connection layer of the Kafka protocol over any net.Listener:
// framing, headers, ordering, back-pressure, connection limits and sendfile. It also has the client
// side. It knows API keys and header versions, but treats bodies as opaque.
//
// # Ordering
//
// The requests of a connection start in arrival order and their responses are written in that
// order, but they may complete in any order. Apache Kafka reads a connection's next request only
// after responding to the previous one. Here the next request starts immediately, so that pipelined
// appends share an fsync, and only its response waits. To keep Kafka's guarantee that requests are
// processed in order, a request other than Produce starts only after all earlier Produce requests
// have completed, so it observes their records.
//
//	socket ─▶ reader ─▶ Handler.Serve(r) ─▶ work elsewhere ─▶ r.Reply
//	            │ start                                          │ complete
//	            ▼                                                ▼
//	         queue:  [complete] [complete] [pending] [complete] [in Serve]
//	            │ pop completed requests from the front
//	            ▼
//	         holder of the writer role ─▶ one writev or sendfile ─▶ socket
//
// # Goroutines
//
// Each connection has one goroutine, its reader. The reader starts every request that a read
// returns, and writes the completed responses itself before any operation that may block. A request
// that completes within Serve therefore needs no goroutine switch, and pipelined requests share one
// read and one write.
//
// A request that completes later starts a goroutine that takes the writer role, writes all ready
// responses and exits. With several requests in flight, that takes less CPU time than writing on the
// completing goroutine, because responses accumulate while the writer starts. In addition, the
// completing goroutine, which may be finishing an fsync for hundreds of requests, never blocks on a
// slow peer. No lock is held across a write.
//
// # Memory
//
// Requests are stored in pooled buffers of fixed size classes. Small requests are copied out of the
// reader's scratch buffer; a request that fills half of it takes the buffer itself. The next frame
// is assumed to be the size of the last, so that large frames are read in place. On Linux sockets a
// buffer is acquired only when the socket is readable, so an idle connection costs 5 KB (goroutine,
// net.Conn and state; see BenchmarkIdleConnections).
//
// A Budget limits the memory of in-flight requests across all connections. It trusts a frame's
// declared length only while it is less than half full. After that, large frames are charged
// incrementally as their bytes arrive, into buffers that double in size. maxParkedBytes and
// Config.MaxParked limit the queued responses of one connection. File data goes to the socket by
// sendfile or through one of a few pipes (pipe_linux.go) and is not buffered. In steady state a
// request does not allocate.
//
// # Timeouts
//
// Timeouts need no clock read per request. Every few seconds, one scan per server checks each
// connection's progress counter and closes connections that are idle, that stall in a frame, or
// that do not read their responses. While frames are waiting for the budget, the scan runs every
// half second, and an incomplete frame that holds part of the budget must make progress every two
// seconds.
//
// # Locks
//
// Server.mu, Limits.mu, Budget.mu and Conn.mu are never held together, and never across I/O or a
// handler call.
//
// # Callers
//
// Package node creates one Server per listener, with a Handler from internal/broker/api. Package link, the
// replica fetchers and the transaction marker senders use Client.
package wire
