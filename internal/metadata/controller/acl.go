package controller

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/deleteduser"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/security/acl"
)

// This file turns CreateAcls and DeleteAcls into metadata records; package acl enforces the result on each node.
// Clients identify an ACL by its content, such as "User:alice may read orders", but the metadata log identifies it by a
// random ID. The handlers therefore search the existing ACLs by content, so that a repeated creation stores no second
// copy and a deletion finds the IDs to remove.

// cidrLevel is the first metadata.version in which an ACL host may be a CIDR range.
const cidrLevel = 32

// MaxACLs limits the ACLs that a single request creates or deletes, as in Kafka. A request that exceeds the limit
// changes nothing.
const MaxACLs = 10_000

// createACLs handles CreateAcls v1-3. Each ACL succeeds or fails individually. Creating an existing
// ACL succeeds and changes nothing.
func (c *Controller) createACLs(env Env, req *kmsg.CreateACLsRequest) Result {
	resp := kmsg.NewPtrCreateACLsResponse()
	entries := make([]record.AccessControlEntryRecord, len(req.Creations))
	have := make(map[acl.Binding]bool, len(entries)) // whether each requested ACL exists
	for i, want := range req.Creations {
		entries[i] = record.AccessControlEntryRecord{
			ResourceType:   int8(want.ResourceType),
			ResourceName:   want.ResourceName,
			PatternType:    int8(want.ResourcePatternType),
			Principal:      want.Principal,
			Host:           want.Host,
			Operation:      int8(want.Operation),
			PermissionType: int8(want.PermissionType),
		}
		have[acl.FromRecord(&entries[i])] = false
	}
	// The image has no index by content, so look for all requested ACLs in one pass.
	var confirmed []record.Metadata // adding a deleted user's ACL again shows that it is meant for a new user
	for a := range env.Image.ACLs() {
		b := acl.FromRecord(a)
		if _, wanted := have[b]; wanted {
			have[b] = true
			confirmed = append(confirmed, deleteduser.Forget(env.Image, a)...)
		}
	}
	var recs []record.Metadata
	for i := range entries {
		r := &entries[i]
		b := acl.FromRecord(&entries[i])
		rr := kmsg.NewCreateACLsResponseResult()
		rr.ErrorMessage = new(string) // Kafka sends "" on success
		if e := cmp.Or(checkACL(env.Image, r), c.checkGroupACL(env.Image, &b)); e != nil {
			rr.ErrorCode = e.code
			rr.ErrorMessage = text(e.text)
		} else if !have[b] {
			// The request may list the same ACL again.
			have[b] = true
			r.ID = model.RandomUUID(env.Rand.Uint64)
			recs = append(recs, r)
		}
		resp.Results = append(resp.Results, rr)
	}
	if len(recs) > MaxACLs {
		for i := range resp.Results {
			r := &resp.Results[i]
			r.ErrorCode = kerr.PolicyViolation.Code
			r.ErrorMessage = text("Unable to perform excessively large batch operation.")
		}
		return Result{Response: resp}
	}
	return Result{Records: append(recs, confirmed...), Response: resp}
}

// checkACL validates a new ACL. Like Kafka, it does not check that the operation applies to the
// resource type.
func checkACL(img *image.Image, r *record.AccessControlEntryRecord) *apiError {
	switch {
	case acl.Operations(acl.ResourceType(r.ResourceType)) == nil:
		return reject(kerr.InvalidRequest, "Invalid resourceType %d", r.ResourceType)
	case r.ResourceType == int8(acl.Cluster) && r.ResourceName != acl.ClusterName:
		return reject(kerr.InvalidRequest, "The only valid name for the CLUSTER resource is %s", acl.ClusterName)
	case r.ResourceName == "":
		return reject(kerr.InvalidRequest, "Invalid empty resource name")
	case r.PatternType != int8(acl.Literal) && r.PatternType != int8(acl.Prefixed):
		return reject(kerr.InvalidRequest, "Invalid patternType %d", r.PatternType)
	case r.Operation < int8(acl.All) || r.Operation > int8(acl.TwoPhaseCommit):
		return reject(kerr.InvalidRequest, "Invalid operation %d", r.Operation)
	case r.PermissionType != int8(acl.Deny) && r.PermissionType != int8(acl.Allow):
		return reject(kerr.InvalidRequest, "Invalid permissionType %d", r.PermissionType)
	case !strings.Contains(r.Principal, ":"): // as in Kafka, the type and the name may be empty
		return reject(kerr.InvalidRequest, "expected a string in format principalType:principalName but got %s",
			r.Principal)
	}
	return checkHost(img, r.Host)
}

// checkHost validates an ACL's host: "*", an address or, since 4.4, a CIDR range. As in Kafka, any
// other string is accepted and matches nothing.
func checkHost(img *image.Image, host string) *apiError {
	if host == "" {
		return reject(kerr.InvalidRequest, "Invalid empty host")
	}
	if !strings.Contains(host, "/") {
		return nil
	}
	if _, err := acl.ParseRange(host); err != nil {
		return reject(kerr.InvalidRequest, "Invalid host %s: %v", host, err)
	}
	if level := img.Feature(feature.MetadataVersion); level < cidrLevel {
		return reject(kerr.UnsupportedVersion, "Host ranges need metadata.version %d, the cluster is at %d",
			cidrLevel, level)
	}
	return nil
}

// tooManyACLs returns the response to a DeleteAcls request whose filters match more than MaxACLs.
func tooManyACLs(req *kmsg.DeleteACLsRequest) *kmsg.DeleteACLsResponse {
	resp := kmsg.NewPtrDeleteACLsResponse()
	for range req.Filters {
		rr := kmsg.NewDeleteACLsResponseResult()
		rr.ErrorCode = kerr.InvalidRequest.Code
		rr.ErrorMessage = text(fmt.Sprintf("Cannot remove more than %d acls in a single delete operation.", MaxACLs))
		resp.Results = append(resp.Results, rr)
	}
	return resp
}

// deleteACLs handles DeleteAcls v1-3. It deletes every ACL that matches a filter, and lists it in
// the result of each filter that matches.
func (c *Controller) deleteACLs(env Env, req *kmsg.DeleteACLsRequest) Result {
	resp := kmsg.NewPtrDeleteACLsResponse()
	gone := map[model.UUID]bool{}
	var recs []record.Metadata
	for i := range req.Filters {
		rf := &req.Filters[i]
		f := acl.Filter{
			Type:       acl.ResourceType(rf.ResourceType),
			Name:       rf.ResourceName,
			Pattern:    acl.Pattern(rf.ResourcePatternType),
			Principal:  rf.Principal,
			Host:       rf.Host,
			Operation:  acl.Operation(rf.Operation),
			Permission: acl.Permission(rf.PermissionType),
		}
		rr := kmsg.NewDeleteACLsResponseResult()
		if !f.Known() {
			rr.ErrorCode = kerr.InvalidRequest.Code
			rr.ErrorMessage = text("Filters must not contain UNKNOWN elements")
			resp.Results = append(resp.Results, rr)
			continue
		}
		for a := range env.Image.ACLs() {
			if b := acl.FromRecord(a); !f.Finds(&b) {
				continue
			}
			if len(gone) == MaxACLs {
				return Result{Response: tooManyACLs(req)}
			}
			m := kmsg.NewDeleteACLsResponseResultMatchingACL()
			m.ResourceType = kmsg.ACLResourceType(a.ResourceType)
			m.ResourceName = a.ResourceName
			m.ResourcePatternType = kmsg.ACLResourcePatternType(a.PatternType)
			m.Principal = a.Principal
			m.Host = a.Host
			m.Operation = kmsg.ACLOperation(a.Operation)
			m.PermissionType = kmsg.ACLPermissionType(a.PermissionType)
			rr.MatchingACLs = append(rr.MatchingACLs, m)
			// Several filters can match one ACL. A second removal record for it would fail to apply.
			if !gone[a.ID] {
				gone[a.ID] = true
				r := record.NewRemoveAccessControlEntryRecord()
				r.ID = a.ID
				recs = append(append(recs, r), deleteduser.Forget(env.Image, a)...)
			}
		}
		// The image yields ACLs in the order of their random IDs.
		slices.SortStableFunc(rr.MatchingACLs, func(a, b kmsg.DeleteACLsResponseResultMatchingACL) int {
			return cmp.Or(
				cmp.Compare(a.ResourceType, b.ResourceType),
				cmp.Compare(a.ResourceName, b.ResourceName),
				cmp.Compare(a.Principal, b.Principal),
			)
		})
		resp.Results = append(resp.Results, rr)
	}
	return Result{Records: recs, Response: resp}
}
