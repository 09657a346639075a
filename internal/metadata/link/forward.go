package link

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/ottlatag"
	"ottla.dev/ottla/internal/kafka/wire"
	"ottla.dev/ottla/internal/metadata/controller"
)

// A client sends CreateTopics to a broker, but only the active controller can handle it. If the broker passed it on as
// its own request, the controller would apply the broker's ACLs instead of the client's. The request is therefore
// wrapped in an Envelope (KIP-590), which holds the complete request with its header, the client's principal and its
// address. The controller first checks that this broker may forward requests, and then authorizes the client.
//
//	principal  │ version int16 = 0 │ type │ name │ by token bool │ tags │  compact strings; ottlatag.OAuthGroups
//	address    │ 4 or 16 bytes │
//	request    │ header │ body │
//	response   │ correlation int32 │ [tags] │ body │

// wrapEnvelope wraps a request in an Envelope.
func wrapEnvelope(req kmsg.Request, requester controller.Requester) *kmsg.EnvelopeRequest {
	e := kmsg.NewPtrEnvelopeRequest()
	e.RequestPrincipal = principalBytes(requester)
	if a, err := netip.ParseAddr(requester.Host); err == nil {
		e.ClientHostAddress = a.Unmap().AsSlice()
	} else { // the client has no IP address, as on an in-memory network
		e.ClientHostAddress = netip.IPv4Unspecified().AsSlice()
	}
	e.RequestData = req.AppendTo(wire.AppendRequestHeader(nil, req.Key(), req.GetVersion(), 0, requester.ClientID))
	return e
}

// send sends a request to a controller. The request inside an envelope cannot be downgraded,
// because the client expects the response in its own version.
func send(ctx context.Context, c *wire.Client, req kmsg.Request) (kmsg.Response, error) {
	if e, ok := req.(*kmsg.EnvelopeRequest); ok {
		key := binary.BigEndian.Uint16(e.RequestData)
		version := binary.BigEndian.Uint16(e.RequestData[2:])
		if err := c.Supports(int16(key), int16(version)); err != nil {
			return nil, err
		}
	}
	return c.Do(ctx, req)
}

// isMismatch reports whether a request failed because the controller supports none of its versions.
func isMismatch(err error) bool {
	var mismatch *wire.VersionError
	return errors.As(err, &mismatch)
}

// principalBytes encodes the client's principal in the layout above, which Apache Kafka's controllers also read.
func principalBytes(requester controller.Requester) []byte {
	b := binary.BigEndian.AppendUint16(nil, 0)
	for _, s := range []string{requester.Principal.Type, requester.Principal.Name} {
		b = append(binary.AppendUvarint(b, uint64(len(s))+1), s...)
	}
	token := byte(0)
	if requester.Token {
		token = 1
	}
	if requester.Groups == nil {
		return append(b, token, 0)
	}
	groups := formatGroups(requester.Groups)
	b = append(b, token, 1) // one tagged field
	b = binary.AppendUvarint(b, ottlatag.OAuthGroups)
	b = binary.AppendUvarint(b, uint64(len(groups)))
	return append(b, groups...)
}

// errEnvelope is returned when the controller rejects the Envelope itself.
var errEnvelope = errors.New(
	"the controller rejected a forwarded request; check that this node's principal has CLUSTER_ACTION on the cluster " +
		"or is in the controller's super.users")

// unwrapEnvelope decodes the response to a request that was sent in an Envelope.
func unwrapEnvelope(req kmsg.Request, e *kmsg.EnvelopeResponse) (kmsg.Response, error) {
	if err := kerr.TypedErrorForCode(e.ErrorCode); err != nil {
		return nil, fmt.Errorf("%w (%s)", errEnvelope, err.Message)
	}
	// Skip the inner response's header: the correlation ID and, in flexible versions, the number of tagged fields.
	b := e.ResponseData
	head := 4
	if wire.Flexible(req.Key(), req.GetVersion()) {
		head = 5 // no tags are defined
	}
	if len(b) < head || head == 5 && b[4] != 0 {
		return nil, fmt.Errorf(
			"invalid response of %d bytes in an Envelope: the header is truncated or has tagged fields", len(b))
	}
	resp := req.ResponseKind()
	resp.SetVersion(req.GetVersion())
	if err := resp.ReadFrom(b[head:]); err != nil {
		return nil, fmt.Errorf("decoding the response in an Envelope: %w", err)
	}
	return resp, nil
}
