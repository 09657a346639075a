package host

import (
	"bufio"
	"crypto/ed25519"
	"encoding/base64"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

// The addresses of callers. The node connects from nearAddress.
const (
	nearAddress = "127.0.0.1"
	farAddress  = "127.0.0.2"
)

// A guardedProxy is the REST proxy of a node with ACLs, and with the topics open and secret.
type guardedProxy struct {
	*offeringNode
	guarded  guardedNode
	services embedded
	admin    *kadm.Client
	issuer   ed25519.PrivateKey
}

// startGuardedProxy adds an inter-broker listener to the listeners with the given protocols.
func startGuardedProxy(t *testing.T, clientAuth string, protocols ...string) guardedProxy {
	p := startGuardedCluster(t, Properties{"listener.name.l0.ssl.client.auth": clientAuth}, protocols...)
	p.services = p.offer(merged(
		Properties{"ottla.services.enable": "true", "ottla.connect.enable": "false", "ottla.sql.enable": "false"},
		withRESTFile(t, p.guarded.placed(Properties{
			"listeners":                          "https://127.0.0.1:0",
			"ottla.rest.authentication.cache.ms": "100",
			"client.security.protocol":           "SSL",
			"client.ssl.keystore.type":           "PEM",
			"client.ssl.keystore.location":       "DIR/service.pem", // a super user, whom the proxy must not use
		}))))
	return p
}

// startGuardedCluster is startGuardedProxy without the services, and with more properties of the node.
func startGuardedCluster(t *testing.T, more Properties, protocols ...string) guardedProxy {
	public, issuer, err := ed25519.GenerateKey(nil)
	noError(t, err)
	keys := filepath.Join(t.TempDir(), "keys.json")
	noError(t, os.WriteFile(keys, fmt.Appendf(nil, `{"keys":[{"kty":"OKP","crv":"Ed25519","x":%q}]}`,
		base64.RawURLEncoding.EncodeToString(public)), 0o600))
	n := startGuardedNode(t, security{protocols: append(protocols, "SSL"), node: merged(Properties{
		"authorizer.class.name":              config.StandardAuthorizer,
		"ssl.client.auth":                    "requested",
		"sasl.enabled.mechanisms":            "SCRAM-SHA-512,SCRAM-SHA-256,OAUTHBEARER",
		"sasl.oauthbearer.jwks.endpoint.url": "file://" + keys,
		"sasl.oauthbearer.expected.issuer":   "issuer",
		"sasl.oauthbearer.expected.audience": "kafka",
		"ottla.oauth.groups.claim":           "groups",
		"group.initial.rebalance.delay.ms":   "0",
		"group.min.session.timeout.ms":       "20000", // above the proxy's default
		"ottla.acl.groups.enable":            "true",
	}, more)})
	p := guardedProxy{offeringNode: &offeringNode{consoleNode: n.consoleNode}, guarded: n, issuer: issuer}
	p.address = "127.0.0.1:0"
	cl, err := kgo.NewClient(n.host.SelfOptions()...)
	noError(t, err)
	t.Cleanup(cl.Close)
	p.admin = kadm.NewClient(cl)
	_, err = p.admin.CreateTopics(t.Context(), 1, 1, nil, "open", "secret")
	noError(t, err)
	p.setPassword("alice", "a")
	p.setPassword("bob", "b")
	p.allowWrites("User:alice", "*")
	p.allowWrites("User:bob", farAddress)
	return p
}

func (p guardedProxy) setPassword(user, password string) {
	upsert := kadm.UpsertSCRAM{User: user, Password: password, Mechanism: kadm.ScramSha256, Iterations: 4096}
	altered, err := p.admin.AlterUserSCRAMs(p.t.Context(), nil, []kadm.UpsertSCRAM{upsert})
	noError(p.t, err)
	noError(p.t, altered.Error())
	noError(p.t, p.CatchUp(p.t.Context()))
}

// allowWrites lets a principal write to the topic open.
func (p guardedProxy) allowWrites(principal, host string) {
	p.createACLs(kadm.NewACLs().Topics("open").Allow(principal).AllowHosts(host).Operations(kadm.OpWrite))
}

func (p guardedProxy) createACLs(acl *kadm.ACLBuilder) {
	created, err := p.admin.CreateACLs(p.t.Context(), acl.ResourcePatternType(kadm.ACLPatternLiteral))
	noError(p.t, err)
	noError(p.t, created[0].Err)
	noError(p.t, p.CatchUp(p.t.Context()))
}

func (p guardedProxy) from(address, certificate, authorization string) restClient {
	c := restClient{visitor: p.guarded.visitor(address, certificate), url: p.services.find(restName).URL()}
	return c.with("Authorization", authorization)
}

func basic(login string) string { return "Basic " + base64.StdEncoding.EncodeToString([]byte(login)) }

// bearer returns a valid token of carol, with some claims replaced.
func (p guardedProxy) bearer(claims jwt.MapClaims) string {
	now := time.Now().Unix()
	all := jwt.MapClaims{"sub": "carol", "iss": "issuer", "aud": "kafka", "iat": now - 60, "exp": now + 3600}
	maps.Copy(all, claims)
	token, err := jwt.NewWithClaims(jwt.SigningMethodEdDSA, all).SignedString(p.issuer)
	noError(p.t, err)
	return "Bearer " + token
}

type callerCase struct{ who, address, certificate, authorization, want string }

// expect writes to open as each caller. No caller may write to secret.
func (p guardedProxy) expect(cases []callerCase) {
	p.t.Helper()
	for _, tc := range cases {
		c := p.from(tc.address, tc.certificate, tc.authorization)
		expectResponse(p.t, tc.who, c.produce("open"), tc.want)
		expectResponse(p.t, tc.who+", to secret", c.produce("secret"), "40[13]")
	}
}

func TestRESTProxyActsAsItsCaller(t *testing.T) {
	p := startGuardedProxy(t, "none", "SASL_SSL", "SSL")
	p.allowWrites("Group:eng", "*")
	p.allowWrites("Group:remote", farAddress)
	p.allowWrites("User:ANONYMOUS", "*")
	eng := p.bearer(jwt.MapClaims{"groups": []string{"eng"}})
	remote := p.bearer(jwt.MapClaims{"groups": []string{"remote"}})
	p.expect([]callerCase{
		{"a guest", nearAddress, "", "", "401 Unauthorized Basic.*40101"},
		{"a password", nearAddress, "", basic("alice:a"), "200"},
		{"a wrong password", nearAddress, "", basic("alice:b"), "401"},
		{"an empty password", nearAddress, "", basic("alice:"), "401"},
		{"a wrong password with a certificate", nearAddress, "alice", basic("alice:b"), "401"},
		{"a password at the ACL's host", farAddress, "", basic("bob:b"), "200"},
		{"a wrong password at the ACL's host", farAddress, "", basic("bob:a"), "401"},
		{"a password at another host", nearAddress, "", basic("bob:b"), "403"},

		{"a certificate", nearAddress, "alice", "", "200"},
		{"a certificate without ACLs", nearAddress, "carol", "", "403"},
		{"a certificate at the ACL's host", farAddress, "bob", "", "200"},
		{"a certificate at another host", nearAddress, "bob", "", "403"},

		{"a token", nearAddress, "", p.bearer(jwt.MapClaims{"sub": "alice"}), "200"},
		{"a token with a group", nearAddress, "", eng, "200"},
		{"the same user without the group", nearAddress, "", p.bearer(nil), "403"},
		{"a group at the ACL's host", farAddress, "", remote, "200"},
		{"a group at another host", nearAddress, "", remote, "403"},
		{"another audience", farAddress, "", p.bearer(jwt.MapClaims{"sub": "bob", "aud": "other"}), "401"},
		{"an expired token", nearAddress, "", p.bearer(jwt.MapClaims{"exp": time.Now().Unix() - 1}), "401.*expired"},
		{"a malformed token", nearAddress, "", "Bearer a.b.c", "401"},
	})
	expectResponse(t, "a probe", p.from(nearAddress, "", "").send(http.MethodGet, "/healthy", "json", ""), "20")

	c := p.from(nearAddress, "", eng)
	expectResponse(t, "a schema for secret", c.produceAvro("secret"), "403")
	expectResponse(t, "a schema for open", c.produceAvro("open"), "200")
	var subjects []string
	registry := strings.Replace(p.services.find("registry").URL(), "//", "//alice:a@", 1)
	testbed.REST{TB: t, URL: registry}.Do(http.MethodGet, "/subjects", nil, &subjects)
	if !slices.Equal(subjects, []string{"open-value"}) {
		t.Errorf("the registry has the subjects %q", subjects)
	}
}

func TestRESTConsumerHasTheRightsOfEachRequest(t *testing.T) {
	p := startGuardedProxy(t, "none", "SASL_SSL")
	reads := func(principal string) *kadm.ACLBuilder {
		return kadm.NewACLs().Allow(principal).Operations(kadm.OpRead)
	}
	p.createACLs(reads("Group:topic").Topics("open"))
	p.createACLs(reads("Group:group").Groups("g"))
	p.createACLs(reads("Group:remote").Topics("open").Groups("g").AllowHosts(farAddress))
	carol := func(address string, groups ...string) restClient {
		return p.from(address, "", p.bearer(jwt.MapClaims{"groups": groups}))
	}
	const instance = "/consumers/g/instances/c"
	alice := p.from(nearAddress, "", basic("alice:a"))
	first := carol(nearAddress, "topic", "group")
	const options = `{"name":"c","format":"json","auto.offset.reset":"earliest"}`
	expectResponse(t, "a new consumer", first.send("POST", "/consumers/g", "json", options), "200")
	expectResponse(t, "subscribing", first.send("POST", instance+"/subscription", "json", `{"topics":["open"]}`), "204")
	const startsAt = `200[^}]*"offset":`
	for _, tc := range []struct {
		who    string
		client restClient
		want   string
	}{
		{"the first token", first, startsAt + "0"},
		{"a further group", carol(nearAddress, "topic", "group", "extra"), startsAt + "1"},
		{"no right to the group", carol(nearAddress, "topic"), "403.*group g"},
		{"no right to the topic", carol(nearAddress, "group"), "403.*topic open"},
		{"the ACL's host", carol(farAddress, "remote"), startsAt + "2"},
		{"another host", carol(nearAddress, "remote"), "403"},
		{"another user", alice, "404"},
	} {
		expectResponse(t, "a write", alice.produce("open"), "200")
		expectResponse(t, tc.who, tc.client.send("GET", instance+"/records?timeout=20000", "json", ""), tc.want)
	}
	expectResponse(t, "deleting", carol(nearAddress, "extra").send("DELETE", instance, "json", ""), "204")
}

func TestRESTProxyAdmitsWhomTheBrokersAdmit(t *testing.T) {
	for listener, cases := range map[[2]string][]callerCase{
		{"SSL", "requested"}: {
			{"a guest at the ACL's host", farAddress, "", "", "200"},
			{"a guest at another host", nearAddress, "", "", "403"},
			{"a password that no listener checks", nearAddress, "", basic("alice:a"), "403"},
			{"a certificate", nearAddress, "alice", "", "200"},
		},
		{"SSL", "required"}: {
			{"a guest", farAddress, "", "", "401.*certificate"},
			{"a certificate", nearAddress, "alice", "", "200"},
		},
		{"SASL_SSL", "required"}: {
			{"only a password", nearAddress, "", basic("alice:a"), "401.*certificate"},
			{"only a certificate", nearAddress, "alice", "", "401"},
			{"both", nearAddress, "carol", basic("alice:a"), "200"},
		},
	} {
		t.Run(listener[0]+" "+listener[1], func(t *testing.T) {
			p := startGuardedProxy(t, listener[1], listener[0])
			p.allowWrites("User:ANONYMOUS", farAddress)
			p.expect(cases)
		})
	}
}

func TestRESTProxyForgetsRevokedPasswords(t *testing.T) {
	p := startGuardedProxy(t, "none", "SASL_SSL")
	old := p.from(nearAddress, "", basic("alice:a"))
	expectResponse(t, "the first password", old.produce("open"), "200")
	p.setPassword("alice", "new")
	wait.Until(t, "the old password to fail", func() bool { return strings.HasPrefix(old.produce("open"), "401") })

	const record = `{"value":{"type":"JSON","data":1}}` + "\n"
	later, stream := io.Pipe()
	defer stream.Close()
	c := p.from(nearAddress, "", basic("alice:new"))
	resp := c.request(http.MethodPost, "/v3/clusters/"+p.ClusterID().String()+"/topics/open/records",
		"application/json", io.MultiReader(strings.NewReader(record), later))
	defer resp.Body.Close()
	results := bufio.NewScanner(resp.Body)
	succeeds := func() bool { return results.Scan() && strings.Contains(results.Text(), `"error_code":200`) }
	send := func() bool {
		_, err := io.WriteString(stream, record)
		noError(t, err)
		return succeeds()
	}
	if !succeeds() || !send() {
		t.Fatalf("the stream has returned %q", results.Text())
	}

	_, err := p.admin.AlterUserSCRAMs(t.Context(), []kadm.DeleteSCRAM{{User: "alice", Mechanism: kadm.ScramSha256}},
		nil)
	noError(t, err)
	wait.Until(t, "the stream of a deleted user to fail", func() bool { return !send() })
	expectResponse(t, "the stream", results.Text(), ".*40101")
	expectResponse(t, "a deleted user", c.produce("open"), "401")
}
