package copier

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/fetch"
)

// franz-go allocates a buffer for each response. For a backlog, clearing and collecting those costs a fifth of the CPU
// time, and the garbage doubles the heap. So a backlog fetcher lends one buffer to its connection, which decodes the
// response itself and passes it on without the partitions. franz-go still does all else, such as SASL and throttling.
//
// That needs a connection with one fetch at a time, which a fetcher has: franz-go keeps a separate one for fetches.

// The start of a frame.
const (
	sizeBytes          = 4
	requestKeyAt       = sizeBytes
	requestVersionAt   = requestKeyAt + 2
	correlationIDBytes = 4
)

// A loan is a buffer for the response to one fetch.
type responseBuffer struct {
	data    []byte
	version int16                     // of the request
	topics  []kmsg.FetchResponseTopic // of the response; they point into the buffer
}

// An offer holds a loan until a connection sends the fetch.
type bufferSlot = atomic.Pointer[responseBuffer]

// fetchInto is Fetch for results that are valid only until the next call with the same buffer, which may be nil.
func (s *source) fetchInto(
	ctx context.Context, buffer *[]byte, broker int32, requests []fetch.Request, opts fetch.Options,
) []fetch.Result {
	to := &bufferedRequestor{to: s.Broker(broker), slot: s.slotFor(broker), buffer: &responseBuffer{data: *buffer}}
	*buffer = nil
	cluster := s.Cluster
	cluster.Broker = func(int32) kmsg.Requestor { return to }
	results := cluster.Fetch(ctx, broker, requests, opts)
	if cap(to.returned) <= 2*maxFetchBytes { // a single batch can be much larger
		*buffer = to.returned
	}
	return results
}

func (s *source) slotFor(broker int32) *bufferSlot {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.slots[broker] == nil {
		s.slots[broker] = new(bufferSlot)
	}
	return s.slots[broker]
}

// A lender makes its loan to the first fetch that it sends.
type bufferedRequestor struct {
	to     kmsg.Requestor
	slot   *bufferSlot
	buffer *responseBuffer
	// returned is the buffer, unless the fetch has failed. The connection may then still write to it.
	returned []byte
}

func (l *bufferedRequestor) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	buf := l.buffer
	if buf == nil || req.Key() != kmsg.Fetch.Int16() {
		return l.to.Request(ctx, req)
	}
	l.buffer = nil
	l.slot.Store(buf)
	defer l.slot.Store(nil)
	resp, err := l.to.Request(ctx, req)
	if err != nil {
		return nil, err
	}
	l.returned = buf.data
	if fetched, isFetch := resp.(*kmsg.FetchResponse); isFetch && buf.topics != nil {
		fetched.Topics = buf.topics
	}
	return resp, nil
}

// borrowing returns the option for a client that dials as another one does, and whose connections take loans.
func bufferedDialer(like *kgo.Client) kgo.Opt {
	dial, _ := like.OptValue(kgo.Dialer).(func(context.Context, string, string) (net.Conn, error))
	return kgo.Dialer(func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return &bufferedConn{Conn: conn}, nil
	})
}

// A borrower is a connection that reads the response to a fetch into the buffer that was offered for it.
type bufferedConn struct {
	net.Conn

	slot   *bufferSlot // it is set before the first fetch
	buffer atomic.Pointer[responseBuffer]
	// unread is the rest of the frame that stands for a response.
	unread []byte
}

// Write takes a whole request.
func (c *bufferedConn) Write(frame []byte) (int, error) {
	isFetch := len(frame) >= requestVersionAt+2 && kmsg.Key(binary.BigEndian.Uint16(frame[requestKeyAt:])) == kmsg.Fetch
	if !isFetch || c.slot == nil {
		return c.Conn.Write(frame)
	}
	if l := c.slot.Swap(nil); l != nil {
		l.version = int16(binary.BigEndian.Uint16(frame[requestVersionAt:]))
		c.buffer.Store(l)
	}
	return c.Conn.Write(frame)
}

func (c *bufferedConn) Read(p []byte) (n int, err error) {
	if l := c.buffer.Swap(nil); l != nil {
		if c.unread, err = l.receive(c.Conn); err != nil {
			return 0, err
		}
	}
	if len(c.unread) == 0 {
		return c.Conn.Read(p)
	}
	n = copy(p, c.unread)
	c.unread = c.unread[n:]
	return n, nil
}

// receive reads a response, and returns its frame without the topics.
func (l *responseBuffer) receive(conn io.Reader) ([]byte, error) {
	frame := make([]byte, sizeBytes)
	if _, err := io.ReadFull(conn, frame); err != nil {
		return nil, err
	}
	size := binary.BigEndian.Uint32(frame)
	if size > maxResponse {
		return nil, fmt.Errorf("the response to a fetch has %d bytes, and the limit is %d", size, maxResponse)
	}
	if cap(l.data) < int(size) {
		l.data = make([]byte, size+size/8) // the next response of a backlog has about the same size
	}
	l.data = l.data[:size]
	if _, err := io.ReadFull(conn, l.data); err != nil {
		return nil, err
	}
	resp := kmsg.FetchResponse{Version: l.version}
	body := kbin.Reader{Src: l.data}
	body.Span(correlationIDBytes)
	if resp.IsFlexible() {
		kmsg.SkipTags(&body)
	}
	if err := resp.ReadFrom(body.Src); err != nil {
		return nil, fmt.Errorf("decoding the response to a fetch: %w", err)
	}
	l.topics = resp.Topics
	resp.Topics = nil
	frame = append(frame, l.data[:len(l.data)-len(body.Src)]...)
	frame = resp.AppendTo(frame)
	binary.BigEndian.PutUint32(frame, uint32(len(frame)-sizeBytes))
	return frame, nil
}
