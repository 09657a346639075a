package released_test

import (
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/test/wait"
)

// state describes a node's stored data, as observed through the Kafka protocol, with one line per
// fact. The lines are compared with those recorded from the released Ottla binary, so they name
// each field explicitly and do not depend on how a library prints a struct.
type state []string

func (s *state) add(format string, args ...any) { *s = append(*s, fmt.Sprintf(format, args...)) }

func (c *client) state() state {
	c.t.Helper()
	var s state
	for _, part := range []func(*state){c.topicState, c.transactionState, c.groupState, c.securityState} {
		part(&s)
	}
	c.configState(&s, kmsg.ConfigResourceTypeBroker, "")
	c.configState(&s, kmsg.ConfigResourceTypeBroker, "1")
	slices.Sort(s)
	return s
}

func (c *client) topicState(s *state) {
	meta, err := c.adm.Metadata(c.ctx)
	check(c.t, err)
	s.add("cluster %s", meta.Cluster)
	var names []string
	for _, topic := range meta.Topics {
		check(c.t, topic.Err)
		s.add("topic %s id=%x partitions=%d", topic.Topic, topic.ID[:], len(topic.Partitions))
		c.configState(s, kmsg.ConfigResourceTypeTopic, topic.Topic)
		if !topic.IsInternal {
			names = append(names, topic.Topic)
		}
	}
	var starts, stables, ends kadm.ListedOffsets
	wait.For(c.t, "the offsets", func() error {
		var errs [3]error
		starts, errs[0] = c.adm.ListStartOffsets(c.ctx, names...)
		stables, errs[1] = c.adm.ListCommittedOffsets(c.ctx, names...)
		ends, errs[2] = c.adm.ListEndOffsets(c.ctx, names...)
		return errors.Join(errors.Join(errs[:]...), starts.Error(), stables.Error(), ends.Error())
	})
	ends.Each(func(end kadm.ListedOffset) {
		topic := end.Topic
		p := end.Partition
		start := starts[topic][p].Offset
		stable := stables[topic][p].Offset
		s.add("partition %s-%d start=%d last-stable=%d end=%d", topic, p, start, stable, end.Offset)
		committed := map[int64]bool{}
		for _, r := range c.read(topic, p, start, stable, kgo.ReadCommitted()) {
			committed[r.Offset] = true
		}
		for _, r := range c.read(topic, p, start, end.Offset, kgo.ReadUncommitted()) {
			s.add("record %s-%d %03d %s read-committed=%t", topic, p, r.Offset, describeRecord(r), committed[r.Offset])
		}
	})
	producers, err := c.adm.DescribeProducers(c.ctx, meta.Topics.TopicsSet())
	check(c.t, err)
	producers.EachProducer(func(p kadm.DescribedProducer) {
		if slices.Contains(names, p.Topic) {
			s.add("producer %s-%d id=%d epoch=%d sequence=%d transaction-start=%d",
				p.Topic, p.Partition, p.ProducerID, p.ProducerEpoch, p.LastSequence, p.CurrentTxnStartOffset)
		}
	})
}

func describeRecord(r *kgo.Record) string {
	text := fmt.Sprintf("time=%d codec=%d control=%t key=%q",
		r.Timestamp.UnixMilli(), r.Attrs.CompressionType(), r.Attrs.IsControl(), r.Key)
	switch {
	case r.Value == nil:
		text += " value=null"
	case len(r.Value) > 20:
		text += fmt.Sprintf(" value=%dB,crc:%08x", len(r.Value), crc32.ChecksumIEEE(r.Value))
	default:
		text += fmt.Sprintf(" value=%q", r.Value)
	}
	for _, h := range r.Headers {
		text += fmt.Sprintf(" header:%s=%s", h.Key, h.Value)
	}
	return text
}

// configState adds the dynamic configs of a resource to the description of the node's state.
func (c *client) configState(s *state, kind kmsg.ConfigResourceType, name string) {
	req := kmsg.NewPtrDescribeConfigsRequest()
	req.Resources = []kmsg.DescribeConfigsRequestResource{{ResourceType: kind, ResourceName: name}}
	resp, err := req.RequestWith(c.ctx, c.kgo)
	check(c.t, err)
	c.checkCode("DescribeConfigs of "+name, resp.Resources[0].ErrorCode)
	for _, config := range resp.Resources[0].Configs {
		if config.Source != kmsg.ConfigSourceStaticBrokerConfig && config.Source != kmsg.ConfigSourceDefaultConfig {
			s.add("config type=%d name=%q source=%d %s=%s",
				kind, name, config.Source, config.Name, orNull(config.Value))
		}
	}
}

func orNull(s *string) string {
	if s == nil {
		return "null"
	}
	return *s
}

func (c *client) transactionState(s *state) {
	var all kadm.DescribedTransactions
	wait.For(c.t, "the transactions", func() (err error) { // retry until the coordinator has loaded its partition
		all, err = c.adm.DescribeTransactions(c.ctx)
		return err
	})
	for _, txn := range all {
		check(c.t, txn.Err)
		s.add("transaction %s state=%s producer=%d epoch=%d timeout=%d partitions=%s",
			txn.TxnID, txn.State, txn.ProducerID, txn.ProducerEpoch, txn.TimeoutMillis, partitionList(txn.Topics))
	}
}

func partitionList(set kadm.TopicsSet) string {
	var names []string
	set.Each(func(topic string, p int32) { names = append(names, fmt.Sprintf("%s-%d", topic, p)) })
	slices.Sort(names)
	return strings.Join(names, ",")
}

func (c *client) groupState(s *state) {
	for _, kind := range []string{"classic", "consumer"} {
		var groups kadm.ListedGroups
		wait.For(c.t, "the groups", func() (err error) { // retry until the coordinator has loaded its partition
			groups, err = c.adm.ListGroupsByType(c.ctx, []string{kind})
			return err
		})
		for name, g := range groups {
			s.add("group %s type=%s state=%s", name, kind, g.State)
			c.configState(s, kmsg.ConfigResourceTypeGroupConfig, name)
			c.memberState(s, kind, name)
			offsets, err := c.adm.FetchOffsets(c.ctx, name)
			check(c.t, errors.Join(err, offsets.Error()))
			offsets.Each(func(o kadm.OffsetResponse) {
				s.add("offset %s %s-%d %d metadata=%q", name, o.Topic, o.Partition, o.At, o.Metadata)
			})
		}
	}
}

func (c *client) memberState(s *state, kind, group string) {
	if kind == "consumer" {
		groups, err := c.adm.DescribeConsumerGroups(c.ctx, group)
		check(c.t, errors.Join(err, groups.Error()))
		for _, m := range groups[group].Members {
			s.add("member %s %s epoch=%d subscribed=%s assigned=%s",
				group, m.MemberID, m.MemberEpoch, m.SubscribedTopics, partitionList(m.Assignment))
		}
		return
	}
	groups, err := c.adm.DescribeGroups(c.ctx, group)
	check(c.t, errors.Join(err, groups.Error()))
	for _, m := range groups[group].Members {
		s.add("member %s %s instance=%s protocol=%s assigned=%s",
			group, m.MemberID, orNull(m.InstanceID), groups[group].Protocol, partitionList(groups.AssignedPartitions()))
	}
}

func (c *client) securityState(s *state) {
	users, err := c.adm.DescribeUserSCRAMs(c.ctx)
	check(c.t, errors.Join(err, users.Error()))
	for _, u := range users {
		for _, cred := range u.CredInfos {
			s.add("user %s mechanism=%d iterations=%d", u.User, cred.Mechanism, cred.Iterations)
		}
	}

	req := kmsg.NewPtrDescribeACLsRequest()
	req.ResourceType = kmsg.ACLResourceTypeAny
	req.ResourcePatternType = kmsg.ACLResourcePatternTypeAny
	req.Operation = kmsg.ACLOperationAny
	req.PermissionType = kmsg.ACLPermissionTypeAny
	acls, err := req.RequestWith(c.ctx, c.kgo)
	check(c.t, err)
	c.checkCode("DescribeAcls", acls.ErrorCode)
	for _, r := range acls.Resources {
		for _, a := range r.ACLs {
			s.add("acl %s host=%s permission=%d operation=%d type=%d pattern=%d name=%s", a.Principal, a.Host,
				a.PermissionType, a.Operation, r.ResourceType, r.ResourcePatternType, r.ResourceName)
		}
	}

	quotas, err := c.adm.DescribeClientQuotas(c.ctx, false, nil)
	check(c.t, err)
	for _, q := range quotas {
		var entity []string
		for _, e := range q.Entity {
			entity = append(entity, e.Type+"="+orNull(e.Name))
		}
		slices.Sort(entity)
		for _, v := range q.Values {
			s.add("quota %s %s=%.1f", strings.Join(entity, ","), v.Key, v.Value)
		}
	}
}
