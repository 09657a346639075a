package statetopic_test

import (
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/sql/catalog"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/internal/worker/store"
)

// namedWithin is how soon a break and its repair must show, in fake time.
const namedWithin = 30 * time.Second

const noProblem = "<nil>"

func (r *rig) awaitProblem(in instance, want string) {
	r.T.Helper()
	wait.Within(r.T, namedWithin, "the problem", func() error {
		if got := fmt.Sprint(in.problem()); !strings.Contains(got, want) {
			return fmt.Errorf("it is %s, want %s", got, want)
		}
		return nil
	})
}

func (r *rig) staysHealthy(in instance, d time.Duration) {
	r.T.Helper()
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(time.Second) {
		r.must(in.problem())
	}
}

func withAuthorizer() memcluster.Props {
	return memcluster.Props{
		"authorizer.class.name": config.StandardAuthorizer, "allow.everyone.if.no.acl.found": "true",
	}
}

func TestAnUnusableTopicIsAProblemUntilItIsRepaired(t *testing.T) {
	forEach(t, withAuthorizer(), func(_ *testing.T, r *rig) {
		running := r.start("first")
		settle()
		expect := func(want string, repair func()) {
			r.awaitProblem(running, want)
			repair()
			r.awaitProblem(running, noProblem)
		}
		expect("needs Read on topic", r.allow(kadm.NewACLs().Topics(r.service.topic), kadm.OpWrite))
		if r.service.name == "sql" {
			r.service.topic = catalog.ReportTopic // a runner writes no other
		}
		expect("needs Write on topic", r.allow(kadm.NewACLs().Topics(r.service.topic), kadm.OpRead))
		r.set("max.message.bytes", "70")
		expect("cannot write to topic "+r.service.topic, func() { r.set("max.message.bytes", "100000") })

		if r.service.name == "registry" || r.service.name == "iceberg" { // the others work without transactions
			repair := r.allow(kadm.NewACLs().TransactionalIDs("*"), kadm.OpDescribe)
			r.note(running.add("denied"))
			expect("TRANSACTIONAL_ID_AUTHORIZATION_FAILED", repair)
		}
		r.must(running.add("second"))
	})
}

func TestALargeRequestAndAShortOutageAreNoProblem(t *testing.T) {
	forEach(t, nil, func(t *testing.T, r *rig) {
		running := r.start("first")
		r.set("max.message.bytes", "2000")
		var incompressible strings.Builder
		for range 200 {
			incompressible.WriteString(rand.Text())
		}
		if running.add("n"+incompressible.String()) == nil {
			t.Fatal("the large request has succeeded")
		}
		r.staysHealthy(running, namedWithin)
		r.Stop(r.Nodes[0])
		r.staysHealthy(running, 8*time.Second)
		r.Start(r.Nodes[0])
		r.staysHealthy(running, namedWithin)
	})
}

func TestRunnersCreateTheTopicOfTheirReportsAgain(t *testing.T) {
	runWith(t, services()[2], nil, func(t *testing.T, r *rig) {
		runners := []instance{r.start("first"), r.start()}
		settle()
		r.service.topic = catalog.ReportTopic
		r.deleteTopic()
		settle()
		if r.end() == 0 {
			t.Error("there is no report")
		}
		for _, running := range runners {
			r.staysHealthy(running, namedWithin)
		}

		_, err := r.Admin().DeleteTopics(r.Context(), catalog.Topic, catalog.ReportTopic)
		r.must(err)
		settle()
		if _, exists := r.Nodes[0].Node.Image().Topic(catalog.ReportTopic); exists {
			t.Error("the topic was created without a catalog")
		}
	})
}

func TestAWorkerWritesAgainAfterItsProducerIDWasDenied(t *testing.T) {
	runWith(t, services()[1], withAuthorizer(), func(t *testing.T, r *rig) {
		statuses, err := store.OpenStatuses(r.Context(), r.options(), store.Topic{Name: "connect-status"})
		r.must(err)
		defer statuses.Close()
		write := func() error { return statuses.Track(r.Context(), store.Unit{Connector: "in"}, "orders") }

		r.allow(kadm.NewACLs().Topics("*"), kadm.OpRead)
		r.allow(kadm.NewACLs().Clusters(), kadm.OpAlter)
		if err := write(); !errors.Is(err, kerr.ClusterAuthorizationFailed) {
			t.Fatalf("got %v, want a denied producer ID", err)
		}
		r.allow(kadm.NewACLs().Topics("*"), kadm.OpWrite)
		r.must(write())
	})
}
