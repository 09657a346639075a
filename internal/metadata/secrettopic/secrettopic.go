// Package secrettopic reads the marks of secret topics, and defines the requests that list and set them. It is pure.
//
// A service marks a topic in which it stores passwords. An ACL for all topics then does not allow that topic (package
// acl), and the patterns of mirrors and sinks do not select it. The mark is an ordinary topic config, so it stays with
// the topic in a backup, a standby and an undelete, and changing it takes AlterConfigs on the secret topic.
package secrettopic

import (
	"maps"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/metadata/defaults"
	"ottla.dev/ottla/internal/metadata/image"
)

// Key is the topic config that is true for a secret topic.
const Key = "ottla.secret"

const (
	// ListOperation responds with the Marks of the topics that the caller may describe, or of all topics if the caller
	// may list the ACLs.
	ListOperation = "secret.list"
	// MarkOperation takes a Request from a client with Read and Write on the topic. The response is true if the topic
	// has a value for Key afterwards, and false while the cluster has not adopted the defaults. A service cannot use
	// AlterConfigs instead, because it does not need that right, and might lock itself out.
	MarkOperation = "secret.mark"
)

// A Request marks a topic, unless somebody has set its Key.
type Request struct {
	Topic string `json:"topic"`
	// InUse means that other workers and standbys may rely on an ACL for all topics, and must keep their access.
	InUse bool `json:"in_use"`
}

// A Change is a Request with its sender, who keeps the access to the topic.
type Change struct {
	Request
	Principal string   `json:"principal"`
	Groups    []string `json:"groups,omitempty"` // of the sender's OAuth token
}

// Marks has the topics whose Key is set.
type Marks struct {
	Stated map[string]bool `json:"stated"`
	// Enforced means that the brokers' authorizers obey the marks, which they start to do together.
	Enforced bool `json:"enforced"`
}

// Of returns the marks of a cluster. It takes time in proportion to all config resources.
func Of(img *image.Image) Marks {
	marks := Marks{Stated: map[string]bool{}, Enforced: defaults.Adopted(img)}
	for res, configs := range img.Configs() {
		if value, isSet := configs[Key]; isSet && res.Type == image.TopicConfig {
			marks.Stated[res.Name] = strings.EqualFold(strings.TrimSpace(value), "true")
		}
	}
	return marks
}

// Same reports whether two images of one log have the same marks, without reading the configs that they share.
func Same(img, earlier *image.Image) bool {
	return defaults.Adopted(img) == defaults.Adopted(earlier) && !img.TouchesConfigKey(earlier, Key)
}

// Protected returns the value of acl.Config.SecretTopics, sorted.
func (m Marks) Protected() []string {
	isOpen := func(topic string) bool { return !m.Enforced || !m.Stated[topic] }
	return slices.DeleteFunc(slices.Sorted(maps.Keys(m.Stated)), isOpen)
}

// Skipped returns the topics that a connector must not select with its patterns, which are regular expressions: the
// marked ones, and those of unmarked that are not stated to be open. A topic is not skipped if its name is one of the
// patterns, or an alternative in one.
func (m Marks) Skipped(patterns []string, unmarked ...string) []string {
	named := map[string]bool{}
	isOperator := func(r rune) bool { return strings.ContainsRune("|()^$", r) }
	for _, pattern := range patterns {
		for word := range strings.FieldsFuncSeq(pattern, isOperator) {
			named[strings.ReplaceAll(strings.TrimSpace(word), `\`, "")] = true
		}
	}
	all := slices.AppendSeq(slices.Clone(unmarked), maps.Keys(m.Stated))
	slices.Sort(all)
	return slices.DeleteFunc(slices.Compact(all), func(topic string) bool {
		isSecret, isStated := m.Stated[topic]
		return isStated && !isSecret || named[topic]
	})
}

// IsNamedAsConfigs reports whether the names of a cluster's topics show that one of them is the config topic of
// Connect workers. That is for workers that have not marked it, such as Java's: connect-configs, my_connect_configs
// and mm2-configs.a.internal each have topics for offsets and statuses beside them.
func IsNamedAsConfigs(topic string, exists func(topic string) bool) bool {
	at := strings.LastIndex(topic, "config")
	if at < 0 {
		return false
	}
	rest := strings.TrimPrefix(topic[at+len("config"):], "s")
	hasSibling := func(words ...string) bool {
		return slices.ContainsFunc(words, func(word string) bool { return exists(topic[:at] + word + rest) })
	}
	return topic == "connect-configs" || hasSibling("offsets", "offset") && hasSibling("status", "statuses")
}
