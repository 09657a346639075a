package kafkatool

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/client/aclcheck"
	"ottla.dev/ottla/internal/security/acl"
)

func (r resource) binding(e entry) acl.Binding {
	return acl.Binding{
		Type: acl.ResourceType(r.kind), Name: r.name, Pattern: acl.Pattern(r.pattern),
		Principal: e.principal, Host: e.host,
		Operation: acl.Operation(e.operation), Permission: acl.Permission(e.permission),
	}
}

func (c *call) warnOfAdditions(ctx context.Context, resources []resource) {
	var change aclcheck.Change
	for _, r := range resources {
		for _, e := range r.entries {
			change.Added = append(change.Added, r.binding(e))
		}
	}
	c.warnOfFindings(aclcheck.Find(ctx, c.admin, change))
}

// warnOfRemovals reports the filters that have matched nothing, on which Kafka's script is silent, and the access that
// remains.
func (c *call) warnOfRemovals(req *kmsg.DeleteACLsRequest, resp *kmsg.DeleteACLsResponse, before aclcheck.State) {
	var change aclcheck.Change
	for i, result := range resp.Results[:min(len(resp.Results), len(req.Filters))] {
		for _, m := range result.MatchingACLs {
			if m.ErrorCode == 0 {
				r := resource{kind: m.ResourceType, name: m.ResourceName, pattern: m.ResourcePatternType}
				e := entry{m.Principal, m.Host, m.Operation, m.PermissionType}
				change.Removed = append(change.Removed, r.binding(e))
			}
		}
		// The response to a repeated request lacks the ACLs that the first request has removed.
		if result.ErrorCode == 0 && len(result.MatchingACLs) == 0 && !c.target.Repeats.Lost(kmsg.DeleteACLs) {
			fmt.Fprintf(c.Err, "WARN ACL not found, so it was not removed: %s; --list shows the existing ACLs\n",
				output.Escape(describeFilter(req.Filters[i])))
		}
	}
	c.warnOfFindings(aclcheck.Check(change, before))
}

func describeFilter(f kmsg.DeleteACLsRequestFilter) string {
	text := fmt.Sprintf("%s %s %q", f.ResourcePatternType, f.ResourceType, *f.ResourceName)
	if f.Principal == nil {
		return "any ACL on " + text
	}
	return fmt.Sprintf("%s %s for %s from host %s on %s", f.PermissionType, f.Operation, *f.Principal, *f.Host, text)
}
