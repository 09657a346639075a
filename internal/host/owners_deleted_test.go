package host

import (
	"net/http"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// Another tool deletes the user, so the ACLs stay, and a new user gets the name.
func TestTheWorkOfADeletedUserWaitsForANewOwner(t *testing.T) {
	n := startServingNode(t, "PLAIN")
	n.offer(nil)
	adm := kadm.NewClient(n.root)
	createUser(t, adm, "reader", "first")
	n.grant(kadm.NewACLs().Clusters(), kadm.NewACLs().Groups("*"), kadm.NewACLs().Topics("*"),
		kadm.NewACLs().TransactionalIDs("*"))
	n.produce(rowIn("open"))
	admin := n.user("service", "s")
	adminSQL := n.sqlUser("service", "s")
	n.user("reader", "r").gets("201", http.MethodPut, n.connector("c")+"/config", n.export("c", "open"))
	admin.gets("201", http.MethodPut, n.connector("other")+"/config", n.export("other", "open"))
	n.sqlUser("reader", "r").countInto("mine", "open")
	n.awaitExport("c", `{"x":1}`)
	adminSQL.awaitRow("SELECT n FROM mine", "1", "")

	deleteUser(t, adm, "reader")
	createUser(t, adm, "reader", "second")
	n.awaitStatus(admin, "c", "User:reader has been deleted")
	adminSQL.awaitRow("SHOW QUERIES", "mine", "ALTER QUERY mine OWNER TO CURRENT_USER")
	n.produce(&kgo.Record{Topic: "open", Value: []byte(`{"x":2}`)})
	n.awaitExport("other", `{"x":2}`)
	if got := n.exported("c"); strings.Contains(got, `{"x":2}`) {
		t.Errorf("the deleted user's connector has exported %q", got)
	}

	// The new user of the name can take the work over like anybody else, and it goes on where it has stopped.
	n.user("reader", "r").gets("200", http.MethodPut, n.connector("c")+"/config", n.export("c", "open"))
	n.awaitExport("c", `{"x":2}`)
	_, err := adminSQL.conn.Exec(t.Context(), "ALTER QUERY mine OWNER TO CURRENT_USER")
	noError(t, err)
	adminSQL.awaitRow("SELECT n FROM mine", "2", "")
	adminSQL.awaitRow("SHOW QUERIES", "mine", "User:service at")
}
