package kafkatool

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/aclcheck"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/security/acl"
)

const aclOptions = connection + `add remove list topic= group= cluster transactional-id= delegation-token= user-principal= resource-pattern-type=
	allow-principal= deny-principal= allow-host= deny-host= operation= producer consumer idempotent principal= force`

// resource is a resource pattern, and the entries to add to it or remove from it.
type resource struct {
	kind    kmsg.ACLResourceType
	name    string
	pattern kmsg.ACLResourcePatternType
	entries []entry
}

func (r resource) String() string {
	return fmt.Sprintf("ResourcePattern(resourceType=%s, name=%s, patternType=%s)", r.kind, r.name, r.pattern)
}

type entry struct {
	principal, host string
	operation       kmsg.ACLOperation
	permission      kmsg.ACLPermissionType
}

func (r resource) lines() string {
	var text strings.Builder
	for _, e := range r.entries {
		fmt.Fprintf(&text, "\t(principal=%s, host=%s, operation=%s, permissionType=%s)\n",
			e.principal, e.host, e.operation, e.permission)
	}
	return text.String()
}

func (c *call) acls(ctx context.Context) error {
	action, err := c.oneOf("add", "remove", "list")
	if err != nil {
		return err
	}
	resources, err := c.resources()
	switch {
	case err != nil:
		return err
	case action != "list" && len(resources) == 0:
		return errors.New("you must provide at least one resource: --topic, --cluster, --group, --transactional-id, " +
			"--delegation-token or --user-principal")
	case c.has("idempotent") && !c.has("producer"):
		return errors.New("--idempotent requires --producer")
	case c.has("principal") && action != "list":
		return errors.New("--principal requires --list; use --allow-principal or --deny-principal")
	case c.has("producer") && !c.has("topic"), c.has("consumer") && (!c.has("topic") || !c.has("group")):
		return errors.New("--producer requires --topic, and --consumer requires --topic and --group")
	case (c.has("producer") || c.has("consumer")) &&
		(c.has("operation") || c.has("deny-principal") || c.has("deny-host")):
		return errors.New("--producer and --consumer cannot be used with --operation, --deny-principal or --deny-host")
	case (action == "add" || c.has("operation") || c.has("producer") || c.has("consumer") || c.has("allow-host") ||
		c.has("deny-host")) &&
		!c.has("allow-principal") && !c.has("deny-principal"):
		return errors.New("you must specify --allow-principal or --deny-principal")
	}
	if err := c.connect(ctx, 0); err != nil {
		return err
	}
	switch action {
	case "add":
		c.warnOfAdditions(ctx, resources)
		if err := c.addACLs(ctx, resources); err != nil {
			return err
		}
		c.warnIfRolesOff(ctx)
		return nil
	case "remove":
		return c.removeACLs(ctx, resources)
	}
	return c.listACLs(ctx, resources)
}

// warnIfRolesOff warns if the options give a right or a member to a role that the cluster may ignore.
func (c *call) warnIfRolesOff(ctx context.Context) {
	isRole := func(principal string) bool {
		_, ok := acl.GroupName(strings.TrimSpace(principal))
		return ok
	}
	if !slices.ContainsFunc(slices.Concat(c.all("allow-principal"), c.all("user-principal")), isRole) {
		return
	}
	if warning := c.admin.RoleSwitch(ctx).Warning(); warning != "" {
		fmt.Fprintln(c.Err, "WARNING: "+warning)
	}
}

// resources returns the resource patterns of the options, with their entries.
func (c *call) resources() (resources []resource, err error) {
	pattern, err := kmsg.ParseACLResourcePatternType(cmp.Or(c.get("resource-pattern-type"), "literal"))
	if err != nil {
		return nil, fmt.Errorf("invalid --resource-pattern-type %q: expected literal, prefixed, match or any",
			c.get("resource-pattern-type"))
	}
	for _, kind := range []struct {
		option string
		kind   kmsg.ACLResourceType
	}{
		{"topic", kmsg.ACLResourceTypeTopic},
		{"group", kmsg.ACLResourceTypeGroup},
		{"transactional-id", kmsg.ACLResourceTypeTransactionalId},
		{"delegation-token", kmsg.ACLResourceTypeDelegationToken},
		{"user-principal", kmsg.ACLResourceTypeUser},
	} {
		for _, name := range c.all(kind.option) {
			resources = append(resources, resource{kind: kind.kind, name: strings.TrimSpace(name), pattern: pattern})
		}
	}
	if c.has("cluster") || c.has("idempotent") {
		resources = append(resources, resource{
			kind:    kmsg.ACLResourceTypeCluster,
			name:    "kafka-cluster",
			pattern: kmsg.ACLResourcePatternTypeLiteral,
		})
	}
	for i := range resources {
		if resources[i].entries, err = c.entries(resources[i].kind); err != nil {
			return nil, err
		}
	}
	if c.has("producer") || c.has("consumer") { // a role grants nothing on some kinds of resource
		resources = slices.DeleteFunc(resources, func(r resource) bool { return len(r.entries) == 0 })
	}
	return resources, nil
}

// operations returns the names of the operations that the options select on a kind of resource.
func (c *call) operations(kind kmsg.ACLResourceType) (names []string) {
	if !c.has("producer") && !c.has("consumer") {
		if names = c.all("operation"); len(names) == 0 {
			return []string{"all"}
		}
		return names
	}
	grant := func(role string, on kmsg.ACLResourceType, operations ...string) {
		if c.has(role) && kind == on {
			names = append(names, operations...)
		}
	}
	grant("producer", kmsg.ACLResourceTypeTopic, "write", "describe", "create")
	grant("producer", kmsg.ACLResourceTypeTransactionalId, "write", "describe")
	grant("idempotent", kmsg.ACLResourceTypeCluster, "idempotentwrite")
	grant("consumer", kmsg.ACLResourceTypeTopic, "describe", "read")
	grant("consumer", kmsg.ACLResourceTypeGroup, "read")
	return names
}

func (c *call) entries(kind kmsg.ACLResourceType) (entries []entry, err error) {
	for _, permission := range []kmsg.ACLPermissionType{kmsg.ACLPermissionTypeAllow, kmsg.ACLPermissionTypeDeny} {
		prefix := strings.ToLower(permission.String())
		hosts := c.all(prefix + "-host")
		if len(hosts) == 0 {
			hosts = []string{"*"}
		}
		for _, principal := range c.all(prefix + "-principal") {
			if _, err := model.ParsePrincipal(strings.TrimSpace(principal)); err != nil {
				return nil, err
			}
			for _, name := range c.operations(kind) {
				operation, err := kmsg.ParseACLOperation(name)
				if err != nil || operation == kmsg.ACLOperationAny {
					return nil, fmt.Errorf("invalid --operation %q", name)
				}
				for _, host := range hosts {
					e := (entry{strings.TrimSpace(principal), strings.TrimSpace(host), operation, permission})
					if !slices.Contains(entries, e) {
						entries = append(entries, e)
					}
				}
			}
		}
	}
	return entries, nil
}

func (c *call) addACLs(ctx context.Context, resources []resource) error {
	req := kmsg.NewPtrCreateACLsRequest()
	for _, r := range resources {
		c.printf("Adding ACLs for resource `%s`: \n %s", r, r.lines())
		for _, e := range r.entries {
			req.Creations = append(req.Creations, kmsg.CreateACLsRequestCreation{
				ResourceType: r.kind, ResourceName: r.name, ResourcePatternType: r.pattern,
				Principal: e.principal, Host: e.host, Operation: e.operation, PermissionType: e.permission,
			})
		}
	}
	resp, err := req.RequestWith(ctx, c.client)
	if err != nil {
		return err
	}
	for _, r := range resp.Results {
		err = cmp.Or(err, admin.ResponseError(r.ErrorCode, r.ErrorMessage))
	}
	return err
}

func (c *call) removeACLs(ctx context.Context, resources []resource) error {
	req := kmsg.NewPtrDeleteACLsRequest()
	answers := bufio.NewScanner(c.In)
	for _, r := range resources {
		if !c.has("force") {
			c.printf("Are you sure you want to remove ACLs: \n %s from resource filter `%s`? (y/n)",
				cmp.Or(r.lines(), "\t(all)\n"), r)
			if !answers.Scan() {
				return errors.New("no confirmation on standard input, so nothing was removed; add --force")
			} else if !strings.EqualFold(strings.TrimSpace(answers.Text()), "y") {
				continue
			}
		}
		all := kmsg.DeleteACLsRequestFilter{
			ResourceType:        r.kind,
			ResourceName:        &r.name,
			ResourcePatternType: r.pattern,
			Operation:           kmsg.ACLOperationAny,
			PermissionType:      kmsg.ACLPermissionTypeAny,
		}
		if len(r.entries) == 0 {
			req.Filters = append(req.Filters, all)
		}
		for _, e := range r.entries {
			f := all
			f.Principal = &e.principal
			f.Host = &e.host
			f.Operation = e.operation
			f.PermissionType = e.permission
			req.Filters = append(req.Filters, f)
		}
	}
	before := aclcheck.Read(ctx, c.admin, aclcheck.Change{})
	resp, err := req.RequestWith(ctx, c.client)
	if err != nil {
		return err
	}
	c.warnOfRemovals(req, resp, before)
	for _, r := range resp.Results {
		err = cmp.Or(err, admin.ResponseError(r.ErrorCode, r.ErrorMessage))
	}
	return err
}

func (c *call) listACLs(ctx context.Context, filters []resource) error {
	if len(filters) == 0 {
		filters = []resource{{kind: kmsg.ACLResourceTypeAny, pattern: kmsg.ACLResourcePatternTypeAny}}
	}
	principals := c.all("principal")
	if len(principals) == 0 {
		principals = []string{""}
	}
	for _, principal := range principals {
		req := &kmsg.DescribeACLsRequest{Operation: kmsg.ACLOperationAny, PermissionType: kmsg.ACLPermissionTypeAny}
		if principal != "" {
			req.Principal = &principal
			c.printf("ACLs for principal `%s`", principal)
		}
		for _, f := range filters {
			req.ResourceType = f.kind
			req.ResourcePatternType = f.pattern
			if f.kind != kmsg.ACLResourceTypeAny {
				req.ResourceName = &f.name
			}
			resp, err := req.RequestWith(ctx, c.client)
			if err == nil {
				err = admin.ResponseError(resp.ErrorCode, resp.ErrorMessage)
			}
			if err != nil {
				return err
			}
			for _, found := range resp.Resources {
				r := resource{kind: found.ResourceType, name: found.ResourceName, pattern: found.ResourcePatternType}
				for _, a := range found.ACLs {
					r.entries = append(r.entries, entry{a.Principal, a.Host, a.Operation, a.PermissionType})
				}
				c.printf("Current ACLs for resource `%s`:\n%s", r, r.lines())
			}
		}
	}
	return nil
}
