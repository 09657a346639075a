package node_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/health"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/reportop"
	"ottla.dev/ottla/internal/test/memcluster"
)

type eventCluster struct{ *memcluster.Cluster }

// write writes one batch for each key.
func (c eventCluster) write(topic string, keys ...string) {
	c.T.Helper()
	client := c.Client()
	defer client.Close()
	for _, key := range keys {
		must(c.T,
			client.ProduceSync(c.Context(), &kgo.Record{Topic: topic, Key: []byte(key), Value: []byte("v")}).FirstErr())
	}
}

// wantEvents checks the events of a topic, or those of whole nodes for "". Each is its node, kind, offsets and
// principal. The order does not matter.
func (c eventCluster) wantEvents(topic string, want ...string) {
	c.T.Helper()
	all, err := admin.New(c.Client(), admin.Options{}).Events(c.Context())
	must(c.T, err)
	var got []string
	for _, e := range all {
		if e.Topic == topic {
			got = append(got, strings.Join(
				strings.Fields(fmt.Sprint(e.Node, " ", e.Kind, " ", e.Offsets(3), " ", e.By)), " "))
		}
	}
	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		c.T.Errorf("the events of %q are %q, want %q", topic, got, want)
	}
}

// wantWarnings checks how many findings of health have a text, and that no finding is bad or blocks a restart.
func (c eventCluster) wantWarnings(text string, want int) {
	c.T.Helper()
	s, err := admin.New(c.Client(), admin.Options{}).InspectCluster(c.Context())
	must(c.T, err)
	found := health.Problems(s)
	got := strings.Count(fmt.Sprint(found), text)
	if got != want || admin.AnyBad(found) || strings.Contains(fmt.Sprint(health.RestartCheck(s, 1)), text) {
		c.T.Errorf("health reports %v, want %q %d times", found, text, want)
	}
}

func TestEventsReportACrashLoopForAnHour(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := eventCluster{memcluster.Start(t, 1, nil)}
		n := c.Nodes[0]
		c.Stop(n)
		c.Start(n)
		c.wantEvents("")
		for range 3 {
			c.wantWarnings("without a clean shutdown", 0)
			n.Kill()
			c.Start(n)
		}
		c.wantEvents("", "1 unclean_stop", "1 unclean_stop", "1 unclean_stop")
		c.wantWarnings("broker 1: restarted 3 times within 24 hours without a clean shutdown", 1)
		time.Sleep(time.Hour)
		c.wantWarnings("without a clean shutdown", 0)
	})
}

func TestEventsOfADedicatedControllerAreListed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := eventCluster{memcluster.New(t, 0, nil)}
		controller := c.Add(1, memcluster.Controller)
		c.Props["controller.quorum.voters"] = c.Voters()
		c.Start(controller, c.Add(2, memcluster.Broker))
		controller.Kill()
		c.Start(controller)
		time.Sleep(10 * time.Second)
		c.wantEvents("", "1 unclean_stop")
	})
}

func TestEventsOfOrdinaryDeletionsSurviveAKillAndRaiseNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := eventCluster{memcluster.Start(t, 1, memcluster.Props{"ottla.topic.undelete.ms": "60000"})}
		for topic, configs := range map[string]memcluster.Props{
			"aged":      {"retention.ms": "1000"},
			"compacted": {"cleanup.policy": "compact", "segment.ms": "1000"},
			"cut":       nil,
			"deleted":   nil,
		} {
			c.CreateTopic(topic, 1, configs)
			c.write(topic, "a", "a", "b")
		}
		time.Sleep(2 * time.Second)
		c.write("compacted", "c") // rolls the segment
		_, err := c.Admin().DeleteRecords(c.Context(), kadm.Offsets{"cut": {0: {Topic: "cut", At: 2}}})
		must(c.T, err)
		_, err = c.Admin().DeleteTopic(c.Context(), "deleted")
		must(c.T, err)
		time.Sleep(10 * time.Minute)
		c.Nodes[0].Kill()
		c.Start(c.Nodes[0])

		c.wantEvents("aged", "1 retention 0:0-2")
		c.wantEvents("compacted", "1 compaction 0:0-2")
		c.wantEvents("cut", "1 delete_records 0:0-1 User:ANONYMOUS")
		c.wantEvents("deleted", "1 topic_deleted User:ANONYMOUS", "1 topic_deleted 0:0-2", "1 topic_erased 0:0-2")
		c.wantWarnings("broker 1", 0)
	})
}

func TestEventsReportAnUncleanElection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := eventCluster{memcluster.New(t, 0, nil)}
		controller := c.Add(1, memcluster.Controller)
		c.Props["controller.quorum.voters"] = c.Voters()
		first := c.Add(2, memcluster.Broker)
		second := c.Add(3, memcluster.Broker)
		c.Start(controller, first, second)
		_, err := c.Admin().CreateTopic(c.Context(), 1, 2, map[string]*string{"min.insync.replicas": new("1")}, "t")
		must(c.T, err)
		c.write("t", "a")
		c.Stop(second)
		c.write("t", "b", "c")
		c.Stop(first)
		c.Start(second)
		_, err = admin.New(c.Client(), admin.Options{}).Events(c.Context())
		if !errors.As(err, new(admin.MissingEventsError)) ||
			!strings.Contains(err.Error(), "broker 2: it does not respond") {
			t.Errorf("while a broker is down, listing the events returns %v", err)
		}
		_, err = c.Admin().ElectLeaders(c.Context(), kadm.ElectLiveReplica, kadm.TopicsSet{"t": {0: {}}})
		must(c.T, err)
		c.Start(first)
		time.Sleep(time.Minute)

		c.wantEvents("t", "3 election_forced 0 User:ANONYMOUS", "3 unclean_election 0:1-",
			"2 committed_truncated 0:1-2", "2 tail_set_aside 0:1-2")
		c.wantWarnings("broker 3: unclean leader election", 1)
		c.wantWarnings("broker 2: truncated committed records", 1)
	})
}

func TestEventsNameOnlyTheTopicsThatTheCallerMayDescribe(t *testing.T) {
	f := newFleet(t)
	secured := withACLs(map[string]string{"listeners": "CONTROLLER://c:9093"})
	delete(secured, "inter.broker.listener.name")
	f.controller(nil, secured)
	b := f.broker(1, nil, withACLs(map[string]string{"listeners": "SASL_PLAINTEXT://b1:9092"}))
	root := f.login(b, "admin", "admin-secret", "10.0.0.1")
	alice := f.login(b, "alice", "wonder land", "10.0.0.2")
	root.deleteTopic(root.create("a-1", 1))
	root.deleteTopic(root.create("b-1", 1))
	read := func(c client) (topics []string, err error) {
		resp, err := operation.Call[reportop.EventsResponse](
			t.Context(), firstVersion{c}, reportop.EventsOperation, reportop.EventsRequest{Node: 1})
		for _, x := range resp.Entries {
			topics = append(topics, x.Topic)
		}
		slices.Sort(topics)
		return slices.Compact(topics), err
	}

	root.grant("User:alice", "*", "a-", kmsg.ACLOperationDescribe)
	if topics, err := read(alice); !errors.Is(err, kerr.ClusterAuthorizationFailed) {
		t.Errorf("without Describe on the cluster, alice gets %v and the error %v", topics, err)
	}
	req := kmsg.NewPtrCreateACLsRequest()
	req.Creations = []kmsg.CreateACLsRequestCreation{{
		ResourceType:        kmsg.ACLResourceTypeCluster,
		ResourceName:        "kafka-cluster",
		ResourcePatternType: kmsg.ACLResourcePatternTypeLiteral,
		Principal:           "User:alice",
		Host:                "*",
		Operation:           kmsg.ACLOperationDescribe,
		PermissionType:      kmsg.ACLPermissionTypeAllow,
	}}
	do[*kmsg.CreateACLsResponse](root, req, 3)
	for c, want := range map[client]string{root: "a-1 b-1", alice: "a-1"} {
		if topics, err := read(c); err != nil || strings.Join(topics, " ") != want {
			t.Errorf("got the topics %v and the error %v, want %s", topics, err, want)
		}
	}
}

// firstVersion sends the requests of a client in version 0.
type firstVersion struct{ client }

func (c firstVersion) Request(_ context.Context, req kmsg.Request) (kmsg.Response, error) {
	return c.try(req, 0)
}
