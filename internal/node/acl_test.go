package node_test

import (
	"context"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/wire"
	"ottla.dev/ottla/internal/metadata/link"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/wait"
)

// withACLs returns the properties of a node with an authorizer. The nodes connect to each other
// unauthenticated, so ANONYMOUS is a super user.
func withACLs(more map[string]string) map[string]string {
	props := withSASL(map[string]string{
		"authorizer.class.name": config.StandardAuthorizer, "super.users": "User:admin;User:ANONYMOUS",
	})
	for k, v := range more {
		props[k] = v
	}
	return props
}

// grant creates an ACL that allows an operation on the topics with a name prefix.
func (c client) grant(principal, host, prefix string, op kmsg.ACLOperation) {
	c.t.Helper()
	req := kmsg.NewPtrCreateACLsRequest()
	req.Creations = []kmsg.CreateACLsRequestCreation{{
		ResourceType:        kmsg.ACLResourceTypeTopic,
		ResourceName:        prefix,
		ResourcePatternType: kmsg.ACLResourcePatternTypePrefixed,
		Principal:           principal,
		Host:                host,
		Operation:           op,
		PermissionType:      kmsg.ACLPermissionTypeAllow,
	}}
	if r := do[*kmsg.CreateACLsResponse](c, req, 3).Results[0]; r.ErrorCode != 0 {
		c.t.Fatalf("ACL: error %d: %s", r.ErrorCode, *r.ErrorMessage)
	}
}

// tryCreate tries to create a topic and returns the error code.
func (c client) tryCreate(topic string) int16 {
	c.t.Helper()
	req := kmsg.NewPtrCreateTopicsRequest()
	t := kmsg.NewCreateTopicsRequestTopic()
	t.Topic = topic
	t.NumPartitions = 1
	t.ReplicationFactor = 1
	req.Topics = append(req.Topics, t)
	req.TimeoutMillis = 10000
	return do[*kmsg.CreateTopicsResponse](c, req, 7).Topics[0].ErrorCode
}

// login connects to a broker's SASL listener as a user, from the given address.
func (f *cluster) login(b *memcluster.Node, user, password, host string) client {
	f.T.Helper()
	s := &link.Secure{
		Dial:  func(ctx context.Context, _, addr string) (net.Conn, error) { return f.Net.Dial(ctx, host, addr) },
		Login: func() (string, string, string) { return config.Plain, user, password },
	}
	c, err := wire.Dial(context.Background(), s.Connect, b.Addr("SASL_PLAINTEXT"), wire.ClientConfig{ClientID: "test"})
	if err != nil {
		f.T.Fatal(err)
	}
	f.T.Cleanup(func() { c.Close() })
	return client{f.T, c}
}

func TestARemoteControllerAuthorizesForwardedRequests(t *testing.T) {
	f := newFleet(t)
	secured := withACLs(map[string]string{"listeners": "CONTROLLER://c:9093"})
	delete(secured, "inter.broker.listener.name")
	f.controller(nil, secured)
	b := f.broker(1, nil, withACLs(map[string]string{"listeners": "SASL_PLAINTEXT://b1:9092"}))
	login := func(user, password, host string) client { return f.login(b, user, password, host) }
	admin := login("admin", "admin-secret", "10.0.0.1")
	alice := login("alice", "wonder land", "10.0.0.2")
	abroad := login("alice", "wonder land", "10.0.0.3")
	no := kerr.TopicAuthorizationFailed.Code
	if got := alice.tryCreate("a-1"); got != no {
		t.Errorf("without any right: %d", got)
	}
	admin.grant("User:alice", "10.0.0.2", "a-", kmsg.ACLOperationCreate)
	if got := alice.tryCreate("a-1"); got != 0 {
		t.Errorf("with the right: %d", got)
	}
	if got := alice.tryCreate("b-1"); got != no {
		t.Errorf("another name: %d", got)
	}
	if got := abroad.tryCreate("a-2"); got != no {
		t.Errorf("from another address: %d", got)
	}
	if got := admin.tryCreate("b-1"); got != 0 {
		t.Errorf("a super user: %d", got)
	}
	names := func(c client) (out []string) {
		for _, topic := range do[*kmsg.MetadataResponse](c, kmsg.NewPtrMetadataRequest(), 12).Topics {
			out = append(out, *topic.Topic)
		}
		return out
	}
	sees := func(c client, want string) { // polls, because the broker applies the controller's changes asynchronously
		t.Helper()
		wait.For(t, "the visible topics", func() error {
			if got := strings.Join(names(c), " "); got != want {
				return fmt.Errorf("got %q, want %q", got, want)
			}
			return nil
		})
	}
	sees(admin, "a-1 b-1")
	sees(alice, "")
	admin.grant("User:*", "*", "a-", kmsg.ACLOperationDescribe)
	sees(abroad, "a-1")
	resp := kmsg.NewPtrDescribeACLsRequest()
	resp.ResourceType = 1
	resp.ResourcePatternType = 1
	resp.Operation = 1
	resp.PermissionType = 1
	got := do[*kmsg.DescribeACLsResponse](admin, resp, 3)
	if len(got.Resources) != 1 || len(got.Resources[0].ACLs) != 2 {
		t.Errorf("ACLs: %+v", got)
	}
	if got := do[*kmsg.DescribeACLsResponse](alice, resp, 3); got.ErrorCode != kerr.ClusterAuthorizationFailed.Code {
		t.Errorf("ACLs are shown to her: %+v", got)
	}
	del := kmsg.NewPtrDeleteACLsRequest()
	del.Filters = []kmsg.DeleteACLsRequestFilter{
		{ResourceType: 1, ResourcePatternType: 1, Operation: 1, PermissionType: 1},
	}
	if got := do[*kmsg.DeleteACLsResponse](admin, del, 3); len(got.Results[0].MatchingACLs) != 2 {
		t.Errorf("deleted: %+v", got)
	}
	sees(abroad, "")
}

// A principal that is not a super user and lacks CLUSTER_ACTION may not forward requests on behalf
// of others.
func TestForwardingRequiresClusterAction(t *testing.T) {
	f := start(t, nil, withACLs(map[string]string{"super.users": "User:admin"}))
	c := f.dialTo("CONTROLLER")
	req := kmsg.NewPtrEnvelopeRequest()
	req.RequestPrincipal = []byte("\x00\x00\x05User\x06admin\x00\x00")
	req.ClientHostAddress = []byte{10, 0, 0, 1}
	inner := kmsg.NewPtrDescribeQuorumRequest()
	inner.SetVersion(1)
	req.RequestData = inner.AppendTo(wire.AppendRequestHeader(nil, inner.Key(), 1, 7, nil))
	got := do[*kmsg.EnvelopeResponse](c, req, 0)
	if got.ErrorCode != kerr.ClusterAuthorizationFailed.Code || got.ResponseData != nil {
		t.Errorf("%+v", got)
	}
	heartbeat := kmsg.NewPtrBrokerHeartbeatRequest()
	heartbeat.BrokerID = 1
	if got := do[*kmsg.BrokerHeartbeatResponse](
		c, heartbeat, 1,
	); got.ErrorCode != kerr.ClusterAuthorizationFailed.Code {
		t.Errorf("a heartbeat: %+v", got)
	}
}

func TestDenialsAreAudited(t *testing.T) {
	f := start(t, nil, withACLs(nil))
	alice, err := f.secure(config.Plain, "alice", "wonder land")
	if err != nil {
		t.Fatal(err)
	}
	req := kmsg.NewPtrListOffsetsRequest()
	lt := kmsg.NewListOffsetsRequestTopic()
	lt.Topic = "secret"
	lt.Partitions = []kmsg.ListOffsetsRequestTopicPartition{{Timestamp: -1}}
	req.Topics = append(req.Topics, lt)
	got := do[*kmsg.ListOffsetsResponse](alice, req, 7).Topics[0].Partitions[0].ErrorCode
	if got != kerr.TopicAuthorizationFailed.Code {
		t.Fatalf("error %d", got)
	}
	do[*kmsg.MetadataResponse](alice, kmsg.NewPtrMetadataRequest(), 12)
	want := `msg=denied principal=User:alice operation=DESCRIBE host=10.0.0.1 resourceType=TOPIC resource=secret ` +
		`request=ListOffsets rule="no ACL covers the resource"`
	if got := f.node.Logged("principal=User:alice"); len(got) != 1 || !strings.Contains(got[0], want) {
		t.Errorf("audited:\n%s\nwant\n%s", strings.Join(got, "\n"), want)
	}
	levels := kmsg.NewPtrIncrementalAlterConfigsRequest()
	r := kmsg.NewIncrementalAlterConfigsRequestResource()
	debug := "DEBUG"
	r.ResourceType = kmsg.ConfigResourceTypeBrokerLogger
	r.ResourceName = "1"
	r.Configs = []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: "kafka.authorizer.logger", Value: &debug}}
	levels.Resources = append(levels.Resources, r)
	if got := do[*kmsg.IncrementalAlterConfigsResponse](
		alice, levels, 1,
	).Resources[0].ErrorCode; got != kerr.ClusterAuthorizationFailed.Code {
		t.Errorf("alice changes what is audited: error %d", got)
	}
	admin, err := f.secure(config.Plain, "admin", "admin-secret")
	if err != nil {
		t.Fatal(err)
	}
	if got := do[*kmsg.IncrementalAlterConfigsResponse](admin, levels, 1).Resources[0].ErrorCode; got != 0 {
		t.Fatalf("the administrator does: error %d", got)
	}
	if got := admin.tryCreate("t"); got != 0 {
		t.Fatalf("creating a topic: error %d", got)
	}
	if got := f.node.Logged(`msg=allowed principal=User:admin operation=CREATE`); len(got) == 0 ||
		!strings.Contains(got[0], "super.users") {
		t.Errorf("what is allowed: %q", got)
	}
}

func TestANodeStartsBeforeThereAreACLs(t *testing.T) {
	started := time.Now()
	f := start(t, nil, withACLs(map[string]string{"super.users": "User:admin"})) // the node's requests to itself are allowed although ANONYMOUS is not a super user
	admin, err := f.secure(config.Plain, "admin", "admin-secret")
	if err != nil {
		t.Fatal(err)
	}
	admin.create("t", 1)
	t.Logf("a secured node served after %v", time.Since(started))
}
