// Package manifest defines the resources that `ottla apply` manages, and reads and writes them as YAML. A Loader
// reads Ottla's own format and Strimzi's KafkaTopic, KafkaUser and KafkaConnector; Write writes the own format.
//
// A scalar is read as the text in the file, not by YAML's typing rules, so that a topic can be named 010 or no. Every
// error has a file and a line, and none contains a secret.
//
// The package does no I/O of its own: a Loader reads files and the environment through its Sources.
//
// To run the main tests of this package:
//
//	go test ./internal/client/apply/manifest ./internal/client/apply/plan ./internal/cli/services
package manifest

import (
	"fmt"
	"strings"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/security/acl"
)

// A Kind is a kind of resource. Its value is the key of its list in a file.
type Kind string

// The kinds of resources.
const (
	Topics     Kind = "topics"
	Brokers    Kind = "brokers"
	Groups     Kind = "groups"
	Users      Kind = "users"
	ACLs       Kind = "acls"
	Quotas     Kind = "quotas"
	Schemas    Kind = "schemas"
	Connectors Kind = "connectors"
	Views      Kind = "views"
)

// Kinds returns all kinds, in the order in which they are written.
func Kinds() []Kind {
	return []Kind{Topics, Brokers, Groups, Users, ACLs, Quotas, Schemas, Connectors, Views}
}

// Singular returns the word for one resource of the kind.
func (k Kind) Singular() string { return strings.TrimSuffix(string(k), "s") }

const (
	// DefaultBroker is the name of the configs that all brokers share.
	DefaultBroker = "default"
	// Registry is the name of the Subject that stands for the schema registry as a whole.
	Registry = ""
)

// A Key identifies a resource.
type Key struct {
	Kind Kind
	Name string
}

func (k Key) String() string {
	if k == (Key{Schemas, Registry}) {
		return "schema registry"
	}
	return k.Kind.Singular() + " " + k.Name
}

// A Position is a line of a file.
type Position struct {
	File string
	Line int
}

func (p Position) String() string { return fmt.Sprintf("%s:%d", p.File, p.Line) }

// A Set holds resources by name: those of files, or those of a cluster.
type Set struct {
	Topics     map[string]Topic
	Brokers    map[string]Config
	Groups     map[string]Config
	Users      map[string]User
	ACLs       map[string]acl.Binding // by Binding.String
	Quotas     map[string]Quota       // by Entity.String
	Subjects   map[string]Subject
	Connectors map[string]Connector
	Views      map[string]View

	// Positions has the place of each resource that is from a file.
	Positions map[Key]Position
	// Declared has the kinds that the files have a list or a resource of. An empty list counts.
	Declared map[Kind]bool
	// Unmanaged has the resources that must be neither changed nor deleted. The name of an ACL is its principal.
	Unmanaged map[Key]bool
	// Owned has the resources that a KafkaUser describes, also by leaving them out, so they are deleted unless they are
	// wanted. The name of an ACL is its principal, and of a user only the SCRAM-SHA-512 credential is owned.
	Owned map[Kind]map[string]bool
	// Empty has, for a kind, the place of an empty list or of a file with only comments, as a failed template leaves.
	Empty map[Kind]Position
}

// NewSet returns an empty Set.
func NewSet() *Set {
	return &Set{
		Topics:     map[string]Topic{},
		Brokers:    map[string]Config{},
		Groups:     map[string]Config{},
		Users:      map[string]User{},
		ACLs:       map[string]acl.Binding{},
		Quotas:     map[string]Quota{},
		Subjects:   map[string]Subject{},
		Connectors: map[string]Connector{},
		Views:      map[string]View{},
		Positions:  map[Key]Position{},
		Declared:   map[Kind]bool{},
		Unmanaged:  map[Key]bool{},
		Owned:      map[Kind]map[string]bool{Users: {}, ACLs: {}, Quotas: {}},
		Empty:      map[Kind]Position{},
	}
}

// A Value is a config value or a password.
type Value struct {
	Text string
	// Secret means that Text must never be printed or written.
	Secret bool
	// Hidden means that the cluster has a value but does not reveal it. It implies Secret.
	Hidden bool
	// Type is the type that the cluster reports, or 0.
	Type config.Type
	// Line is the line of its key in a file, or 0.
	Line int
}

// Config holds the overrides of a resource.
type Config map[string]Value

// A Topic is a topic. In a file, 0 partitions or replicas mean the default for a new topic, and any for an existing one.
type Topic struct {
	Partitions        int32
	ReplicationFactor int16
	Config            Config
}

// A User is a user with SCRAM credentials.
type User struct {
	// Password is empty if it is not known.
	Password string
	// Mechanisms maps each mechanism to its iterations. In a file, 0 means any.
	Mechanisms map[string]int32
}

// DefaultEntity is the name in an Entity that stands for all without a quota of their own.
const DefaultEntity = "<default>"

// An Entity is what a quota applies to: a user, a client ID, both, or an IP address.
type Entity struct{ User, Client, IP string }

func (e Entity) String() string {
	var parts []string
	if e.User != "" {
		parts = append(parts, "user="+e.User)
	}
	if e.Client != "" {
		parts = append(parts, "client="+e.Client)
	}
	if e.IP != "" {
		parts = append(parts, "ip="+e.IP)
	}
	return strings.Join(parts, ",")
}

// A Quota holds the limits of an entity. Their texts are those of QuotaValue.
type Quota struct {
	Entity Entity
	Config Config
}

// A Subject is a subject of a schema registry.
type Subject struct {
	// Compatibility is the subject's own level. In a file, "" leaves it as it is.
	Compatibility string
	// Versions has the oldest first.
	Versions []Schema
}

// A Schema is a version of a subject.
type Schema struct {
	Type       string
	Text       string
	References []Reference
	Metadata   string // JSON, or ""
	RuleSet    string // JSON, or ""
	// Unchecked exempts the version from the subject's compatibility level.
	Unchecked bool
	// Number is the version in a registry. It is 0 in a file.
	Number int
	// Line is its line in a file, or 0.
	Line int
}

// A Reference names a schema that another one imports. Without Version and Entry, it means the subject's last entry
// in the files or, if they do not have the subject, its latest version.
type Reference struct {
	Name    string
	Subject string
	// Version is a version number in the registry.
	Version int
	// Entry counts the subject's versions in the files from 1. Unlike Version, it is the same for every registry.
	Entry int
}

// The states of a connector.
const (
	Running = "running"
	Paused  = "paused"
	Stopped = "stopped"
)

// A Connector is a connector of Connect. Its config does not have the name.
type Connector struct {
	State  string
	Config Config
}

// A View is a materialized view or a declared table.
type View struct {
	Name  string
	Table bool
	Plain bool // a view that is not materialized
	SQL   string
	// Canonical is equal for statements that differ only in layout.
	Canonical string
	// AsWritten is Canonical of the statement that created an existing view. SQL may have a further option, for a
	// setting that the view took from elsewhere.
	AsWritten string
	// Reads has the names of the topics, tables and views that it reads.
	Reads []string
	// Dropping means that a DROP of it has started and not finished.
	Dropping bool
}

// IsMaterialized reports whether the view has a query that runs, and a topic of its own.
func (v View) IsMaterialized() bool { return !v.Table && !v.Plain }
