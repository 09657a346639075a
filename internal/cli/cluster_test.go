package cli_test

import (
	"bytes"
	"context"
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla"
	"ottla.dev/ottla/internal/cli"
	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/test/wait"
)

// testCluster is a cluster of in-process nodes. The first node is the controller.
type testCluster struct {
	t     *testing.T
	nodes map[int]*ottla.Node
}

func (s *testCluster) start(id int, props ...string) {
	s.t.Helper()
	all := map[string]string{
		"node.id": fmt.Sprint(id), "broker.rack": fmt.Sprint("rack-", id), "ottla.http.listener": "",
		"log.dirs": filepath.Join(s.t.TempDir(), fmt.Sprint(id)), "log.flush.interval.messages": "9223372036854775807",
		"listeners": "PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0", "min.insync.replicas": "1",
	}
	if first := s.nodes[1]; first != nil {
		all["process.roles"] = "broker"
		all["listeners"] = "PLAINTEXT://127.0.0.1:0"
		all["controller.quorum.voters"] = "1@" + first.Addr("CONTROLLER")
	}
	for i := 0; i < len(props); i += 2 {
		all[props[i]] = props[i+1]
	}
	node, err := ottla.Open(context.Background(), ottla.Config{Properties: all})
	if err != nil {
		s.t.Fatal(err)
	}
	s.nodes[id] = node
	s.t.Cleanup(func() { s.stop(id) })
}

func (s *testCluster) stop(id int) {
	if n := s.nodes[id]; n != nil {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		if err := n.Close(ctx); err != nil {
			s.t.Error(err)
		}
		delete(s.nodes, id)
	}
}

// run runs one command and returns its stdout, stderr and exit code.
func (s *testCluster) run(line string) (out, errOutput string, code int) {
	var o, e bytes.Buffer
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	args := strings.Fields(line)
	if !strings.Contains(line, " -b ") {
		args = append(args, "-b", s.nodes[1].Addr("PLAINTEXT"))
	}
	code = cli.RunContext(ctx, command.Host{Args: args, In: strings.NewReader(""), Out: &o, Err: &e})
	return o.String(), e.String(), code
}

// want runs a command and checks its exit code, and that stdout and stderr match the given
// patterns.
func (s *testCluster) want(line string, code int, out, errOutput string) {
	s.t.Helper()
	o, e, got := s.run(line)
	for _, x := range []struct{ got, want string }{{o, out}, {e, errOutput}} {
		if !regexp.MustCompile("(?s)^(?:" + x.want + ")$").MatchString(x.got) {
			s.t.Errorf("%s: printed\n%s\nwant\n%s", line, x.got, x.want)
		}
	}
	if got != code {
		s.t.Errorf("%s: exit code %d, want %d\n%s%s", line, got, code, o, e)
	}
}

// eventually repeats a command until its stdout matches the pattern.
func (s *testCluster) eventually(line, out string) {
	s.t.Helper()
	pattern := regexp.MustCompile("(?s)^(?:" + out + ")$")
	wait.For(s.t, line, func() error {
		if stdout, stderr, _ := s.run(line); !pattern.MatchString(stdout) {
			return fmt.Errorf("it printed\n%s%s\nwant\n%s", stdout, stderr, out)
		}
		return nil
	})
}

// The cluster commands grow a cluster from one broker to three, and shrink it again.
func TestClusterCommands(t *testing.T) {
	s := &testCluster{t: t, nodes: map[int]*ottla.Node{}}
	s.start(1)
	s.run("topic create orders --partitions 6 --replication-factor 1")
	s.want(
		"cluster status",
		0,
		`broker\t1\t127\.0\.0\.1:\d+\track-1\tlive\t-\t6\t6\t6\t0\ncontroller\t1\tactive\t0\t0\n`,
		"",
	)
	s.want("cluster health", 0, `the cluster is healthy: 1 broker, 6 partitions\n`, "")
	s.eventually("cluster health --all",
		`(working\tlistener\t\w+\t1\t127\.0\.0\.1:\d+\n){2,3}(idle\tcoordinator\t\w+\t1\t__\w+\n){3}`)
	s.want(
		"cluster restart-check 1",
		3,
		`bad\t6 partitions would have no in-sync replica \(first: orders-0\); wait until .*\n`,
		"ottla: node 1 should not be stopped now\n",
	)

	// A new broker automatically receives its share of the replicas.
	s.start(2)
	s.eventually(
		"cluster status",
		`broker\t1\t\S+\track-1\tlive\t-\t3\t3\t3\t0\nbroker\t2\t\S+\track-2\tlive\t-\t3\t3\t3\t0\ncontroller.*`,
	)
	s.want("cluster rebalance", 0, "",
		"no replicas need to move\ndry run: nothing was changed; add --execute to apply\n")

	// Raise the replication factor with reassign, which works with any Kafka cluster.
	s.want("cluster reassign orders --replication-factor 2", 0, `(orders\t\d\t(1\t1,2|2\t2,1)\n){6}`, "dry run.*")
	s.want("cluster reassign orders --replication-factor 2 --execute",
		0, `(orders\t.*\n){6}`, `.*6 of 6 partitions moved, 0 in progress\n`)
	s.eventually("cluster restart-check 2", "node 2 may be stopped\n")
	s.want("cluster reassign orders --replication-factor 3",
		1, "", `ottla: orders-0 cannot have 3 replicas: the number of available brokers is 2\n`)
	s.want("cluster reassign orders --partition 0,7 --to 2",
		1, "", `ottla: topic orders does not have all of the partitions 0,7\n`)
	s.want("cluster reassign orders --to 2,9", 1, "", `ottla: broker 9 does not exist; registered brokers: 1,2\n`)
	s.want("cluster reassign orders", 2, "", `ottla: specify exactly one of .*\n`)
	s.want("cluster reassign orders --cancel", 0, "", `no replicas need to move.*`)

	// Draining moves all replicas off a broker, or reports that there are too few other brokers.
	s.want("cluster drain 2", 0, "", `6 replicas cannot be moved now.*`)
	s.want("cluster drain 2 --execute",
		3, "", `0 of 6 partitions moved, 0 in progress\nottla: 6 replicas cannot be moved now.*`)
	s.want("cluster add 2 --execute", 0, "", `.*`)
	s.start(3)
	s.eventually("cluster status", `.*broker\t3\t\S+\track-3\tlive\t-\t4\t.*`) // and the broker's fill task has finished
	s.want("cluster drain 2 --execute",
		0, `(orders\t\d\t\S+\t(1,3|3,1)\n)+`, `.*(\d) of \d partitions moved, 0 in progress\n`)
	s.want("cluster status", 0, `broker\t1\t.*\nbroker\t2\t\S+\track-2\tlive\tdrain\t0\t0\t0\t0\nbroker\t3.*`, "")
	s.want("cluster restart-check 2", 0, "node 2 may be stopped\n", "")
	s.want("cluster add 2 --execute", 0, `(orders\t.*\n)+`, `.*partitions? moved, 0 in progress\n`)
	s.eventually("cluster status", `.*broker\t2\t\S+\track-2\tlive\t-\t4\t.*`)

	// The health check reports a stopped broker.
	s.stop(3)
	s.eventually(
		"cluster health",
		`(warn\t.*\n)*warn\tbroker 3 at \S+ is fenced: it is registered but not serving clients; .*\n`,
	)
	s.want("cluster restart-check 3", 0, `.*`, "")
	s.want("cluster drain 3", 1, "", `ottla: broker 3 is fenced.*\n`)
	s.want("cluster drain 9", 1, "", `ottla: broker 9 does not exist; registered brokers: 1,2,3\n`)

	// After a permanently lost broker is unregistered, its replicas move to the other brokers.
	cl, err := kgo.NewClient(kgo.SeedBrokers(s.nodes[1].Addr("PLAINTEXT")))
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	lost := kmsg.NewPtrUnregisterBrokerRequest()
	lost.BrokerID = 3
	if resp, err := lost.RequestWith(context.Background(), cl); err != nil || resp.ErrorCode != 0 {
		t.Fatalf("unregistering broker 3: %+v, %v", resp, err)
	}
	s.eventually("cluster health", `(warn\t.*\n)*warn\t\d partitions with replicas on unregistered brokers.*`)
	s.want("cluster rebalance --execute", 0, `(orders\t.*\n)+`, `.*partitions moved, 0 in progress\n`)
	s.want(
		"cluster status",
		0,
		`broker\t1\t\S+\track-1\tlive\t-\t6\t\d\t3\t0\nbroker\t2\t\S+\track-2\tlive\t-\t6\t\d\t3\t0\ncontroller.*`,
		"",
	)
}
