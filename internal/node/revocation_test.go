package node_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	kafkasasl "github.com/twmb/franz-go/pkg/sasl"
	saslplain "github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/wire"
	"ottla.dev/ottla/internal/security/token"
	"ottla.dev/ottla/internal/test/memcluster"
)

// revoking is a cluster of two brokers and a dedicated controller, whose nodes log in to each other as the SCRAM user
// node. The name ann also has a PLAIN password.
type revoking struct {
	*memcluster.Cluster
	admin *admin.Client
}

func startRevoking(t *testing.T) revoking {
	c := memcluster.New(t, 0, memcluster.Props{
		"listener.security.protocol.map":       "PLAINTEXT:PLAINTEXT,BROKERS:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT",
		"sasl.enabled.mechanisms":              "SCRAM-SHA-256,SCRAM-SHA-512,PLAIN",
		"sasl.mechanism.inter.broker.protocol": config.ScramSHA256,
		"sasl.mechanism.controller.protocol":   config.ScramSHA256,
		"delegation.token.secret.key":          "key",
	})
	c.Add(1, memcluster.Controller).Props = memcluster.Props{}
	for _, id := range []int32{2, 3} {
		m := c.Add(id, memcluster.Broker)
		m.Props = memcluster.Props{
			"listeners":                  "PLAINTEXT://" + m.BrokerAddr() + ",BROKERS://" + m.Host + ":9094",
			"advertised.listeners":       "PLAINTEXT://" + m.BrokerAddr() + ",BROKERS://" + m.Host + ":9094",
			"inter.broker.listener.name": "BROKERS",
		}
	}
	for _, m := range c.Nodes {
		for _, listener := range []string{"listener.name.brokers.", "listener.name.controller."} {
			m.Props[listener+"scram-sha-256.sasl.jaas.config"] = scramModule + ` required username="node" password="p";`
			m.Props[listener+"plain.sasl.jaas.config"] = plainModule + ` required user_ann="p";`
		}
	}
	c.Props["controller.quorum.voters"] = c.Voters()
	c.Start(c.Nodes...)
	r := revoking{Cluster: c, admin: admin.New(c.Client(), admin.Options{})}
	r.create("node", config.ScramSHA256)
	return r
}

func (r revoking) must(err error) {
	r.T.Helper()
	if err != nil {
		r.T.Fatal(err)
	}
}

func (r revoking) create(user, mechanism string) {
	r.must(r.admin.SetPassword(r.Context(), admin.Credential{User: user, Mechanism: mechanism, Iterations: 4096}, "p"))
}

func (r revoking) delete(user, mechanism string) {
	_, err := r.admin.DeleteCredentials(r.Context(), user, mechanism)
	r.must(err)
}

// logIn returns one connection, which unlike a Kafka client does not connect again.
func (r revoking) logIn(addr string, m kafkasasl.Mechanism) *wire.Client {
	r.T.Helper()
	time.Sleep(time.Second) // every node has applied the last change
	c := client{r.T, r.Dial(addr)}
	do[*kmsg.SASLHandshakeResponse](c, &kmsg.SASLHandshakeRequest{Mechanism: m.Name()}, 1)
	session, message, err := m.Authenticate(r.Context(), addr)
	for done := false; !done; {
		r.must(err)
		resp := do[*kmsg.SASLAuthenticateResponse](c, &kmsg.SASLAuthenticateRequest{SASLAuthBytes: message}, 1)
		r.must(admin.ResponseError(resp.ErrorCode, resp.ErrorMessage))
		done, message, err = session.Challenge(resp.SASLAuthBytes)
	}
	return c.c
}

// wantOpen checks connections two seconds after a change.
func (r revoking) wantOpen(when string, want bool, conns ...*wire.Client) {
	r.T.Helper()
	time.Sleep(2 * time.Second)
	for i, conn := range conns {
		if _, err := (client{r.T, conn}).try(kmsg.NewPtrApiVersionsRequest(), 0); (err == nil) != want {
			r.T.Errorf("%s, connection %d responds with the error %v", when, i, err)
		}
	}
}

func TestADeletedUserLosesItsConnectionsOnAllNodes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := startRevoking(t)
		r.create("ann", config.ScramSHA256)
		r.create("ann", config.ScramSHA512)
		ann := scram.Auth{User: "ann", Pass: "p"}.AsSha256Mechanism()
		var revoked []*wire.Client
		for _, addr := range []string{"n1:9093", "n2:9094", "n3:9094"} {
			revoked = append(revoked, r.logIn(addr, ann))
		}
		owner := kadm.NewClient(r.Client(kgo.SeedBrokers("n2:9094"), kgo.SASL(ann)))
		made, err := owner.CreateDelegationToken(r.Context(), kadm.CreateDelegationToken{MaxLifetime: time.Hour})
		r.must(err)
		owner.Close()
		byToken := scram.Auth{User: made.TokenID, Pass: token.Secret("key").Password(made.TokenID), IsToken: true}
		revoked = append(revoked, r.logIn("n3:9094", byToken.AsSha256Mechanism()))
		byPlain := r.logIn("n2:9094", saslplain.Auth{User: "ann", Pass: "p"}.AsMechanism())

		r.delete("ann", config.ScramSHA512)
		r.create("ann", config.ScramSHA256)
		r.wantOpen("after a new password", true, revoked...)

		r.delete("ann", "")
		r.create("ann", config.ScramSHA256)
		r.wantOpen("after the user was deleted and created again", false, revoked...)
		r.wantOpen("with PLAIN", true, byPlain)
		if n := r.Node(3).Image().NumTokens(); n > 0 {
			t.Errorf("%d tokens have outlived their owner", n)
		}

		r.create("ann", config.ScramSHA512)
		old := r.logIn("n3:9094", ann)
		r.must(r.admin.SetPasswordAndDisconnect(r.Context(),
			admin.Credential{User: "ann", Mechanism: config.ScramSHA512, Iterations: 4096}, "new"))
		r.wantOpen("after a new password that disconnects", false, old)
		r.wantOpen("with the other credential", true, r.logIn("n3:9094", ann))
	})
}

func TestADeletedUserOfTheNodesKeepsItsConnections(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := startRevoking(t)
		conn := r.logIn("n3:9094", scram.Auth{User: "node", Pass: "p"}.AsSha256Mechanism())
		sessions, err := r.admin.DescribeSessions(r.Context(), "node")
		if err != nil || !sessions.IsNodeLogin || sessions.Revocable > 0 {
			t.Errorf("the sessions are %+v, %v", sessions, err)
		}
		r.delete("node", "")
		r.wantOpen("between nodes", true, conn)
		for _, id := range []int32{1, 3} {
			if len(r.Node(id).Logged("nodes are logged in with a revoked credential")) != 1 {
				t.Errorf("node %d has not warned once", id)
			}
		}
		r.create("node", config.ScramSHA256)
	})
}
