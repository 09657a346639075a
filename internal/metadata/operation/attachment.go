package operation

import (
	"bytes"
	"context"
	"encoding/binary"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/ottlatag"
)

// An operation's request is JSON inside a tagged field of a DescribeCluster request, the carrier. A restore sends
// megabytes of record batches this way, which JSON would have to encode as base64 and parse again. Such data travels as
// an attachment instead: the field holds the JSON, a zero byte, and then the raw bytes.

// An Attacher is a request that takes bulk data, for which JSON is too slow. The data is valid until the handler
// returns. Table.Request rejects an attachment.
type Attacher interface{ Attach(data []byte) }

// attachmentMark separates a request from its attachment. JSON never contains it.
const attachmentMark = 0

// Detach divides a value of ottlatag.Operation into the request and its attachment, which may be nil.
func Detach(value []byte) (request, attachment []byte) {
	request, attachment, _ = bytes.Cut(value, []byte{attachmentMark})
	return request, attachment
}

// send sends an encoded request in its carrier.
func send(
	ctx context.Context, to kmsg.Requestor, request []byte, attachment [][]byte,
) (*kmsg.DescribeClusterResponse, error) {
	carrier := kmsg.NewPtrDescribeClusterRequest()
	carrier.SetVersion(carrierVersion)
	if len(attachment) == 0 {
		carrier.UnknownTags.Set(ottlatag.Operation, request)
		return carrier.RequestWith(ctx, to)
	}
	bulk := &bulkCarrier{Request: carrier, parts: append([][]byte{request, {attachmentMark}}, attachment...)}
	defer bulk.forget()
	resp, err := to.Request(ctx, bulk)
	reply, _ := resp.(*kmsg.DescribeClusterResponse)
	return reply, err
}

// A bulkCarrier encodes the parts of its tag straight into the client's buffer, without joining them first.
type bulkCarrier struct {
	kmsg.Request // without tags

	mu    sync.Mutex
	parts [][]byte
}

func (c *bulkCarrier) AppendTo(dst []byte) []byte {
	c.mu.Lock()
	defer c.mu.Unlock()
	size := 0
	for _, part := range c.parts {
		size += len(part)
	}
	dst = c.Request.AppendTo(dst)
	dst[len(dst)-1] = 1 // the number of tags ends the request
	dst = binary.AppendUvarint(dst, ottlatag.Operation)
	dst = binary.AppendUvarint(dst, uint64(size))
	dst = slices.Grow(dst, size)
	for _, part := range c.parts {
		dst = append(dst, part...)
	}
	return dst
}

// forget drops the references to the parts, so that the caller may reuse its buffers. The Kafka client may still encode
// a canceled request after send has returned, which is why the parts have a lock.
func (c *bulkCarrier) forget() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.parts = nil
}
