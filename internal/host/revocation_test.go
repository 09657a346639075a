package host

import (
	"net/http"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/test/wait"
)

func deleteUser(t *testing.T, adm *kadm.Client, user string) {
	deleted, err := adm.AlterUserSCRAMs(t.Context(), []kadm.DeleteSCRAM{{User: user, Mechanism: kadm.ScramSha256}}, nil)
	noError(t, err)
	noError(t, deleted.Error())
}

func createUser(t *testing.T, adm *kadm.Client, user, password string) {
	created, err := adm.AlterUserSCRAMs(t.Context(), nil, []kadm.UpsertSCRAM{
		{User: user, Mechanism: kadm.ScramSha256, Iterations: 4096, Password: password},
	})
	noError(t, err)
	noError(t, created.Error())
}

// The user gets the same password again, so no later check of the password can end the session.
func TestADeletedUserLosesItsConsoleSession(t *testing.T) {
	n, adm := startSecureNode(t, nil)
	createUser(t, adm, "alice", "scram-password")
	byCertificate := n.browser("alice")
	byPlain := n.browser("")
	bySCRAM := n.browser("")
	byPlain.Get("/login")
	byPlain.Post("/login", "user", "alice", "password", "plain-password").Has("Overview")
	bySCRAM.Get("/login")
	bySCRAM.Post("/login", "user", "alice", "password", "scram-password").Has("Overview")

	deleteUser(t, adm, "alice")
	createUser(t, adm, "alice", "scram-password")
	bySCRAM.Get("/topics/open").Has("Log in").Lacks("for-all")
	byPlain.Get("/topics/open").Has("for-all")
	byCertificate.Get("/topics/open").Has("for-all")
}

func TestADeletedUserLosesItsPostgreSQLConnection(t *testing.T) {
	n := startSecuredNode(t)
	addr := n.listen(nil)
	alice, err := logInSQL(t, addr, "alice", "secret", "disable")
	noError(t, err)
	other, err := logInSQL(t, addr, otherUser, "secret", "disable")
	noError(t, err)

	deleteUser(t, n.admin, "alice")
	createUser(t, n.admin, "alice", "secret")
	if _, err := alice.Exec(t.Context(), "SELECT 1"); sqlstate.Of(err) != sqlstate.AdminShutdown {
		t.Errorf("the deleted user's query has returned %v", err)
	}
	_, err = other.Exec(t.Context(), "SELECT 1")
	noError(t, err)
}

func TestADeletedUserLosesItsCachedHTTPLoginAndItsPoll(t *testing.T) {
	p := startGuardedProxy(t, "none", "SASL_SSL")
	callers, err := newRESTCallers(Properties{"ottla.rest.authentication.cache.ms": "3600000"},
		Launch{node: &p.host, Log: p.host.Log})
	noError(t, err)
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "/", nil)
	noError(t, err)
	request.SetBasicAuth("alice", "a")
	ended := make(chan struct{})
	_, err = callers.identifyUntilEnd(request, func(error) { close(ended) })
	noError(t, err)

	deleteUser(t, p.admin, "alice")
	wait.Until(t, "the running request to end", func() bool {
		select {
		case <-ended:
			return true
		default:
			return false
		}
	})
	if _, err := callers.identify(request); err == nil || !strings.Contains(err.Error(), "invalid user name") {
		t.Errorf("the next request has returned %v", err)
	}
}
