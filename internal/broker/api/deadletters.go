package api

import (
	"slices"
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
// write. This file demands both rights of the client that gives a group its own dead-letter topic. The default topic
// needs no check, because it is authorized as its source.
//
// A group can subscribe to further topics later. So a client either needs Read on all topics, or limits the copies to
// the topics that it names in config.DeadLetterSourcesKey, or turns them off.

// deadLetterKeys returns the group configs that together decide which records are copied to which topic.
func deadLetterKeys() []string {
	return []string{config.DeadLetterTopicKey, config.DeadLetterCopyKey, config.DeadLetterSourcesKey}
}

// A configChange has the values that a request sets for a resource. A key that it deletes has the value "".
type configChange map[string]string

func replacingChange(r *kmsg.AlterConfigsRequestResource) configChange {
	change := configChange{}
	for _, key := range deadLetterKeys() {
		change[key] = ""
	}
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

// checkIncrementalChange is checkChange for a request that may leave some of the deadLetterKeys as they are. Another
// request can change those before this one is applied, and the two together could copy what neither may. So it adds
// their present values to r, which then stores exactly the combination that was authorized.
func (c call) checkIncrementalChange(r *kmsg.IncrementalAlterConfigsRequestResource) error {
	resource := configResource{r.ResourceType, r.ResourceName}
	requested := incrementalChange(r)
	isRequested := func(key string) bool {
		_, has := requested[key]
		return has
	}
	isAuthorizedHere := c.onController() && r.ResourceType == kmsg.ConfigResourceTypeGroupConfig
	if !isAuthorizedHere || !slices.ContainsFunc(deadLetterKeys(), isRequested) {
		return c.checkChange(resource, requested)
	}
	stored := c.image().Config(image.ConfigResource{Type: image.GroupConfig, Name: r.ResourceName})
	r.Configs = slices.Clip(r.Configs)
	for _, key := range slices.DeleteFunc(deadLetterKeys(), isRequested) {
		kept := kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: key, Op: kmsg.IncrementalAlterConfigOpDelete}
		if value, isSet := stored[key]; isSet {
			kept.Op = kmsg.IncrementalAlterConfigOpSet
			kept.Value = &value
		}
		r.Configs = append(r.Configs, kept)
	}
	return c.checkChange(resource, incrementalChange(r))
}

// checkChange returns an error if a change would overwrite a secret with its placeholder, or sets up dead letters
// without the rights. The change has all deadLetterKeys or none. Like the resource itself, the topics are authorized by
// the controller.
func (c call) checkChange(r configResource, change configChange) error {
	for key, value := range change {
		if err := secret.CheckUnmasked(key, value); err != nil {
			return reject(kerr.InvalidConfig, "%v", err)
		}
	}
	if !c.onController() || r.kind != kmsg.ConfigResourceTypeGroupConfig {
		return nil
	}
	stored := c.image().Config(image.ConfigResource{Type: image.GroupConfig, Name: r.name})
	sources := change[config.DeadLetterSourcesKey]
	if sources != trimConfig(stored[config.DeadLetterSourcesKey]) && sources != "" && !defaults.Adopted(c.image()) {
		return reject(kerr.InvalidConfig, "%s cannot be set while a node runs Apache Kafka, "+
			"which would copy the records of all topics", config.DeadLetterSourcesKey)
	}
	topic := change[config.DeadLetterTopicKey]
	switch {
	case topic == "":
		return nil
	case !c.may(acl.Write, acl.Topic, topic):
		return reject(denied(acl.Topic), "%s requires the permission Write on the topic %.300s",
			config.DeadLetterTopicKey, topic)
	case strings.EqualFold(change[config.DeadLetterCopyKey], "false"):
		return nil
	}
	return c.authorizeCopies(sources)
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
			"%s names the group's topics, or %s is false", config.DeadLetterSourcesKey, config.DeadLetterCopyKey)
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
