package catalog

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla"
	"ottla.dev/ottla/internal/client/httpauth"
	"ottla.dev/ottla/internal/test/wait"
)

func (c instance) as(user string) instance {
	return c.with("Authorization", "Basic "+base64.StdEncoding.EncodeToString([]byte(user+":"+user+"-secret")))
}

func (c instance) token(form string) string {
	c.t.Helper()
	var body struct {
		Token string `json:"access_token"`
	}
	check(c.t, json.Unmarshal([]byte(c.form().expect("POST /v1/oauth/tokens", form, 200, `"bearer"`)), &body))
	return body.Token
}

func (c instance) form() instance { return c.with("Content-Type", "application/x-www-form-urlencoded") }

// securedCluster returns the config of a catalog with the users admin, ann and bob, and a function that adds ACLs for
// the topics with a prefix.
func securedCluster(t *testing.T) (Config, func(user, prefix string, operations ...kadm.ACLOperation)) {
	node, err := ottla.Open(t.Context(), ottla.Config{Properties: map[string]string{
		"log.dirs":                       t.TempDir(),
		"listeners":                      "USERS://127.0.0.1:0,PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0",
		"listener.security.protocol.map": "USERS:SASL_PLAINTEXT,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT",
		"inter.broker.listener.name":     "PLAINTEXT",
		"sasl.enabled.mechanisms":        "PLAIN",
		"ottla.http.listener":            "",
		"listener.name.users.plain.sasl.jaas.config": "org.apache.kafka.common.security.plain.PlainLoginModule " +
			`required user_admin="admin-secret" user_ann="ann-secret" user_bob="bob-secret";`,
		"authorizer.class.name":                "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
		"super.users":                          "User:ANONYMOUS;User:admin",
		"transaction.state.log.num.partitions": "1",
	}})
	check(t, err)
	t.Cleanup(func() { check(t, node.Close(context.Background())) })
	cfg := configFor(t.TempDir(), node.Addr("PLAINTEXT"))
	cfg.Users, err = httpauth.NewUsers(httpauth.UsersConfig{
		Servers:    []string{node.Addr("USERS")},
		Mechanisms: []string{"PLAIN"},
		CacheTime:  time.Minute,
	})
	check(t, err)
	admin := newAdmin(t, node.Addr("PLAINTEXT"))
	return cfg, func(user, prefix string, operations ...kadm.ACLOperation) {
		acls := kadm.NewACLs().Allow("User:" + user).AllowHosts("*").Topics(prefix).Operations(operations...)
		_, err := admin.CreateACLs(t.Context(), acls.ResourcePatternType(kadm.ACLPatternPrefixed))
		check(t, err)
		by := caller{users: cfg.Users, Caller: httpauth.Caller{User: user, Password: user + "-secret"}}
		wait.Until(t, "the ACLs apply", func() bool {
			return by.require(t.Context(), onTopic(operations[0], prefix)) == nil
		})
	}
}

func TestATableIsNoWayAroundTheACLsOfItsTopics(t *testing.T) {
	t.Parallel()
	cfg, allow := securedCluster(t)
	c := start(t, cfg)
	admin := c.as("admin")
	ann := c.as("ann")
	bob := c.as("bob")
	c.expect("GET /health", "", 200, "")
	c.expect("GET /v1/config", "", 401, "NotAuthorizedException")
	c.as("eve").expect("GET /v1/namespaces", "", 401, "invalid user name or password")
	ann.expect("POST /v1/namespaces", `{"namespace":["db"]}`, 403, "CREATE on topic iceberg.db. or")

	allow("ann", "iceberg.db.", kadm.OpRead, kadm.OpWrite, kadm.OpCreate, kadm.OpDelete)
	allow("bob", "orders", kadm.OpRead)
	ann.expect("POST /v1/namespaces", `{"namespace":["db"]}`, 200, "")
	ann.expect("POST "+tables, table("t"), 200, "")
	ann.expect("POST "+tables+"/s", creation(ann.table("POST "+tables, table("s", `"stage-create":true`)).Metadata),
		200, "")
	ann.expect("POST "+tables, table("x", `"location":"`+cfg.Warehouse.URL+`/x"`), 403, "cannot choose")
	bob.expect("GET "+tables+"/t", "", 403, "READ on topic iceberg.db.t")
	bob.expect("GET "+tables, "", 200, `"identifiers":[]`)

	// Once the table has records of a topic, only that topic's readers have access, even without the property.
	admin.expect("POST "+tables+"/t", setProperty(offsetsPrefix+"sink", offsetsOf("orders")), 200, "")
	held := admin.table("POST "+tables+"/t",
		`{"updates":[{"action":"remove-properties","removals":["ottla.offsets.sink"]}]}`)
	for _, request := range [][2]string{
		{"GET " + tables + "/t", ""},
		{"POST " + tables + "/t", `{}`},
		{"DELETE " + tables + "/t", ""},
		{"POST /v1/tables/rename", rename("t", "mine")},
	} {
		ann.expect(request[0], request[1], 403, "READ on topic orders")
	}
	ann.expect("GET "+tables, "", 200, `"identifiers":[{"namespace":["db"],"name":"s"}]`)
	bob.expect("GET "+tables, "", 200, `"identifiers":[{"namespace":["db"],"name":"t"}]`)
	bob.expect("GET "+tables+"/t", "", 200, "")
	bob.expect("POST "+tables+"/t", setProperty("k", "v"), 403, "WRITE on topic iceberg.db.t")
	bob.expect("DELETE "+tables+"/t", "", 403, "DELETE on topic iceberg.db.t")
	admin.expect("POST "+tables+"/t", setProperty(offsetsPrefix+"other", offsetsOf("payments")), 200, "")
	bob.expect("GET "+tables+"/t", "", 403, "READ on topic payments")

	// Nor do the files of a dropped table become available.
	admin.expect("DELETE "+tables+"/t", "", 204, "")
	ann.expect("POST /v1/namespaces/db/register", register("t", held.MetadataLocation), 403, "ALTER on the cluster")
	ann.expect("POST "+tables+"/t", creation(held.Metadata), 403, "cannot choose")
}

func TestTokens(t *testing.T) {
	t.Parallel()
	cfg, _ := securedCluster(t)
	issuer := start(t, cfg)
	other := start(t, cfg)
	const login = "grant_type=client_credentials&client_id=bob&client_secret="
	issuer.form().expect("POST /v1/oauth/tokens", login+"wrong", 401, `"error":"invalid_client"`)
	issuer.form().expect("POST /v1/oauth/tokens", "grant_type=password", 400, "unsupported_grant_type")
	token := issuer.token(login + "bob-secret")
	if raw, _ := base64.RawURLEncoding.DecodeString(token); strings.Contains(string(raw), "secret") {
		t.Error("the token reveals the password")
	}
	for _, token := range []string{
		token,
		issuer.as("bob").token("grant_type=client_credentials"),
		other.token("grant_type=" + exchangeGrant + "&subject_token=" + token),
	} {
		other.with("Authorization", "Bearer "+token).
			expect("POST /v1/namespaces", `{"namespace":["db"]}`, 403, "User bob")
	}
	other.with("Authorization", "Bearer "+token[4:]).expect("GET /v1/config", "", 401, "has not issued")

	h := issuer.opened().store.header()
	if _, err := h.openToken(token, time.Now().Add(tokenLifetime)); !errors.Is(err, errUnauthenticated) {
		t.Errorf("after the token's lifetime: %v", err)
	}
	// A token whose password the cluster does not accept is useless, even if it has the right seal.
	outdated, err := h.sealToken(claims{User: "admin", Password: "earlier", Expires: time.Now().Add(time.Hour).Unix()})
	check(t, err)
	other.with("Authorization", "Bearer "+outdated).expect("GET /v1/config", "", 401, "invalid user name or password")
}
