package manifest

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/security/acl"
)

// This file reads the resources of Strimzi's APIs v1beta2 and v1. It accepts the keys that only concern the operators,
// such as template and autoRestart, without reading their contents.

const (
	strimziGroup    = "kafka.strimzi.io"
	clusterLabel    = "strimzi.io/cluster"
	topicKind       = "KafkaTopic"
	userKind        = "KafkaUser"
	connectorKind   = "KafkaConnector"
	tlsUserPrefix   = "CN="
	generatedSecret = "password" // the key in the Secret that the User Operator creates for a user
)

// kubernetes reads a Kubernetes resource, or a list of them.
func (f *file) kubernetes(top object) {
	if !strings.HasSuffix(top.text("kind"), "List") {
		f.resource(top)
		return
	}
	list := f.object(top.node, "a list", "apiVersion", "kind", "metadata", "items")
	items := list.list("items")
	if len(items) == 0 && !list.broken {
		f.fail(top.node, "the list is empty; check the namespace and the selector of the command that wrote it")
	}
	for _, item := range items {
		f.resource(f.object(item, "a resource"))
	}
}

func (f *file) resource(top object) {
	kind := top.requiredText("kind")
	group, _, _ := strings.Cut(top.text("apiVersion"), "/")
	read := map[string]func(object){
		topicKind:     f.kafkaTopic,
		userKind:      f.kafkaUser,
		connectorKind: f.kafkaConnector,
	}[kind]
	otherKinds := []string{
		"Kafka", "KafkaNodePool", "KafkaConnect", "KafkaBridge", "KafkaRebalance", "KafkaMirrorMaker",
		"KafkaMirrorMaker2",
	}
	switch {
	case kind == "":
	case group == "":
		// A misspelled apiVersion is reported as an unknown key.
		f.object(top.node, "a resource", "apiVersion", "kind", "metadata", "spec", "status").require("apiVersion")
	case read != nil && group != strimziGroup:
		f.fail(top.values["apiVersion"], "a %s must have the apiVersion %s/v1 or %[2]s/v1beta2", kind, strimziGroup)
	case read != nil:
		read(f.object(top.node, "a "+kind, "apiVersion", "kind", "metadata", "spec", "status"))
	case group == strimziGroup && !slices.Contains(otherKinds, kind):
		f.fail(top.values["kind"], "unknown kind %q; %s", kind,
			suggest(kind, []string{topicKind, userKind, connectorKind}))
	default:
		f.sources.Warn(fmt.Sprintf("%s: a resource of kind %s is ignored", f.position(top.node), kind))
	}
}

// metadata returns the name of a resource, and the reason if the operator would leave it alone.
func metadata(resource object) (name, unmanaged string) {
	meta := resource.child(
		"metadata",
		"name", "namespace", "labels",
		"annotations", "generateName",
		"uid", "resourceVersion",
		"generation", "selfLink",
		"creationTimestamp", "deletionTimestamp", "deletionGracePeriodSeconds", "finalizers", "ownerReferences",
		"managedFields",
	)
	resource.checkOneCluster(resource.text("kind"), meta)
	annotations := meta.child("annotations")
	isPaused := strings.EqualFold(annotations.text("strimzi.io/pause-reconciliation"), "true")
	if isPaused || annotations.text("strimzi.io/managed") == "false" {
		unmanaged = "as its annotation requests"
	} else if !resource.has("spec") && resource.text("kind") != connectorKind { // for a connector, it is an error
		unmanaged = "because it has no spec"
	}
	return meta.requiredText("name"), unmanaged
}

// An origin is the cluster or the namespace of a resource.
type origin struct {
	name string
	at   Position
}

// checkOneCluster rejects a resource that another operator would manage than the earlier ones. The label of a connector
// names a Connect cluster, and the operator for each kind watches one namespace for a cluster.
func (f *file) checkOneCluster(kind string, meta object) {
	agree := func(among, property, name string) {
		switch first, seen := f.origins[among+property]; {
		case name == "":
		case !seen:
			f.origins[among+property] = origin{name: name, at: f.position(meta.node)}
		case name != first.name:
			f.fail(meta.node, "resources of two clusters: the %s is %q here, but %q at %s; "+
				"select one, as with kubectl get -n NAMESPACE -l %s=NAME",
				property, name, first.name, first.at, clusterLabel)
		}
	}
	cluster := "Kafka"
	if kind == connectorKind {
		cluster = "KafkaConnect"
	}
	agree(cluster, "label "+clusterLabel, meta.child("labels").text(clusterLabel))
	if namespace := meta.values["namespace"]; namespace != nil { // it may be empty
		agree(kind, "namespace", namespace.Value)
	}
}

// strimziConfig reads a config in which null unsets a property.
func strimziConfig(spec object, kind Kind) Config {
	n := spec.values["config"]
	entries := slices.DeleteFunc(spec.fields(n, "config"), func(entry field) bool {
		// To YAML, {retention.ms: 600,000} has a key 000 that is null. That remains an error.
		mayBeSplit := n.Style == yaml.FlowStyle && entry.value.Value == ""
		return resolve(entry.value) == nil && !mayBeSplit
	})
	return spec.configOf(entries, kind)
}

// partsOfUser returns what the User Operator reconciles for a KafkaUser: its SCRAM-SHA-512 credential, and the ACLs and
// quotas of both its plain and its TLS name, whichever it uses.
func partsOfUser(user string) []Key {
	keys := []Key{{Kind: Users, Name: user}}
	for _, name := range []string{user, tlsUserPrefix + user} {
		keys = append(keys, Key{Kind: ACLs, Name: "User:" + name}, Key{Kind: Quotas, Name: Entity{User: name}.String()})
	}
	return keys
}

func (f *file) leaveAlone(n *yaml.Node, reason string, keys ...Key) {
	for _, key := range keys {
		f.set.Unmanaged[key] = true
	}
	f.sources.Warn(fmt.Sprintf("%s: %s is left alone, %s", f.position(n), keys[0], reason))
}

func (f *file) kafkaTopic(resource object) {
	name, unmanaged := metadata(resource)
	spec := resource.child("spec", "topicName", "partitions", "replicas", "config")
	name = cmp.Or(spec.text("topicName"), name)
	f.set.Declared[Topics] = true
	if unmanaged != "" {
		f.leaveAlone(resource.node, unmanaged, Key{Kind: Topics, Name: name})
		return
	}
	if resource.child("metadata").has("deletionTimestamp") { // only the operator's finalizer still keeps it
		f.sources.Warn(fmt.Sprintf("%s: topic %s is ignored, because it is being deleted",
			f.position(resource.node), name))
		return
	}
	f.addTopic(resource.node, name, Topic{
		Partitions:        int32(spec.count("partitions", math.MaxInt32)),
		ReplicationFactor: int16(spec.count("replicas", math.MaxInt16)),
		Config:            strimziConfig(spec, Topics),
	})
}

func (f *file) kafkaUser(resource object) {
	name, unmanaged := metadata(resource)
	spec := resource.child("spec", "authentication", "authorization", "quotas", "template")
	authentication := spec.child("authentication", "type", "password", "validityDays", "renewalDays")
	method := ""
	if spec.has("authentication") && authentication.require("type") {
		method = authentication.choice("type", "scram-sha-512", "tls", "tls-external")
	}
	if unmanaged != "" {
		f.leaveAlone(resource.node, unmanaged, partsOfUser(name)...)
		return
	}
	for _, part := range partsOfUser(name) {
		f.set.Owned[part.Kind][part.Name] = true
	}
	if strings.HasPrefix(method, "tls") {
		name = tlsUserPrefix + name
	}
	user := Key{Kind: Users, Name: name}
	entity := Entity{User: name}
	principal := "User:" + name
	if name == "" || !f.claim(resource.node, Users, name) {
		return
	}
	// The resource describes all three, also by leaving one out.
	f.set.Declared[Users] = true
	f.set.Declared[ACLs] = true
	f.set.Declared[Quotas] = true

	switch method {
	case "scram-sha-512":
		f.set.Users[name] = User{
			Password:   f.strimziPassword(authentication, name),
			Mechanisms: map[string]int32{config.ScramSHA512: 0},
		}
	case "tls":
		f.sources.Warn(fmt.Sprintf("%s: no certificate is issued for %s", f.position(resource.node), user))
	}
	authorization := spec.child("authorization", "type", "acls")
	authorization.choice("type", "simple")
	for _, item := range authorization.list("acls") {
		f.strimziACL(item, principal)
	}
	if limits := strimziQuotas(spec); len(limits) > 0 && f.claim(resource.node, Quotas, entity.String()) {
		f.set.Quotas[entity.String()] = Quota{Entity: entity, Config: limits}
	}
}

// strimziPassword returns "" if the operator would generate the password, and its Secret is not available.
func (f *file) strimziPassword(authentication object, user string) string {
	dir := f.sources.SecretsDir
	if !authentication.has("password") {
		if dir == "" || !filepath.IsLocal(user) {
			return ""
		}
		text, err := f.readTextAt(filepath.Join(dir, user, generatedSecret))
		if errors.Is(err, fs.ErrNotExist) {
			return ""
		}
		return f.secretFile(authentication.node, "password", text, err)
	}
	ref := authentication.child("password", "valueFrom").
		child("valueFrom", "secretKeyRef").
		child("secretKeyRef", "name", "key", "optional")
	secret := ref.requiredText("name")
	key := ref.requiredText("key")
	path := filepath.Join(secret, key)
	switch {
	case secret == "" || key == "":
		return ""
	case !filepath.IsLocal(path):
		f.fail(ref.node, "invalid name or key of a Secret")
		return ""
	case dir == "":
		f.fail(ref.node, "the password is in a Secret: add --secrets-dir DIR, with the password in DIR/%s", path)
		return ""
	}
	text, err := f.readTextAt(filepath.Join(dir, path))
	return f.secretFile(ref.node, "password", text, err)
}

func (f *file) strimziACL(n *yaml.Node, principal string) {
	o := f.object(n, "an ACL", "type", "resource", "host", "operations", "operation")
	rule := acl.Binding{
		Principal:  principal,
		Pattern:    acl.Literal,
		Permission: acl.Allow,
		Host:       cmp.Or(o.text("host"), acl.Wildcard),
	}
	if o.choice("type", "allow", "deny") == "deny" {
		rule.Permission = acl.Deny
	}
	resource := o.child("resource", "type", "name", "patternType")
	if !o.require("resource") || !resource.require("type") {
		return
	}
	rule.Type, _ = acl.ParseResourceType(resource.choice("type", "topic", "group", "cluster", "transactionalId"))
	if rule.Type == acl.Cluster {
		rule.Name = acl.ClusterName
	} else {
		rule.Name = resource.requiredText("name")
		if resource.choice("patternType", "literal", "prefix") == "prefix" {
			rule.Pattern = acl.Prefixed
		}
	}
	switch {
	case o.has("operation") && o.has("operations"):
		f.fail(n, "an ACL cannot have both operation and operations")
	case o.has("operation"): // only in v1beta2
		f.addACLs(o, rule, "operation")
	default:
		f.addACLs(o, rule, "operations")
	}
}

func strimziQuotas(spec object) Config {
	names := []struct{ strimzi, kafka string }{
		{"producerByteRate", "producer_byte_rate"},
		{"consumerByteRate", "consumer_byte_rate"},
		{"requestPercentage", "request_percentage"},
		{"controllerMutationRate", "controller_mutation_rate"},
	}
	var keys []string
	for _, name := range names {
		keys = append(keys, name.strimzi)
	}
	quotas := spec.child("quotas", keys...)
	limits := Config{}
	for _, name := range names {
		if quotas.has(name.strimzi) {
			limits[name.kafka] = quotas.quotaValue(name.strimzi)
		}
	}
	return limits
}

func (f *file) kafkaConnector(resource object) {
	name, unmanaged := metadata(resource)
	spec := resource.child(
		"spec", "class", "tasksMax", "version", "config", "state", "pause", "autoRestart",
		"listOffsets", "alterOffsets",
	)
	f.set.Declared[Connectors] = true
	if unmanaged != "" {
		f.leaveAlone(resource.node, unmanaged, Key{Kind: Connectors, Name: name})
		return
	}
	connector := Connector{
		State:  spec.choice("state", Running, Paused, Stopped),
		Config: strimziConfig(spec, Connectors),
	}
	if spec.flag("pause") && !spec.has("state") { // only in v1beta2, where state takes precedence
		connector.State = Paused
	}
	connector.Config[ClassKey] = Value{Text: spec.requiredText("class")}
	if tasks := spec.count("tasksMax", math.MaxInt32); tasks > 0 {
		connector.Config["tasks.max"] = Value{Text: strconv.FormatInt(tasks, 10)}
	}
	if version := spec.text("version"); version != "" {
		connector.Config["connector.plugin.version"] = Value{Text: version}
	}
	f.addConnector(resource.node, name, connector)
}
