package ottlatest_test

import (
	"fmt"
	"net"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/wire"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/ottlatest"
)

// rawMember sends ShareFetch requests for partition 0 on its own connection, without joining the group.
type rawMember struct {
	*queue
	conn *wire.Client
	req  kmsg.ShareFetchRequest
}

func (q *queue) raw(name string) *rawMember {
	conn, err := wire.Dial(q.ctx, new(net.Dialer).DialContext, q.cluster.Bootstrap()[0],
		wire.ClientConfig{ClientID: name})
	q.check(err)
	q.Cleanup(func() { conn.Close() })
	topics, err := q.adm.ListTopics(q.ctx, "jobs")
	q.check(err)
	return &rawMember{q, conn, kmsg.ShareFetchRequest{
		Version: 2, GroupID: new("g"), MemberID: &name, MaxWaitMillis: 100_000, MaxBytes: 1 << 20, MaxRecords: 100,
		Topics: []kmsg.ShareFetchRequestTopic{
			{TopicID: topics["jobs"].ID, Partitions: make([]kmsg.ShareFetchRequestTopicPartition, 1)},
		},
	}}
}

// fetch returns the response and its acquired records, as first-last/delivery count.
func (m *rawMember) fetch() (_ *kmsg.ShareFetchResponse, acquired []string) {
	r, err := m.conn.Do(m.ctx, &m.req)
	m.check(err)
	resp := r.(*kmsg.ShareFetchResponse)
	if resp.ErrorCode == 0 {
		m.req.ShareSessionEpoch++
	}
	for _, t := range resp.Topics {
		for _, a := range t.Partitions[0].AcquiredRecords {
			acquired = append(acquired, fmt.Sprintf("%d-%d/%d", a.FirstOffset, a.LastOffset, a.DeliveryCount))
		}
	}
	return resp, acquired
}

func (m *rawMember) acquire(want ...string) {
	m.Helper()
	_, got := m.fetch()
	m.want(got, want...)
}

func TestShareDisconnectReleasesRecordsAndTheSession(t *testing.T) {
	q := newQueue(t, 1, ottlatest.Property("group.share.max.share.sessions", "2"))
	q.configure("share.record.lock.duration.ms", "60000")
	q.produce(q.cl, 0, 3)
	q.check(q.reset(0))
	a := q.raw("a")
	b := q.raw("b")
	c := q.raw("c")
	a.acquire("0-2/1")
	b.req.MaxWaitMillis = 0
	c.req.MaxWaitMillis = 0
	b.acquire()
	if resp, _ := c.fetch(); resp.ErrorCode != kerr.ShareSessionLimitReached.Code {
		t.Errorf("the third session: %v", kerr.ErrorForCode(resp.ErrorCode))
	}
	a.conn.Close()
	b.req.MaxWaitMillis = 30_000
	b.acquire("0-2/2")
	wait.Until(q, "a free session", func() bool {
		resp, _ := c.fetch()
		return resp.ErrorCode == 0
	})
}

func TestShareResetReachesALeaderWithAnOpenSession(t *testing.T) {
	q := newQueue(t, 1)
	q.configure("share.record.lock.duration.ms", "60000")
	q.produce(q.cl, 0, 3)
	q.check(q.reset(0))
	q.raw("hung").acquire("0-2/1")
	q.check(q.reset(1))
	q.want(q.take(q.worker(), 2, accept), "1/1", "2/1")
}

func TestShareResetReachesASessionThatResumes(t *testing.T) {
	q := newQueue(t, 1)
	q.configure("share.record.lock.duration.ms", "60000")
	q.produce(q.cl, 0, 3)
	q.check(q.reset(0))
	m := q.raw("returning")
	m.acquire("0-2/1")
	subscribed := m.req
	m.req.Topics, m.req.ForgottenTopicsData = nil, []kmsg.ShareFetchRequestForgottenTopicsData{
		{TopicID: m.req.Topics[0].TopicID, Partitions: []int32{0}},
	}
	m.acquire()
	q.check(q.reset(1))
	q.produce(q.cl, 3, 4)
	m.req.Topics = subscribed.Topics
	m.req.ForgottenTopicsData = nil
	var got []string
	wait.Until(q, "records", func() bool {
		_, got = m.fetch()
		return len(got) > 0
	})
	q.want(got, "1-3/1")
}

func TestShareDeadLetterTopicRequiresWritePermission(t *testing.T) {
	q := newQueue(
		t,
		1,
		ottlatest.Property("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
		ottlatest.Property("allow.everyone.if.no.acl.found", "true"),
	)
	created, err := q.adm.CreateACLs(q.ctx, kadm.NewACLs().
		Topics("dlq.other").
		ResourcePatternType(kadm.ACLPatternLiteral).
		Allow("User:other").
		Operations(kadm.OpWrite))
	q.check(err)
	q.check(created[0].Err)
	const (
		key   = "errors.deadletterqueue.topic.name"
		group = kmsg.ConfigResourceTypeGroupConfig
	)
	for topic, want := range map[string]int16{
		"dlq.other":  kerr.TopicAuthorizationFailed.Code,
		" dlq.other": kerr.TopicAuthorizationFailed.Code,
		"dlq.own":    0,
		"":           0,
	} {
		set, err := (&kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
			ResourceType: group,
			ResourceName: "g",
			Configs:      []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: key, Value: &topic}},
		}}}).RequestWith(q.ctx, q.cl)
		q.check(err)
		replaced, err := (&kmsg.AlterConfigsRequest{Resources: []kmsg.AlterConfigsRequestResource{{
			ResourceType: group,
			ResourceName: "g",
			Configs:      []kmsg.AlterConfigsRequestResourceConfig{{Name: key, Value: &topic}},
		}}}).RequestWith(q.ctx, q.cl)
		q.check(err)
		if a, b := set.Resources[0].ErrorCode, replaced.Resources[0].ErrorCode; a != want || b != want {
			t.Errorf("topic %q: errors %d and %d, want %d", topic, a, b, want)
		}
	}
}

func TestShareFetchWaitsForMinBytesAndIsThrottled(t *testing.T) {
	q := newQueue(t, 1)
	q.produce(q.cl, 0, 1)
	q.check(q.reset(0))
	m := q.raw("slow")
	m.req.MinBytes = 100 // more than one batch
	done := make(chan struct{})
	go func() {
		defer close(done)
		q.awaitPosition(0, 1)
		q.produce(q.cl, 1, 2)
	}()
	m.acquire("0-1/1")
	<-done

	_, err := q.adm.AlterClientQuotas(q.ctx, []kadm.AlterClientQuotaEntry{{
		Entity: kadm.ClientQuotaEntity{{Type: "client-id", Name: new("slow")}},
		Ops:    []kadm.AlterClientQuotaOp{{Key: "consumer_byte_rate", Value: 1}},
	}})
	q.check(err)
	q.produce(q.cl, 2, 3)
	resp, got := m.fetch()
	q.want(got, "2-2/1")
	if resp.ThrottleMillis <= 0 {
		t.Error("a client over its quota is not throttled")
	}
}
