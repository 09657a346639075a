// Package acl authorizes requests. It implements the rules of Kafka's StandardAuthorizer (KIP-801)
// as a pure function over an immutable set of ACL bindings.
//
// A Binding allows or denies an operation for a principal, from a host, on the resources that match
// a pattern. The first of these rules that applies determines the result:
//
//	the principal is a super user                 allowed
//	a matching binding denies the operation       denied
//	a matching binding allows the operation       allowed
//	no binding's pattern matches the resource     allow.everyone.if.no.acl.found
//	otherwise                                     denied
//
// Beyond Kafka's rules, a binding can apply to the members of a group of users (groups.go), and an Allow on all topics
// does not reach a secret topic (secret.go).
//
// An Authorizer is an index in which a check takes a few map lookups, regardless of the number of
// bindings. It is copy-on-write: Update returns a new Authorizer and leaves the old one unchanged.
// The maps are sharded and unchanged shards are shared, so an update copies only the shards that it
// touches (index.go).
//
// Concurrency: an Authorizer is immutable and safe for concurrent use. Package internal/broker/api calls
// it for every request, and `ottla acl explain` uses it to show the reason for a result.
package acl

import (
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/kafka/record"
)

// ResourceType is the type of resource that an ACL applies to. The values are those of the Kafka
// protocol.
type ResourceType int8

// Resource types.
const (
	Topic ResourceType = iota + 2
	Group
	Cluster
	TransactionalID
	DelegationToken
	User

	types = iota + 2 // size of a table that is indexed by type
)

// ClusterName is the name of the one resource of type Cluster.
const ClusterName = "kafka-cluster"

// Operation is an operation that an ACL allows or denies. The values are those of the Kafka
// protocol.
type Operation int8

// Operations. All matches every operation.
const (
	All Operation = iota + 2
	Read
	Write
	Create
	Delete
	Alter
	Describe
	ClusterAction
	DescribeConfigs
	AlterConfigs
	IdempotentWrite
	CreateTokens
	DescribeTokens
	TwoPhaseCommit
)

// Pattern is a resource pattern type, which determines how a Binding's name matches resources. The
// values are those of the Kafka protocol.
type Pattern int8

// A literal pattern matches the resource with its name, or every resource if the name is Wildcard.
// A prefixed pattern matches every resource whose name starts with its name.
const (
	Literal Pattern = iota + 3
	Prefixed
)

// Wildcard matches all resources of a type when used as a literal pattern's name, and all hosts
// when used as a host.
const Wildcard = "*"

// Everyone is the wildcard principal, which matches all users.
const Everyone = "User:*"

// Permission specifies whether a Binding allows or denies. The values are those of the Kafka
// protocol.
type Permission int8

// Permissions.
const (
	Deny Permission = iota + 2
	Allow
)

// A Binding is an ACL: a resource pattern with an access control entry.
type Binding struct {
	Type       ResourceType
	Name       string
	Pattern    Pattern
	Principal  string // type:name, formatted as by model.Principal, or Everyone
	Host       string // an address formatted as by Host, a CIDR range (ParseRange) or Wildcard
	Operation  Operation
	Permission Permission
}

// FromRecord converts a metadata record to a Binding.
func FromRecord(r *record.AccessControlEntryRecord) Binding {
	return Binding{
		Type:       ResourceType(r.ResourceType),
		Name:       r.ResourceName,
		Pattern:    Pattern(r.PatternType),
		Principal:  r.Principal,
		Host:       r.Host,
		Operation:  Operation(r.Operation),
		Permission: Permission(r.PermissionType),
	}
}

// String formats the binding as a sentence.
func (b *Binding) String() string {
	verb := "may"
	if b.Permission == Deny {
		verb = "may not"
	}
	who := b.Principal
	if b.Host != Wildcard {
		who += " from " + b.Host
	}
	return fmt.Sprintf("%s %s %s %s %s %q", who, verb, b.Operation, b.Pattern, b.Type, b.Name)
}

// operations lists the operations that apply to each resource type, in protocol order.
var operations = [types][]Operation{
	Topic:           {Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs},
	Group:           {Read, Delete, Describe, DescribeConfigs, AlterConfigs},
	Cluster:         {Create, Alter, Describe, ClusterAction, DescribeConfigs, AlterConfigs, IdempotentWrite},
	TransactionalID: {Write, Describe, TwoPhaseCommit},
	DelegationToken: {Describe},
	User:            {CreateTokens, DescribeTokens},
}

// Operations returns the operations that apply to a resource type, or nil if the type is unknown.
// The slice is shared and must not be modified.
func Operations(t ResourceType) []Operation {
	if t < 0 || int(t) >= len(operations) {
		return nil
	}
	return operations[t]
}

// A set is a set of operations: bit n is operation n.
type set uint16

func (s set) has(op Operation) bool { return s>>op&1 != 0 }

// granted returns the operations that a binding applies to. Implied operations, such as Describe
// for Read, are included only for Allow.
func granted(op Operation, p Permission) set {
	switch {
	case op == All:
		return ^set(0)
	case p == Deny:
	case op == Read, op == Write, op == Delete, op == Alter:
		return 1<<op | 1<<Describe
	case op == AlterConfigs:
		return 1<<op | 1<<DescribeConfigs
	}
	return 1 << op
}

var (
	typeNames = []string{
		Topic:           "TOPIC",
		Group:           "GROUP",
		Cluster:         "CLUSTER",
		TransactionalID: "TRANSACTIONAL_ID",
		DelegationToken: "DELEGATION_TOKEN",
		User:            "USER",
	}
	operationNames = []string{
		All:             "ALL",
		Read:            "READ",
		Write:           "WRITE",
		Create:          "CREATE",
		Delete:          "DELETE",
		Alter:           "ALTER",
		Describe:        "DESCRIBE",
		ClusterAction:   "CLUSTER_ACTION",
		DescribeConfigs: "DESCRIBE_CONFIGS",
		AlterConfigs:    "ALTER_CONFIGS",
		IdempotentWrite: "IDEMPOTENT_WRITE",
		CreateTokens:    "CREATE_TOKENS",
		DescribeTokens:  "DESCRIBE_TOKENS",
		TwoPhaseCommit:  "TWO_PHASE_COMMIT",
	}
	patternNames    = []string{Literal: "LITERAL", Prefixed: "PREFIXED"}
	permissionNames = []string{Deny: "DENY", Allow: "ALLOW"}
)

func name[T ~int8](names []string, t T) string {
	if t >= 0 && int(t) < len(names) && names[t] != "" {
		return names[t]
	}
	return fmt.Sprintf("UNKNOWN(%d)", int8(t))
}

func parse[T ~int8](names []string, what, text string) (T, error) {
	i := slices.IndexFunc(names, func(n string) bool { return n != "" && plain(n) == plain(text) })
	if i < 0 {
		known := slices.DeleteFunc(slices.Clone(names), func(n string) bool { return n == "" })
		return 0, fmt.Errorf("unknown value %q for the %s; valid values: %s", text, what, strings.Join(known, ", "))
	}
	return T(i), nil
}

// plain normalizes a name for comparison by lowercasing it and removing '_' and '-'.
func plain(s string) string {
	return strings.NewReplacer("_", "", "-", "").Replace(strings.ToLower(s))
}

// String returns Kafka's upper-case name for the resource type.
func (t ResourceType) String() string { return name(typeNames, t) }

// String returns Kafka's upper-case name for the operation.
func (o Operation) String() string { return name(operationNames, o) }

// String returns Kafka's upper-case name for the pattern type.
func (p Pattern) String() string { return name(patternNames, p) }

// String returns Kafka's upper-case name for the permission.
func (p Permission) String() string { return name(permissionNames, p) }

// ParseResourceType parses the name of a resource type, ignoring case, '_' and '-'.
func ParseResourceType(s string) (ResourceType, error) {
	return parse[ResourceType](typeNames, "resource type", s)
}

// ParseOperation parses the name of an operation, like ParseResourceType.
func ParseOperation(s string) (Operation, error) {
	return parse[Operation](operationNames, "operation", s)
}

// ParsePattern parses the name of a pattern type, like ParseResourceType.
func ParsePattern(s string) (Pattern, error) {
	return parse[Pattern](patternNames, "pattern type", s)
}

// ParsePermission parses the name of a permission, like ParseResourceType.
func ParsePermission(s string) (Permission, error) {
	return parse[Permission](permissionNames, "permission", s)
}
