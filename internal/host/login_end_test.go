package host

import (
	"bufio"
	"crypto/tls"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"
	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/sql/pgwire"
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/wait"
)

// shortLived returns the claims of a token of alice that expires in three to four seconds.
func shortLived() jwt.MapClaims { return jwt.MapClaims{"sub": "alice", "exp": time.Now().Unix() + 4} }

func TestARequestSucceedsOrGets401UntilItsTokenHasExpired(t *testing.T) {
	for _, maxReauth := range []string{"0", "3600000"} { // with a limit, the broker closes the connection at the expiry
		n := startLoginNode(t, Properties{"listener.name.l0.connections.max.reauth.ms": maxReauth}, "SASL_SSL")
		const post = http.MethodPost
		claims := shortLived()
		c := n.from(nearAddress, "", n.bearer(claims))
		requests := [][4]string{
			{restName, post, "/topics/open", `{"records":[{"value":1}]}`},
			{restName, post, "/v3/clusters/c/topics/open/records", `{"value":{"type":"JSON","data":1}}`},
			{restName, http.MethodGet, "/topics", ""},
			{"registry", post, "/subjects/open-value/versions", `{"schema":"\"int\""}`},
		}
		expiry := time.Unix(claims["exp"].(int64), 0)
		wait.Until(t, "the expiry", func() bool {
			hasExpired := time.Now().After(expiry)
			for _, r := range requests {
				got := n.call(r[0], c, r[1], r[2], r[3])
				if got != rejected && (got != admitted || hasExpired) {
					t.Fatalf("%s, %v before the expiry: %s", r[2], time.Until(expiry), got)
				}
			}
			return hasExpired
		})
	}
}

// openStream sends the start of a v3 request and one record, and leaves the body open. It returns a function that waits
// for a line of the response with some text.
func (p guardedProxy) openStream(header string) (await func(text string)) {
	address := strings.TrimPrefix(p.services.find(restName).URL(), "https://")
	conn, err := tls.Dial("tcp", address, p.clientTLS(""))
	noError(p.t, err)
	p.t.Cleanup(func() { conn.Close() })
	noError(p.t, conn.SetDeadline(time.Now().Add(20*time.Second))) // before the server's own timeouts
	const record = `{"value":{"type":"JSON","data":1}}`
	_, err = fmt.Fprintf(conn, "POST /v3/clusters/c/topics/open/records HTTP/1.1\r\nHost: %s\r\n%s\r\n"+
		"Content-Type: application/json\r\nTransfer-Encoding: chunked\r\n\r\n%x\r\n%s\r\n",
		address, header, len(record), record)
	noError(p.t, err)
	lines := bufio.NewScanner(conn)
	return func(text string) {
		p.t.Helper()
		for lines.Scan() {
			if strings.Contains(lines.Text(), text) {
				return
			}
		}
		p.t.Fatalf("the stream has not returned %q: %v", text, lines.Err())
	}
}

func TestAStreamIsToldAtOnceThatItHasNoLogin(t *testing.T) {
	suite.Slow(t)
	p := startGuardedProxy(t, "none", "SASL_SSL")
	const authorization = "Authorization: "
	p.openStream(authorization + basic("alice:wrong"))("401 Unauthorized")
	p.openStream(authorization + p.bearer(jwt.MapClaims{"exp": 1}))("401 Unauthorized")
	p.openStream("Origin: http://other.example")("403 Forbidden")

	await := p.openStream(authorization + p.bearer(shortLived()))
	await(`"error_code":200`)
	await("the token has expired")

	await = p.openStream(authorization + basic("alice:a"))
	await(`"error_code":200`)
	deleteUser(t, p.admin, "alice")
	await(`"error_code":40101`)
}

func TestAPollEndsWithItsTokenAndContinuesWithTheNext(t *testing.T) {
	suite.Slow(t)
	p := startGuardedProxy(t, "none", "SASL_SSL")
	p.createACLs(kadm.NewACLs().Allow("User:alice").Operations(kadm.OpRead).Topics("open").Groups("g"))
	const instance = "/consumers/g/instances/c"
	const poll = instance + "/records?timeout=20000"
	c := p.from(nearAddress, "", p.bearer(shortLived()))
	const options = `{"name":"c","format":"json","auto.offset.reset":"earliest"}`
	expectResponse(t, "a new consumer", c.send("POST", "/consumers/g", "json", options), "200")
	expectResponse(t, "subscribing", c.send("POST", instance+"/subscription", "json", `{"topics":["open"]}`), "204")
	expectResponse(t, "a waiting poll", c.send("GET", poll, "json", ""), "401 Unauthorized Bearer.*expired")

	c = p.from(nearAddress, "", p.bearer(jwt.MapClaims{"sub": "alice"}))
	expectResponse(t, "a write", c.produce("open"), "200")
	expectResponse(t, "the next poll", c.send("GET", poll, "json", ""), `200.*"offset":0`)
}

func TestAPostgreSQLConnectionEndsWithItsToken(t *testing.T) {
	n := startLoginNode(t, nil, "SASL_SSL")
	conn, err := n.connectSQL(pgwire.TokenUser, n.token(shortLived()), "")
	noError(t, err)
	wait.Until(t, "the end of the connection", func() bool {
		_, err = conn.Exec(t.Context(), "SELECT 1")
		return err != nil
	})
	if sqlstate.Of(err) != sqlstate.AdminShutdown || !strings.Contains(err.Error(), "token has expired") {
		t.Errorf("the connection has ended with %v", err)
	}
}
