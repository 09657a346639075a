package api

import (
	"bytes"
	"net/netip"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/ottlatag"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/security/acl"
)

// Ottla has requests that Kafka's protocol lacks, such as starting a backup or undeleting a topic. They are called
// operations (package operation), and travel as JSON in a tagged field of DescribeCluster. They thus need no port or
// login of their own: any Kafka client can send them, and the usual ACLs apply. This file passes them to their
// handlers.

// serveOperation starts the operation that a request carries, and reports whether it carries one. The
// connection's later requests start without waiting for it.
func (c call) serveOperation(req *kmsg.DescribeClusterRequest, resp *kmsg.DescribeClusterResponse) bool {
	value, ok := operation.Tagged(&req.UnknownTags)
	// Another client might use the tag number for its own purpose.
	if !ok || !bytes.HasPrefix(value, []byte("{")) || c.s.cfg.Operations == nil || c.sender != nil {
		return false
	}
	// value points into the request's buffer, which is valid until the reply. Bulk data that follows the JSON is used
	// in place, so return the memory that the connection has reserved for decoding it.
	_, attachment := operation.Detach(value)
	c.Discount(len(attachment))
	// Copy the client's identity, because a later request may re-authenticate the connection while the handler runs.
	who := c
	who.sender = &sender{peer: c.peer(), host: c.host()}
	go func() {
		resp.UnknownTags.Set(ottlatag.Operation, c.s.cfg.Operations.Serve(c.s.ctx, caller{who}, value))
		c.reply(resp)
	}()
	return true
}

// caller implements operation.Caller, through which an operation's handler authorizes its client.
type caller struct{ c call }

func (x caller) Identity() operation.Identity {
	address, _ := netip.ParseAddr(x.c.host()) // zero for a connection in memory
	from := x.c.peer()
	return operation.Identity{Principal: x.c.principal(), Address: address, ByToken: from.token, Groups: from.groups}
}

func (x caller) May(op acl.Operation, kind acl.ResourceType, name string) bool {
	return x.c.may(op, kind, name)
}

func (x caller) MaySee(op acl.Operation, kind acl.ResourceType, name string) bool {
	return x.c.mayQuiet(op, kind, name)
}
