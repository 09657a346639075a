package node_test

import (
	"crypto/ed25519"
	"encoding/base64"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/golang-jwt/jwt/v5"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/ottlatag"
	"ottla.dev/ottla/internal/kafka/wire"
	"ottla.dev/ottla/internal/security/acl"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/wait"
)

const groupsSwitch = string(config.OttlaACLGroupsEnable)

// roleCluster has one broker that accepts passwords and OAuth tokens. Group:eng may do everything with the topics
// whose names start with "eng".
type roleCluster struct {
	*cluster
	broker *memcluster.Node
	admin  client
	key    ed25519.PrivateKey
}

// withRoles runs a test with a dedicated controller, which gets requests in an Envelope, and with a combined node.
func withRoles(t *testing.T, test func(*testing.T, *roleCluster)) {
	t.Parallel()
	for _, dedicated := range []bool{true, false} {
		t.Run(fmt.Sprint("dedicated=", dedicated), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test(t, startRoles(t, dedicated)) })
		})
	}
}

func startRoles(t *testing.T, dedicated bool) *roleCluster {
	c := &roleCluster{key: ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))}
	c.cluster = &cluster{memcluster.New(t, 0, memcluster.Props{
		"authorizer.class.name":       config.StandardAuthorizer,
		"super.users":                 "User:admin;User:ANONYMOUS",
		"delegation.token.secret.key": "secret",
	})}
	if dedicated {
		c.Add(2, memcluster.Controller)
		c.broker = c.Add(1, memcluster.Broker)
	} else {
		c.broker = c.Add(1, memcluster.Combined)
	}
	c.Props["controller.quorum.voters"] = c.Voters()
	listener := "SASL_PLAINTEXT://" + c.broker.BrokerAddr()
	maps.Copy(c.broker.Props, withSASL(map[string]string{
		"listeners":                          listener,
		"advertised.listeners":               listener,
		"offsets.topic.replication.factor":   "1",
		"sasl.enabled.mechanisms":            "PLAIN,OAUTHBEARER",
		"sasl.oauthbearer.jwks.endpoint.url": "file:///jwks.json",
		"sasl.oauthbearer.expected.issuer":   "i",
		"sasl.oauthbearer.expected.audience": "a",
		"ottla.audit.topic":                  "audit",

		"listener.name.sasl_plaintext.ottla.oauth.groups.claim": "realm_access.roles",
	}))
	if !dedicated {
		c.broker.Props["listeners"] += ",CONTROLLER://" + c.broker.ControllerAddr()
	}
	writeSecret(c.broker, "/jwks.json", fmt.Appendf(nil, `{"keys":[{"kty":"OKP","crv":"Ed25519","x":%q}]}`,
		base64.RawURLEncoding.EncodeToString(c.key.Public().(ed25519.PublicKey))))
	c.start()
	c.admin.grant("Group:eng", "*", "eng", kmsg.ACLOperationAll)
	c.admin.create("eng", 1)
	return c
}

func (c *roleCluster) start() {
	c.Start(c.Nodes...)
	c.admin = c.login(c.broker, "admin", "admin-secret", "10.0.0.1")
}

func (c *roleCluster) expect(what string, code int16, want *kerr.Error) {
	c.T.Helper()
	if got := kerr.TypedErrorForCode(code); got != want {
		c.T.Fatalf("%s: got %v, want %v", what, got, want)
	}
}

// setSwitch sets ottla.acl.groups.enable for a broker, or for the cluster if broker is "".
func (c *roleCluster) setSwitch(broker, value string) int16 {
	req := &kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeBroker,
		ResourceName: broker,
		Configs:      []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: groupsSwitch, Value: &value}},
	}}}
	return do[*kmsg.IncrementalAlterConfigsResponse](c.admin, req, 1).Resources[0].ErrorCode
}

func (c *roleCluster) createACL(b acl.Binding) int16 {
	req := &kmsg.CreateACLsRequest{Creations: []kmsg.CreateACLsRequestCreation{{
		ResourceType:        kmsg.ACLResourceType(b.Type),
		ResourceName:        b.Name,
		ResourcePatternType: kmsg.ACLResourcePatternType(b.Pattern),
		Principal:           b.Principal,
		Host:                b.Host,
		Operation:           kmsg.ACLOperation(b.Operation),
		PermissionType:      kmsg.ACLPermissionType(b.Permission),
	}}}
	return do[*kmsg.CreateACLsResponse](c.admin, req, 3).Results[0].ErrorCode
}

func (c *roleCluster) deleteACLsOf(principal string) {
	req := &kmsg.DeleteACLsRequest{Filters: []kmsg.DeleteACLsRequestFilter{{
		ResourceType:        kmsg.ACLResourceTypeAny,
		ResourcePatternType: kmsg.ACLResourcePatternTypeAny,
		Principal:           &principal,
		Operation:           kmsg.ACLOperationAny,
		PermissionType:      kmsg.ACLPermissionTypeAny,
	}}}
	c.expect("deleting ACLs", do[*kmsg.DeleteACLsResponse](c.admin, req, 3).Results[0].ErrorCode, nil)
}

// present authenticates a connection as User:bob, and returns the token.
func (c *roleCluster) present(conn client, groups ...string) string {
	return c.presentUntil(conn, time.Now().Add(time.Hour), groups...)
}

func (c *roleCluster) presentUntil(conn client, expiry time.Time, groups ...string) string {
	token, err := jwt.NewWithClaims(jwt.SigningMethodEdDSA, jwt.MapClaims{
		"iss": "i", "aud": "a", "sub": "bob", "iat": time.Now().Unix(), "exp": expiry.Unix(),
		"realm_access": map[string]any{"roles": groups},
	}).SignedString(c.key)
	if err != nil {
		c.T.Fatal(err)
	}
	do[*kmsg.SASLHandshakeResponse](conn, &kmsg.SASLHandshakeRequest{Mechanism: config.OAuthBearer}, 1)
	req := &kmsg.SASLAuthenticateRequest{SASLAuthBytes: []byte("n,,\x01auth=Bearer " + token + "\x01\x01")}
	c.expect("authentication", do[*kmsg.SASLAuthenticateResponse](conn, req, 1).ErrorCode, nil)
	return token
}

// awaitProblem waits until every node reports a problem of its authorizer with a text, or none if text is "".
func (c *roleCluster) awaitProblem(text string) {
	c.T.Helper()
	wait.For(c.T, "the problem "+text, func() error {
		for _, n := range c.Nodes {
			parts := slices.DeleteFunc(n.Parts(), func(p condition.Part) bool { return p.Kind != condition.Authorizer })
			if !strings.Contains(fmt.Sprint(parts), text) || text == "" && len(parts) > 0 {
				return fmt.Errorf("%s reports %v", n.Host, parts)
			}
		}
		return nil
	})
}

func (c client) writeEng() int16 { return c.produce("eng", -1, build(plain(), "v")).ErrorCode }

func onAll(kind acl.ResourceType, principal string, permission acl.Permission) acl.Binding {
	return acl.Binding{
		Type: kind, Name: acl.Wildcard, Pattern: acl.Literal,
		Principal: principal, Host: acl.Wildcard, Operation: acl.All, Permission: permission,
	}
}

func TestRolesFromATokenLastUntilReauthentication(t *testing.T) {
	withRoles(t, func(t *testing.T, c *roleCluster) {
		audit := c.admin.create("audit", 1)
		bob := c.dial(c.broker.BrokerAddr())
		c.present(bob, "eng", strings.Repeat("long", 100))
		c.expect("write while disabled", bob.writeEng(), kerr.TopicAuthorizationFailed)
		c.expect("create while disabled", bob.tryCreate("eng1"), kerr.TopicAuthorizationFailed)
		c.expect("enable for one broker", c.setSwitch("1", "true"), kerr.InvalidRequest)
		c.expect("enable", c.setSwitch("", "true"), nil)
		c.expect("write", bob.writeEng(), nil)
		c.expect("create", bob.tryCreate("eng1"), nil)
		c.expect("create another", bob.tryCreate("pay"), kerr.TopicAuthorizationFailed)
		producer := do[*kmsg.InitProducerIDResponse](bob, kmsg.NewPtrInitProducerIDRequest(), 4)
		c.expect("idempotent write", producer.ErrorCode, nil)

		c.present(bob, "sales")
		c.expect("write with the next token", bob.writeEng(), kerr.TopicAuthorizationFailed)
		c.expect("create with the next token", bob.tryCreate("eng2"), kerr.TopicAuthorizationFailed)
		c.admin.audited(audit, `"denied"`, `"groups":["sales"]`)
	})
}

func TestRolesFromATokenApplyToRegularExpressions(t *testing.T) {
	withRoles(t, func(t *testing.T, c *roleCluster) {
		c.expect("enable", c.setSwitch("", "true"), nil)
		c.expect("grant", c.createACL(onAll(acl.Group, "Group:eng", acl.Allow)), nil)
		c.admin.create("pay", 1)
		bob := c.dial(c.broker.BrokerAddr())
		c.present(bob, "eng")
		req := kmsg.NewPtrConsumerGroupHeartbeatRequest()
		req.Group = "g"
		req.MemberID = "m"
		req.RebalanceTimeoutMillis = 60_000
		req.SubscribedTopicRegex = new(".*")
		req.Topics = []kmsg.ConsumerGroupHeartbeatRequestTopic{}
		wait.For(t, "an assignment of one topic", func() error {
			do[*kmsg.FindCoordinatorResponse](bob, &kmsg.FindCoordinatorRequest{CoordinatorKey: "g"}, 3)
			resp := do[*kmsg.ConsumerGroupHeartbeatResponse](bob, req, 1)
			req.MemberEpoch = resp.MemberEpoch
			if resp.Assignment == nil || len(resp.Assignment.Topics) != 1 {
				return fmt.Errorf("%+v", resp)
			}
			return nil
		})
	})
}

func TestRolesThatAreAssignedChangeOnOpenConnections(t *testing.T) {
	withRoles(t, func(t *testing.T, c *roleCluster) {
		alice := c.login(c.broker, "alice", "wonder land", "10.0.0.1")
		c.expect("assign", c.createACL(acl.Membership("User:alice", "eng")), nil)
		c.awaitProblem("have no effect")
		c.expect("enable", c.setSwitch("", "true"), nil)
		c.awaitProblem("")
		c.expect("create", alice.tryCreate("eng1"), nil)
		c.admin.grant("Group:eng", "10.0.0.9", "pay", kmsg.ACLOperationRead)
		if !c.broker.HasHostACLs(model.Principal{Type: model.UserPrincipal, Name: "alice"}) {
			t.Error("HasHostACLs misses the ACL of an assigned group")
		}
		c.expect("write", alice.writeEng(), nil)
		c.deleteACLsOf("User:alice")
		c.expect("write after the removal", alice.writeEng(), kerr.TopicAuthorizationFailed)

		// Only a super user can name the groups of its connection.
		claim := &kmsg.ApiVersionsRequest{ClientSoftwareName: "test", ClientSoftwareVersion: "1"}
		claim.UnknownTags.Set(ottlatag.OAuthGroups, []byte("eng"))
		do[*kmsg.ApiVersionsResponse](alice, claim, 3)
		c.expect("write after naming a group", alice.writeEng(), kerr.TopicAuthorizationFailed)
		for _, kind := range []string{"Group", "Group:a"} {
			req := &kmsg.CreateDelegationTokenRequest{OwnerPrincipalType: &kind, OwnerPrincipalName: new("eng")}
			resp := do[*kmsg.CreateDelegationTokenResponse](c.admin, req, 3)
			c.expect("a token for a group", resp.ErrorCode, kerr.InvalidPrincipalType)
		}
	})
}

func TestRolesApplyToAnAssumedPrincipal(t *testing.T) {
	withRoles(t, func(t *testing.T, c *roleCluster) {
		c.expect("enable", c.setSwitch("", "true"), nil)
		writeAsBob := func(groups ...string) int16 {
			bob := model.Principal{Type: model.UserPrincipal, Name: "bob"}
			dial := c.broker.DialAs(bob, netip.MustParseAddr("10.0.0.9"), groups...)
			conn, err := wire.Dial(t.Context(), dial, c.broker.BrokerAddr(), wire.ClientConfig{ClientID: "test"})
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			return client{t, conn}.writeEng()
		}
		token := c.present(c.dial(c.broker.BrokerAddr()), "eng")
		c.expect("with the token's groups", writeAsBob(c.broker.TokenGroups("SASL_PLAINTEXT", token)...), nil)
		c.expect("without groups", writeAsBob(), kerr.TopicAuthorizationFailed)
		c.expect("assign", c.createACL(acl.Membership("User:bob", "eng")), nil)
		c.expect("with an assigned group", writeAsBob(), nil)
	})
}

func TestRolesWithADenialAreRejectedOrEnforcedAndReported(t *testing.T) {
	withRoles(t, func(_ *testing.T, c *roleCluster) {
		audit := c.admin.create("audit", 1)
		c.expect("deny while disabled", c.createACL(onAll(acl.Topic, "Group:interns", acl.Deny)), nil)
		c.expect("enable", c.setSwitch("", "true"), kerr.PolicyViolation)
		c.Stop(c.broker)
		c.Stop(c.Nodes...)
		for _, n := range c.Nodes {
			n.Props[groupsSwitch] = "true"
		}
		c.start()
		c.awaitProblem("ACLs deny groups")
		c.expect("deny while enabled", c.createACL(onAll(acl.Topic, "Group:guests", acl.Deny)), kerr.PolicyViolation)
		bob := c.dial(c.broker.BrokerAddr())
		c.present(bob, "eng", "interns")
		c.expect("write", bob.writeEng(), kerr.TopicAuthorizationFailed)
		c.admin.audited(audit, `"denied"`, `"group":"interns"`)
		c.deleteACLsOf("Group:interns")
		c.awaitProblem("")
		c.expect("write without the denial", bob.writeEng(), nil)
		c.expect("disable", c.setSwitch("", "false"), nil)
		c.expect("write while disabled", bob.writeEng(), kerr.TopicAuthorizationFailed)
	})
}
