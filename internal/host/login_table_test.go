package host

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/golang-jwt/jwt/v5"
	"github.com/jackc/pgx/v5"
	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/sql/pgwire"
	"ottla.dev/ottla/internal/test/suite"
)

// This file checks each cell of the table of services and logins in docs/users/security-reference.md.

// The columns of the table.
const (
	byPassword    = "Password"
	byToken       = "OAuth token"
	byCertificate = "Client certificate"
)

// An applicant tries to log in. Its password is the first letter of its name.
type applicant struct {
	user, kind string
	isForged   bool // the password is wrong, the token has another audience, or the certificate is missing
}

// The outcomes of a request that only alice may send.
const (
	admitted = "admitted"
	denied   = "denied"
	rejected = "rejected"
)

// A loginNode runs all services. Its user alice is an administrator, and bob has no rights on this machine.
type loginNode struct {
	guardedProxy
	signedOn atomic.Value // the next token of the identity provider
}

func startLoginNode(t *testing.T, more Properties, protocols ...string) *loginNode {
	suite.Slow(t)
	n := new(loginNode)
	provider := httptest.NewServer(http.HandlerFunc(n.serveProvider))
	t.Cleanup(provider.Close)
	if slices.Contains(protocols, "SASL_SSL") {
		more = merged(more, Properties{"ottla.console.oidc.issuer": provider.URL, "ottla.console.oidc.client.id": "c"})
	}
	n.guardedProxy = startGuardedCluster(t, more, protocols...)
	n.createACLs(kadm.NewACLs().Clusters().Allow("User:alice").Operations(kadm.OpAll))
	n.createACLs(kadm.NewACLs().Topics("secret").Allow("User:alice").Operations(kadm.OpAll))
	const https = "https://127.0.0.1:0"
	n.services = n.offer(Properties{
		"ottla.services.enable":   "true",
		"ottla.registry.listener": https,
		"ottla.connect.listener":  https,
		"ottla.rest.listener":     https,
		"ottla.iceberg.listener":  https,
		"ottla.sql.state.dir":     t.TempDir(),
	})
	if len(n.services.missing) > 0 {
		t.Fatalf("services are off: %+v", n.services.missing)
	}
	return n
}

func (n *loginNode) serveProvider(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	switch r.URL.Path {
	case "/authorize":
		http.Redirect(w, r, r.FormValue("redirect_uri")+"?code=c&state="+r.FormValue("state"), http.StatusFound)
	case "/token":
		fmt.Fprintf(w, `{"access_token":%q}`, n.signedOn.Load())
	default:
		fmt.Fprintf(w, `{"issuer":"http://%s","authorization_endpoint":"http://%[1]s/authorize",`+
			`"token_endpoint":"http://%[1]s/token"}`, r.Host)
	}
}

func (p guardedProxy) token(claims jwt.MapClaims) string {
	return strings.TrimPrefix(p.bearer(claims), "Bearer ")
}

// credentials returns a password or a token, and the user of a certificate.
func (n *loginNode) credentials(a applicant) (secret, certificate string) {
	switch {
	case a.kind == byPassword && a.isForged:
		return "wrong", ""
	case a.kind == byPassword:
		return a.user[:1], ""
	case a.kind == byToken && a.isForged:
		return n.token(jwt.MapClaims{"sub": a.user, "aud": "other"}), ""
	case a.kind == byToken:
		return n.token(jwt.MapClaims{"sub": a.user}), ""
	case a.isForged:
		return "", ""
	}
	return "", a.user
}

func (n *loginNode) call(service string, c restClient, method, path, body string) string {
	c.url = n.services.find(service).URL()
	resp := c.request(method, path, "application/json", strings.NewReader(body))
	defer resp.Body.Close()
	switch resp.StatusCode {
	case http.StatusOK, http.StatusConflict: // an earlier login has created the same thing
		return admitted
	case http.StatusForbidden:
		return denied
	case http.StatusUnauthorized:
		return rejected
	}
	return resp.Status
}

func (n *loginNode) overHTTP(service, method, path, body string) func(applicant) string {
	return func(a applicant) string {
		secret, certificate := n.credentials(a)
		authorization := map[string]string{byPassword: basic(a.user + ":" + secret), byToken: "Bearer " + secret}
		return n.call(service, n.from(nearAddress, certificate, authorization[a.kind]), method, path, body)
	}
}

func (n *loginNode) overConsole(a applicant) string {
	secret, certificate := n.credentials(a)
	b := n.browser(certificate)
	b.Get("/login")
	switch a.kind {
	case byPassword:
		b.Post("/login", "user", a.user, "password", secret)
	case byToken:
		n.signedOn.Store(secret)
		b.Get("/login/oidc")
	}
	switch page := b.Get("/topics").HTML; {
	case strings.Contains(page, "<h1>Log in"):
		return rejected
	case strings.Contains(page, "/topics/secret"):
		return admitted
	}
	return denied
}

func (n *loginNode) connectSQL(user, password, certificate string) (*pgx.Conn, error) {
	address := n.services.find("sql").URL()
	if address == "" { // pgx would use the machine's PostgreSQL
		n.t.Fatal("the PostgreSQL listener is off")
	}
	cfg, err := pgx.ParseConfig(address + "?sslmode=require")
	noError(n.t, err)
	cfg.User = user
	cfg.Password = password
	cfg.TLSConfig = n.clientTLS(certificate)
	conn, err := pgx.ConnectConfig(n.t.Context(), cfg)
	if err == nil {
		n.t.Cleanup(func() { conn.Close(context.Background()) })
	}
	return conn, err
}

func (n *loginNode) overPostgres(a applicant) string {
	secret, certificate := n.credentials(a)
	user := a.user
	if a.kind == byToken {
		user = pgwire.TokenUser
	}
	conn, err := n.connectSQL(user, secret, certificate)
	if err == nil {
		noError(n.t, conn.QueryRow(n.t.Context(), "SELECT current_user").Scan(&user))
		_, err = conn.Exec(n.t.Context(), "SELECT count(*) FROM secret")
	}
	switch code := sqlstate.Of(err); {
	case code == sqlstate.InvalidPassword, code == sqlstate.InvalidAuthorization:
		return rejected
	case user != a.user:
		return "the user " + user
	case code == sqlstate.UndefinedTable:
		return denied
	case err != nil:
		return err.Error()
	}
	return admitted
}

// rows returns a request for each row of the table.
func (n *loginNode) rows() map[string]func(applicant) string {
	const post = http.MethodPost
	return map[string]func(applicant) string{
		"Schema registry": n.overHTTP("registry", post, "/subjects/secret-value/versions", `{"schema":"\"int\""}`),
		"Connect":         n.overHTTP("connect", http.MethodGet, "/connectors?expand=info", ""),
		"REST proxy":      n.overHTTP(restName, post, "/topics/secret", `{"records":[{"value":1}]}`),
		"Iceberg catalog": n.overHTTP(catalogName, post, "/v1/namespaces", `{"namespace":["db"]}`),

		"Console, with its SQL editor": n.overConsole,
		"PostgreSQL listener":          n.overPostgres,
	}
}

func documentedServices(t *testing.T) (names []string) {
	page, err := os.ReadFile("../../docs/users/security-reference.md")
	noError(t, err)
	head := strings.Join([]string{"| Service", byPassword, byToken, byCertificate}, " | ") + " |\n|---|---|---|---|\n"
	_, table, _ := strings.Cut(string(page), head)
	table, _, _ = strings.Cut(table, "\n\n")
	for row := range strings.Lines(table) {
		names = append(names, strings.TrimSpace(strings.Split(row, "|")[1]))
	}
	return names
}

func TestEveryServiceTakesTheLoginsOfTheBrokers(t *testing.T) {
	onlyTokens := Properties{"sasl.enabled.mechanisms": "OAUTHBEARER"}
	for name, cluster := range map[string]struct {
		protocols []string
		node      Properties
		kinds     []string
	}{
		"all kinds":               {[]string{"SASL_SSL", "SSL"}, nil, []string{byPassword, byToken, byCertificate}},
		"no certificates":         {[]string{"SASL_SSL"}, nil, []string{byPassword, byToken}},
		"tokens":                  {[]string{"SASL_SSL"}, onlyTokens, []string{byToken}},
		"tokens and certificates": {[]string{"SASL_SSL", "SSL"}, onlyTokens, []string{byToken, byCertificate}},
		"certificates": {
			[]string{"SSL"}, Properties{"listener.name.l0.ssl.client.auth": "required"}, []string{byCertificate},
		},
	} {
		t.Run(name, func(t *testing.T) {
			n := startLoginNode(t, cluster.node, cluster.protocols...)
			rows := n.rows()
			services := documentedServices(t)
			if len(services) != len(rows) {
				t.Fatalf("the table has the services %q", services)
			}
			for _, service := range services {
				expect := func(a applicant, want ...string) {
					if got := rows[service](a); !slices.Contains(want, got) {
						t.Errorf("%s, %+v: got %s, want %s", service, a, got, want)
					}
				}
				for _, kind := range cluster.kinds {
					expect(applicant{"alice", kind, false}, admitted)
					expect(applicant{"bob", kind, false}, denied)
					if len(cluster.kinds) == 1 && kind == byCertificate { // there is no way to ask for a login
						expect(applicant{"alice", kind, true}, rejected, denied)
					} else {
						expect(applicant{"alice", kind, true}, rejected)
					}
				}
				if name == "no certificates" { // although the listener of the nodes would take one
					expect(applicant{"alice", byCertificate, false}, rejected)
				}
			}
		})
	}
}

func TestATokensGroupsCountAtTheCallersAddress(t *testing.T) {
	n := startLoginNode(t, nil, "SASL_SSL")
	n.allowWrites("Group:remote", farAddress)
	member := n.bearer(jwt.MapClaims{"groups": []string{"remote"}})
	for _, tc := range []struct{ address, authorization, want string }{
		{farAddress, member, admitted},
		{nearAddress, member, denied},
		{farAddress, n.bearer(nil), denied},
	} {
		c := n.from(tc.address, "", tc.authorization)
		got := n.call("registry", c, http.MethodPost, "/subjects/open-value/versions", `{"schema":"\"int\""}`)
		if got != tc.want {
			t.Errorf("at %s: got %s, want %s", tc.address, got, tc.want)
		}
	}
}

func TestTheCatalogDoesNotRenewATokenOfTheIdentityProvider(t *testing.T) {
	n := startLoginNode(t, nil, "SASL_SSL")
	const exchange = "grant_type=urn:ietf:params:oauth:grant-type:token-exchange&subject_token="
	c := n.from(nearAddress, "", n.bearer(nil))
	c.url = n.services.find(catalogName).URL()
	form := strings.NewReader(exchange + n.token(nil))
	resp := c.request(http.MethodPost, "/v1/oauth/tokens", "application/x-www-form-urlencoded", form)
	defer resp.Body.Close()
	expectResponse(t, "a renewal", resp.Status, "401")
}

func TestACertificateIsNotEnoughWhereAServiceRequiresBoth(t *testing.T) {
	suite.Slow(t)
	p := startGuardedCluster(t, nil, "SASL_SSL", "SSL")
	file := withRESTFile(t, p.guarded.placed(httpsListener("DIR/ca.pem")))["ottla.rest.config"]
	n := &loginNode{guardedProxy: p}
	n.services = p.offer(Properties{"ottla.services.enable": "true", "ottla.registry.config": file})
	for authorization, want := range map[string]string{"": rejected, basic("alice:a"): admitted} {
		got := n.call("registry", n.from(nearAddress, "service", authorization), http.MethodGet, "/subjects", "")
		if got != want {
			t.Errorf("with %q: got %s, want %s", authorization, got, want)
		}
	}
}

func TestASeparateRegistryTakesTokens(t *testing.T) {
	suite.Slow(t)
	p := startGuardedCluster(t, nil, "SASL_SSL")
	p.setPassword("service", "s")
	servers, err := p.guarded.alone(securities()["SCRAM"].service, StartRegistry)
	noError(t, err)
	c := restClient{visitor: p.guarded.visitor(nearAddress, ""), url: servers[0].URL()}
	foreign := p.bearer(jwt.MapClaims{"iss": "other"})
	for authorization, want := range map[string]string{p.bearer(nil): "200", foreign: "401"} {
		got := c.with("Authorization", authorization).send(http.MethodGet, metricsPath, "json", "")
		expectResponse(t, "a token", got, want)
	}
}
