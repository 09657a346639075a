package cli_test

import (
	"context"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/cli"
	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/test/suite"
)

func TestRebalanceReportsReplicasThatItCannotReplace(t *testing.T) {
	t.Parallel()
	s := oneNode(t, "ottla.rebalance.enable", "false")
	s.start(2)
	s.until("broker list", "(?m)^2.*live")
	s.finds("topic create both -p 1 --replication-factor 2", 0, "created", "")
	s.finds("topic create single -p 2 --replication-factor 1", 0, "created", "")
	s.stop(2)
	s.until("broker list", "(?m)^2.*fenced")
	const reasons = `(?s)first: single-\d\), because there is no leader.*first: both-0\), because there are too few brokers`
	s.finds("broker unregister 2 --execute", 0, "^unregistered", reasons)
	s.until("broker list -o {broker}", "^1\n$")
	s.finds("cluster rebalance", 0, "^$", "^ottla: warning: .*"+reasons)
	s.finds("cluster rebalance --execute", 3, "^$", reasons)
	out, _, _ := s.run("cluster health")
	if !strings.Contains(out, "add a broker") || strings.Contains(out, "rebalance --execute") {
		t.Errorf("cluster health:\n%s", out)
	}
	s.finds("cluster reassign both --replication-factor 1 --execute", 0, "^both\t0\t\\S+\t1\n$", "")
}

func TestALookupOfAMissingTopicDoesNotAffectDescribeCluster(t *testing.T) {
	t.Parallel()
	s := oneNode(t)
	s.finds("topic create t", 0, "created", "")
	client, err := kgo.NewClient(kgo.SeedBrokers(s.nodes[1].Addr("PLAINTEXT")), kgo.MetadataMinAge(time.Minute))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	for range 2 {
		if _, err := admin.New(client, admin.Options{Timeout: time.Minute}).DescribeCluster(t.Context()); err != nil {
			t.Fatal(err)
		}
		if _, err := admin.TopicDetail(t.Context(), kadm.NewClient(client), "nope"); err == nil {
			t.Fatal("topic nope exists")
		}
	}
}

func TestConsumeNamesDoctorIfTheGroupHasNoCoordinator(t *testing.T) {
	suite.Slow(t)
	t.Parallel()
	s := oneNode(t, "offsets.topic.replication.factor", "3")
	s.finds("topic create t", 0, "created", "")
	var out, errs watched
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	wg.Go(func() {
		cli.RunContext(ctx, command.Host{
			Args: []string{"consume", "t", "-g", "g", "--timeout", "3s", "-b", s.nodes[1].Addr("PLAINTEXT")},
			Out:  &out,
			Err:  &errs,
		})
	})
	errs.await(t, "cannot join group g")
	errs.await(t, "`ottla doctor` shows the cause")
}
