package api

import (
	"strings"
	"unicode"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/metadata/defaults"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/security/acl"
	"ottla.dev/ottla/internal/text/secret"
)

// Brokers read failed records and write their dead letters with their own rights. Kafka checks neither, so the
// administrator of any share group can copy the records of a topic that it may not read into a topic that it may not
// write. This file demands both rights of whoever sets that up.
//
// A group can subscribe to further topics later. So a client either needs Read on all topics, or limits the copies to
// the topics that it names in config.DeadLetterSourcesKey.

// A configChange has the values that a request sets for a resource. A key that it deletes has the value "".
type configChange map[string]string

func replacingChange(r *kmsg.AlterConfigsRequestResource) configChange {
	change := configChange{config.DeadLetterCopyKey: "", config.DeadLetterSourcesKey: ""}
	for _, e := range r.Configs {
		change.set(e.Name, e.Value)
	}
	return change
}

func incrementalChange(r *kmsg.IncrementalAlterConfigsRequestResource) configChange {
	change := configChange{}
	for _, e := range r.Configs {
		if e.Op == kmsg.IncrementalAlterConfigOpDelete || e.Op == kmsg.IncrementalAlterConfigOpSubtract {
			e.Value = nil // a subtraction can leave a list empty
		}
		change.set(e.Name, e.Value)
	}
	return change
}

func (c configChange) set(key string, value *string) {
	c[key] = ""
	if value != nil {
		c[key] = trimConfig(*value)
	}
}

// trimConfig removes the white space that is not part of a value, and must not make a check miss a topic's ACLs.
func trimConfig(value string) string {
	return strings.TrimFunc(value, func(r rune) bool { return r <= ' ' || unicode.IsSpace(r) })
}

// checkChange returns an error if a change would overwrite a secret with its placeholder, or sets up dead letters
// without the rights. Like the resource itself, the topics are authorized by the controller.
func (c call) checkChange(r configResource, change configChange) error {
	for key, value := range change {
		if err := secret.CheckUnmasked(key, value); err != nil {
			return reject(kerr.InvalidConfig, "%v", err)
		}
	}
	if !c.onController() || r.kind != kmsg.ConfigResourceTypeGroupConfig {
		return nil
	}
	if topic := change[config.DeadLetterTopicKey]; topic != "" && !c.may(acl.Write, acl.Topic, topic) {
		return reject(denied(acl.Topic), "%s requires the permission Write on the topic %.300s",
			config.DeadLetterTopicKey, topic)
	}
	stored := c.image().Config(image.ConfigResource{Type: image.GroupConfig, Name: r.name})
	sources, isCopied := copiedTopics(stored, change)
	if sources != stored[config.DeadLetterSourcesKey] && sources != "" && !defaults.Adopted(c.image()) {
		return reject(kerr.InvalidConfig, "%s cannot be set while a node runs Apache Kafka or Ottla 1.1, "+
			"which would copy the records of all topics", config.DeadLetterSourcesKey)
	}
	if !isCopied {
		return nil
	}
	return c.authorizeCopies(sources)
}

// copiedTopics returns the list of topics whose records a change may make the brokers copy, which is empty for all
// topics. isCopied is false if the change cannot cause any copy.
//
// Another request can change the stored configs before this one is applied. So a change that turns copies on does not
// rely on a stored list, and one that changes the list does not rely on copies being off.
func copiedTopics(stored map[string]string, change configChange) (sources string, isCopied bool) {
	isTrue := func(value string) bool { return strings.EqualFold(trimConfig(value), "true") }
	copies, setsCopies := change[config.DeadLetterCopyKey]
	sources, setsSources := change[config.DeadLetterSourcesKey]
	switch {
	case setsCopies:
		return sources, isTrue(copies) || sources != ""
	case setsSources:
		return sources, true
	}
	redirects := change[config.DeadLetterTopicKey] != ""
	return stored[config.DeadLetterSourcesKey], redirects && isTrue(stored[config.DeadLetterCopyKey])
}

func (c call) authorizeCopies(sources string) error {
	isLimited := false
	for topic := range strings.SplitSeq(sources, ",") {
		if topic = trimConfig(topic); topic == "" {
			continue
		}
		isLimited = true
		if !c.may(acl.Read, acl.Topic, topic) {
			return reject(denied(acl.Topic), "copies in dead letters require the permission Read on the topic %.300s",
				topic)
		}
	}
	if !isLimited && !c.mayReadAllTopics() {
		return reject(denied(acl.Topic), "copies in dead letters require the permission Read on all topics, unless "+
			"the same request names the group's topics in %s", config.DeadLetterSourcesKey)
	}
	return nil
}

func (c call) mayReadAllTopics() bool {
	for t := range c.image().Topics() {
		if !c.mayQuiet(acl.Read, acl.Topic, t.Name) {
			return false
		}
	}
	return c.mayQuiet(acl.Read, acl.Topic, "*") // for the topics that do not exist yet
}
