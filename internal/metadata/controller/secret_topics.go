package controller

import (
	"encoding/json"
	"maps"
	"slices"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/ottlatag"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/defaults"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/secrettopic"
	"ottla.dev/ottla/internal/security/acl"
)

// This file marks the secret topics of services. The mark ends the effect of the ACLs for all topics, on which a worker
// or a standby may rely. So the same batch of records gives these principals the rights that they have had as literal
// ACLs. The controller does not know what a principal runs, and judges by its rights.

// markSecret handles ottlatag.MarkSecret. The broker has checked the sender's rights.
func (c *Controller) markSecret(env Env, value []byte) Result {
	var change secrettopic.Change
	err := json.Unmarshal(value, &change)
	_, exists := env.Image.Topic(change.Topic)
	if err != nil || !exists || !defaults.Adopted(env.Image) {
		return Result{Response: taggedResponse(ottlatag.MarkSecret, false)}
	}
	result := Result{Response: taggedResponse(ottlatag.MarkSecret, true)}
	if _, isStated := secrettopic.Of(env.Image).Stated[change.Topic]; isStated {
		return result
	}
	k := c.newAccessKeeper(env, change.Topic)
	if change.InUse {
		k.keepServices()
	}
	k.keep(change.Principal, acl.NewTokenGroups(change.Groups...), func(acl.Subject) bool { return true })
	result.Records = append(k.recs, secretRecord(change.Topic))
	return result
}

// keepSecretTopicAccess is the keeper that marks the config topics of Connect, also those of stopped and of Java's
// workers. A worker whose topic has an unusual name marks it after the adoption.
func keepSecretTopicAccess(c *Controller, env Env) (recs []record.Metadata) {
	stated := secrettopic.Of(env.Image).Stated
	exists := func(name string) bool {
		_, found := env.Image.Topic(name)
		return found
	}
	for t := range env.Image.Topics() {
		isSecret, isStated := stated[t.Name]
		isFound := !isStated && t.NumPartitions() == 1 && secrettopic.IsNamedAsConfigs(t.Name, exists)
		if isSecret || isFound {
			k := c.newAccessKeeper(env, t.Name)
			k.keepServices()
			recs = append(append(recs, k.recs...), secretRecord(t.Name))
		}
	}
	return recs
}

func secretRecord(topic string) record.Metadata {
	return configRecord(image.ConfigResource{Type: image.TopicConfig, Name: topic}, secrettopic.Key, "true")
}

// An accessKeeper collects the literal ACLs that replace the ACLs for all topics on one secret topic.
type accessKeeper struct {
	env   Env
	topic string
	// before and after decide without and with the mark. They are nil in a cluster without an authorizer.
	before, after *acl.Authorizer
	principals    []string // of all allow ACLs
	hosts         []string // of the allow ACLs for all topics
	recs          []record.Metadata
}

func (c *Controller) newAccessKeeper(env Env, topic string) *accessKeeper {
	k := &accessKeeper{env: env, topic: topic}
	if c.cfg.Authorizer == nil {
		return k
	}
	var all []acl.Binding
	principals := map[string]bool{}
	hosts := map[string]bool{}
	for r := range env.Image.ACLs() {
		b := acl.FromRecord(r)
		all = append(all, b)
		if b.Permission == acl.Allow {
			principals[b.Principal] = true
		}
		if b.Permission == acl.Allow && b.Type == acl.Topic && b.IsForAll() {
			hosts[b.Host] = true
		}
	}
	// A general ACL comes first, so that no narrower one repeats it. Roles sort before users.
	k.principals = append([]string{acl.Everyone}, slices.Sorted(maps.Keys(principals))...)
	k.hosts = append([]string{acl.Wildcard}, slices.Sorted(maps.Keys(hosts))...)
	k.before = acl.New(*c.cfg.Authorizer).EnableGroups(c.groupsEnabled(env.Image)).Update(all, nil)
	k.after = k.before.WithSecretTopics([]string{topic})
	return k
}

// keepServices keeps the access of every principal that has the rights of a worker or of a standby.
func (k *accessKeeper) keepServices() {
	for _, principal := range k.principals {
		k.keep(principal, nil, func(who acl.Subject) bool { return k.mayBeWorker(who) || k.mayBeStandby(who) })
	}
}

func (k *accessKeeper) mayBeWorker(who acl.Subject) bool {
	return k.before.Allows(who, acl.Write, acl.Topic, k.topic)
}

// mayBeStandby tells a standby from a consumer by the groups: a standby describes all groups, and joins none. A login
// that may do both counts if it may also copy the cluster's quotas.
func (k *accessKeeper) mayBeStandby(who acl.Subject) bool {
	const anyGroup = "\x00" // only an ACL for all groups matches this name
	return k.before.Allows(who, acl.Describe, acl.Group, anyGroup) &&
		(!k.before.Allows(who, acl.Read, acl.Group, anyGroup) ||
			k.before.Allows(who, acl.DescribeConfigs, acl.Cluster, acl.ClusterName))
}

// keep adds the ACLs that a principal needs to go on using the topic, from each host where it may read the topic and
// qualifies. The principal does not keep the rights to delete the topic or to remove the mark.
func (k *accessKeeper) keep(principal string, groups *acl.TokenGroups, qualifies func(acl.Subject) bool) {
	for _, host := range k.hosts {
		who := acl.NewSubject(principal, acl.SampleHost(host)).WithGroups(groups)
		if !k.before.Allows(who, acl.Read, acl.Topic, k.topic) || !qualifies(who) {
			continue
		}
		for _, op := range []acl.Operation{acl.Read, acl.Write, acl.Create, acl.DescribeConfigs} {
			if k.before.Allows(who, op, acl.Topic, k.topic) && !k.after.Allows(who, op, acl.Topic, k.topic) {
				k.allow(principal, host, op)
			}
		}
	}
}

func (k *accessKeeper) allow(principal, host string, op acl.Operation) {
	r := &record.AccessControlEntryRecord{
		ID:             model.RandomUUID(k.env.Rand.Uint64),
		ResourceType:   int8(acl.Topic),
		ResourceName:   k.topic,
		PatternType:    int8(acl.Literal),
		Principal:      principal,
		Host:           host,
		Operation:      int8(op),
		PermissionType: int8(acl.Allow),
	}
	k.recs = append(k.recs, r)
	k.after = k.after.Update([]acl.Binding{acl.FromRecord(r)}, nil)
}
