package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/security/acl"
)

// The functions in this file send raw requests, because kadm does not support the User resource type.

// ErrNoAuthorizer is returned for ACL requests to a cluster that has no authorizer.
var ErrNoAuthorizer = errors.New(
	"the cluster has no authorizer: set authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer on its nodes")

// aclError is ResponseError, with ErrNoAuthorizer for the code SECURITY_DISABLED.
func aclError(code int16, message *string) error {
	if code == kerr.SecurityDisabled.Code {
		return ErrNoAuthorizer
	}
	return ResponseError(code, message)
}

// CheckOperation returns an error if an operation does not apply to a type of resource.
func CheckOperation(op acl.Operation, t acl.ResourceType) error {
	if op != acl.All && !slices.Contains(acl.Operations(t), op) {
		return ArgumentError{
			fmt.Errorf("operation %s is not valid for resource type %s: expected one of %v or ALL",
				op, t, acl.Operations(t)),
		}
	}
	return nil
}

// ListACLs returns all ACLs of the cluster, sorted.
func (c *Client) ListACLs(ctx context.Context) ([]acl.Binding, error) {
	ctx, cancel := c.Step(ctx)
	defer cancel()
	return ListACLsVia(ctx, Retrying(c.cl))
}

// ListACLsVia is ListACLs for a caller that selects the broker.
func ListACLsVia(ctx context.Context, via kmsg.Requestor) (all []acl.Binding, err error) {
	req := kmsg.NewPtrDescribeACLsRequest()
	req.ResourceType = kmsg.ACLResourceType(acl.AnyType)
	req.ResourcePatternType = kmsg.ACLResourcePatternType(acl.AnyPattern)
	req.Operation = kmsg.ACLOperation(acl.AnyOperation)
	req.PermissionType = kmsg.ACLPermissionType(acl.AnyPermission)
	resp, err := req.RequestWith(ctx, via)
	if err == nil {
		err = aclError(resp.ErrorCode, resp.ErrorMessage)
	}
	if err != nil {
		return nil, err
	}
	for _, r := range resp.Resources {
		for _, a := range r.ACLs {
			all = append(all, acl.Binding{
				Type:       acl.ResourceType(r.ResourceType),
				Name:       r.ResourceName,
				Pattern:    acl.Pattern(r.ResourcePatternType),
				Principal:  a.Principal,
				Host:       a.Host,
				Operation:  acl.Operation(a.Operation),
				Permission: acl.Permission(a.PermissionType),
			})
		}
	}
	slices.SortStableFunc(all, acl.Compare)
	return all, nil
}

// CreateACLs creates ACLs. It returns those that were created, together with the errors of the
// others.
func (c *Client) CreateACLs(ctx context.Context, add []acl.Binding) ([]acl.Binding, error) {
	ctx, cancel := c.Step(ctx)
	defer cancel()
	resp, err := CreateACLsRequest(add).RequestWith(ctx, Retrying(c.cl))
	if err != nil {
		return nil, err
	}
	return aclResults(add, len(resp.Results), func(i int) error {
		if err := aclError(resp.Results[i].ErrorCode, resp.Results[i].ErrorMessage); err != nil {
			return fmt.Errorf("%s: %w", add[i].String(), err)
		}
		return nil
	})
}

// DeleteACLs deletes exactly the given ACLs. It returns those that were deleted, together with the
// errors of the others.
func (c *Client) DeleteACLs(ctx context.Context, remove []acl.Binding) ([]acl.Binding, error) {
	ctx, cancel := c.Step(ctx)
	defer cancel()
	resp, err := DeleteACLsRequest(remove).RequestWith(ctx, c.cl)
	if err != nil {
		return nil, err
	}
	return aclResults(remove, len(resp.Results), func(i int) error {
		r := &resp.Results[i]
		err := aclError(r.ErrorCode, r.ErrorMessage)
		for _, m := range r.MatchingACLs {
			err = errors.Join(err, aclError(m.ErrorCode, m.ErrorMessage))
		}
		switch {
		case err != nil:
			return fmt.Errorf("%s: %w", remove[i].String(), err)
		case len(r.MatchingACLs) == 0 && !c.repeats.Lost(kmsg.DeleteACLs):
			return fmt.Errorf("ACL not found: %s; `ottla acl list` shows the existing ACLs", remove[i].String())
		}
		return nil
	})
}

// aclResults returns the bindings of a request whose result is nil, and the other results joined.
func aclResults(sent []acl.Binding, results int, result func(i int) error) (done []acl.Binding, _ error) {
	if results != len(sent) {
		return nil, fmt.Errorf("the broker returned %d results for %d ACLs", results, len(sent))
	}
	var errs []error
	for i := range sent {
		switch err := result(i); {
		case errors.Is(err, ErrNoAuthorizer):
			return done, ErrNoAuthorizer
		case err != nil:
			errs = append(errs, err)
		default:
			done = append(done, sent[i])
		}
	}
	return done, errors.Join(errs...)
}

// CreateACLsRequest returns the request that creates exactly these ACLs.
func CreateACLsRequest(bindings []acl.Binding) *kmsg.CreateACLsRequest {
	req := kmsg.NewPtrCreateACLsRequest()
	for _, b := range bindings {
		req.Creations = append(req.Creations, kmsg.CreateACLsRequestCreation{
			ResourceType:        kmsg.ACLResourceType(b.Type),
			ResourceName:        b.Name,
			ResourcePatternType: kmsg.ACLResourcePatternType(b.Pattern),
			Principal:           b.Principal,
			Host:                b.Host,
			Operation:           kmsg.ACLOperation(b.Operation),
			PermissionType:      kmsg.ACLPermissionType(b.Permission),
		})
	}
	return req
}

// DeleteACLsRequest returns the request that deletes exactly these ACLs.
func DeleteACLsRequest(bindings []acl.Binding) *kmsg.DeleteACLsRequest {
	req := kmsg.NewPtrDeleteACLsRequest()
	for _, b := range bindings {
		req.Filters = append(req.Filters, kmsg.DeleteACLsRequestFilter{
			ResourceType:        kmsg.ACLResourceType(b.Type),
			ResourceName:        &b.Name,
			ResourcePatternType: kmsg.ACLResourcePatternType(b.Pattern),
			Principal:           &b.Principal,
			Host:                &b.Host,
			Operation:           kmsg.ACLOperation(b.Operation),
			PermissionType:      kmsg.ACLPermissionType(b.Permission),
		})
	}
	return req
}
