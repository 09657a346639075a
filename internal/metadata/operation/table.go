package operation

import (
	"context"
	"encoding/json"
	"errors"
	"net/netip"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/ottlatag"
	"ottla.dev/ottla/internal/security/acl"
)

// This file is the serving side of operations, Ottla's own JSON requests inside Kafka's DescribeCluster. A component
// registers a name such as "backup.start" with Handle, together with the ACL operation that callers need. The broker
// passes each such request to Table.Serve, which checks that right before it decodes the body and runs the handler. The
// broker's API layer thus needs no knowledge of individual operations.

// Caller is the client that has sent a request.
type Caller interface {
	// May reports whether the ACLs allow the caller an operation on a resource, and audits the decision.
	May(op acl.Operation, kind acl.ResourceType, name string) bool
	// MaySee is like May, but does not audit a denial. It is for filtering lists.
	MaySee(op acl.Operation, kind acl.ResourceType, name string) bool
	// Identity returns who the caller is. It is zero for a broker that calls itself.
	Identity() Identity
}

// An Identity describes an authenticated client.
type Identity struct {
	Principal model.Principal
	Address   netip.Addr
	ByToken   bool             // it has authenticated with a delegation token
	Groups    *acl.TokenGroups // of its OAuth token
}

// CheckedByHandler can be passed to Handle in place of a right on the cluster. The table then checks nothing, and the
// handler must check the caller's rights on the resources that a request names.
const CheckedByHandler acl.Operation = -1

// Table holds the handlers of a broker. The zero value is empty. Handlers may be added while it serves requests.
type Table struct {
	delegate func(ctx context.Context, name string) *Table

	mu       sync.RWMutex
	handlers map[string]handler
}

// Delegate makes the table pass each operation that it lacks to the table that other returns, which may be nil. It is
// for components that come and go while the broker runs. Call it before the first request is served.
func (t *Table) Delegate(other func(ctx context.Context, name string) *Table) { t.delegate = other }

func (t *Table) find(ctx context.Context, name string) (handler, bool) {
	t.mu.RLock()
	h, ok := t.handlers[name]
	t.mu.RUnlock()
	if ok || t.delegate == nil {
		return h, ok
	}
	if other := t.delegate(ctx, name); other != nil {
		return other.find(ctx, name)
	}
	return handler{}, false
}

type handler struct {
	right acl.Operation
	serve func(ctx context.Context, caller Caller, body json.RawMessage, attachment []byte) (any, error)
}

// Handle adds a handler. Its callers need the given right on the cluster, which is acl.ClusterAction
// for an operation between brokers.
func Handle[Request, Response any](
	t *Table, name string, right acl.Operation, serve func(context.Context, Caller, Request) (Response, error),
) {
	t.add(name, handler{
		right: right,
		serve: func(ctx context.Context, caller Caller, body json.RawMessage, attachment []byte) (any, error) {
			var req Request
			if err := decodeRequest(name, body, attachment, &req); err != nil {
				return nil, err
			}
			return serve(ctx, caller, req)
		},
	})
}

// add and decodeRequest are the parts of Handle that are not compiled again for each type of request.
func (t *Table) add(name string, h handler) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.handlers == nil {
		t.handlers = make(map[string]handler)
	}
	t.handlers[name] = h
}

func decodeRequest(name string, body json.RawMessage, attachment []byte, req any) error {
	if err := json.Unmarshal(body, req); err != nil {
		return Errorf(kerr.InvalidRequest, "malformed request %s: %v", name, err)
	}
	if attacher, ok := req.(Attacher); ok && attachment != nil {
		attacher.Attach(attachment)
	}
	return nil
}

// Serve runs the request in a value of ottlatag.Operation, and returns the value for the response.
func (t *Table) Serve(ctx context.Context, caller Caller, value []byte) []byte {
	var resp response
	result, err := t.run(ctx, caller, value)
	if err == nil {
		resp.Body, err = json.Marshal(result)
	}
	if err != nil {
		resp.Error = &Error{Code: codeOf(err), Message: err.Error()}
	}
	encoded, _ := json.Marshal(resp) // cannot fail: the body is valid JSON
	return encoded
}

func (t *Table) run(ctx context.Context, caller Caller, value []byte) (any, error) {
	value, attachment := Detach(value)
	var req request
	if err := json.Unmarshal(value, &req); err != nil {
		return nil, Errorf(kerr.InvalidRequest, "malformed operation: %v", err)
	}
	h, ok := t.find(ctx, req.Name)
	if !ok {
		return nil, Errorf(kerr.UnsupportedVersion, "the broker does not have the operation %.100q: "+
			"the feature is not configured there, or the broker runs another release", req.Name)
	}
	if h.right != CheckedByHandler && !caller.May(h.right, acl.Cluster, acl.ClusterName) {
		return nil, Errorf(kerr.ClusterAuthorizationFailed, "the request requires the right %v on the cluster", h.right)
	}
	return h.serve(ctx, caller, req.Body, attachment)
}

// codeOf returns the code of the kerr error that err wraps.
func codeOf(err error) int16 {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Code
	}
	if e, ok := errors.AsType[*kerr.Error](err); ok {
		return e.Code
	}
	return kerr.UnknownServerError.Code
}

// Request serves a request of Call without a connection and with all rights, for a broker that calls
// itself. It implements kmsg.Requestor. Like a call over a connection, it returns when ctx ends, even
// if the handler does not.
func (t *Table) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	carrier, ok := req.(*kmsg.DescribeClusterRequest)
	if !ok {
		return nil, ErrUnsupported
	}
	value, _ := Tagged(&carrier.UnknownTags)
	// The buffer lets the handler's goroutine finish after this call has returned.
	served := make(chan []byte, 1)
	go func() { served <- t.Serve(ctx, self{}, value) }()
	select {
	case result := <-served:
		resp := kmsg.NewPtrDescribeClusterResponse()
		resp.UnknownTags.Set(ottlatag.Operation, result)
		return resp, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// self is the Caller of a broker's calls to itself.
type self struct{}

func (self) Identity() Identity                                  { return Identity{} }
func (self) May(acl.Operation, acl.ResourceType, string) bool    { return true }
func (self) MaySee(acl.Operation, acl.ResourceType, string) bool { return true }
