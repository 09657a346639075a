package api

import (
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/security/acl"
)

// This file has the requests that list, create and delete ACLs; authorize.go enforces them. ACLs are part of the
// cluster's metadata, so any node lists them from its own image, while changes go to the active controller.

// noAuthorizer returns the error for an ACL request to a node that has no authorizer. Tools match
// Kafka's two messages, which differ only in their ending.
func noAuthorizer(ending string) error {
	return reject(kerr.SecurityDisabled, "No Authorizer is configured%s", ending)
}

// errUnknownACL makes an ACL request undecodable, as in Kafka: its clients encode an enum value
// that they do not recognize as 0 (UNKNOWN), which must not be treated as a real value.
var errUnknownACL = errors.New(
	"ACL request has a resource type, pattern type, operation or permission type of 0 (UNKNOWN)")

// checkACLs returns errUnknownACL if an ACL request contains an UNKNOWN enum value.
func checkACLs(req kmsg.Request) error {
	unknown := false
	inspect := func(
		t kmsg.ACLResourceType, p kmsg.ACLResourcePatternType, o kmsg.ACLOperation, a kmsg.ACLPermissionType,
	) {
		unknown = unknown || t == 0 || p == 0 || o == 0 || a == 0
	}
	switch req := req.(type) {
	case *kmsg.DescribeACLsRequest:
		inspect(req.ResourceType, req.ResourcePatternType, req.Operation, req.PermissionType)
	case *kmsg.CreateACLsRequest:
		for i := range req.Creations {
			c := &req.Creations[i]
			inspect(c.ResourceType, c.ResourcePatternType, c.Operation, c.PermissionType)
		}
	case *kmsg.DeleteACLsRequest:
		for i := range req.Filters {
			f := &req.Filters[i]
			inspect(f.ResourceType, f.ResourcePatternType, f.Operation, f.PermissionType)
		}
	}
	if unknown {
		return errUnknownACL
	}
	return nil
}

// describeACLs handles DescribeAcls (key 29, versions 1 to 3, KIP-140), which returns the ACLs that
// match a filter. v1 adds pattern types (KIP-290) and v3 user resources (KIP-373).
func (c call) describeACLs() {
	req := c.msg.(*kmsg.DescribeACLsRequest)
	resp := kmsg.NewPtrDescribeACLsResponse()
	f := acl.Filter{
		Type:       acl.ResourceType(req.ResourceType),
		Name:       req.ResourceName,
		Pattern:    acl.Pattern(req.ResourcePatternType),
		Principal:  req.Principal,
		Host:       req.Host,
		Operation:  acl.Operation(req.Operation),
		Permission: acl.Permission(req.PermissionType),
	}
	var err error
	switch {
	case !c.mayCluster(acl.Describe):
		err = denied(acl.Cluster)
	case c.s.cfg.Authorizer == nil:
		err = noAuthorizer(" on the broker")
	}
	if err != nil {
		resp.ErrorCode = code(err)
		resp.ErrorMessage = errorMessage(err)
		c.reply(resp)
		return
	}
	resp.ErrorMessage = new(string) // Kafka returns "", not null, on success
	var found []acl.Binding
	for r := range c.image().ACLs() {
		if b := acl.FromRecord(r); f.Finds(&b) {
			found = append(found, b)
		}
	}
	// The response groups the ACLs by resource pattern, and sorting makes each group adjacent.
	slices.SortStableFunc(found, acl.Compare)
	for i := range found {
		b := &found[i]
		if i == 0 || !samePattern(&found[i-1], b) {
			r := kmsg.NewDescribeACLsResponseResource()
			r.ResourceType = kmsg.ACLResourceType(b.Type)
			r.ResourceName = b.Name
			r.ResourcePatternType = kmsg.ACLResourcePatternType(b.Pattern)
			resp.Resources = append(resp.Resources, r)
		}
		r := &resp.Resources[len(resp.Resources)-1]
		r.ACLs = append(r.ACLs, kmsg.DescribeACLsResponseResourceACL{
			Principal:      b.Principal,
			Host:           b.Host,
			Operation:      kmsg.ACLOperation(b.Operation),
			PermissionType: kmsg.ACLPermissionType(b.Permission),
		})
	}
	c.reply(resp)
}

func samePattern(a, b *acl.Binding) bool {
	return a.Type == b.Type && a.Name == b.Name && a.Pattern == b.Pattern
}

// createACLs handles CreateAcls (key 30, versions 1 to 3, KIP-140). The request is forwarded to the
// controller, and the response waits until this broker has applied the new ACLs.
func (c call) createACLs() {
	req := c.msg.(*kmsg.CreateACLsRequest)
	c.alterACLs(func(code int16, why *string) kmsg.Response {
		r := kmsg.NewPtrCreateACLsResponse()
		for range req.Creations {
			rr := kmsg.NewCreateACLsResponseResult()
			rr.ErrorCode = code
			rr.ErrorMessage = why
			r.Results = append(r.Results, rr)
		}
		return r
	})
}

// deleteACLs handles DeleteAcls (key 31, versions 1 to 3, KIP-140), which deletes the ACLs that
// match the filters.
func (c call) deleteACLs() {
	req := c.msg.(*kmsg.DeleteACLsRequest)
	c.alterACLs(func(code int16, why *string) kmsg.Response {
		r := kmsg.NewPtrDeleteACLsResponse()
		for range req.Filters {
			rr := kmsg.NewDeleteACLsResponseResult()
			rr.ErrorCode = code
			rr.ErrorMessage = why
			r.Results = append(r.Results, rr)
		}
		return r
	})
}

// alterACLs forwards a change of ACLs. failed builds the response for an error.
func (c call) alterACLs(failed func(code int16, why *string) kmsg.Response) {
	// The handler runs first on the broker and then on the controller. Only the controller's authorizer matters.
	if c.onController() && c.s.cfg.Authorizer == nil {
		err := noAuthorizer(".")
		c.reply(failed(code(err), errorMessage(err)))
		return
	}
	c.forwardAs(acl.Alter, defaultTimeout, failed)
}
