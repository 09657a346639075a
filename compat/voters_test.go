package compat_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

// TestVotersByKafkasTool uses Apache Kafka's quorum tool to add a controller and to remove voters,
// including the leader. The results must be the same with Apache Kafka's controllers and with
// Ottla's.
func TestVotersByKafkasTool(t *testing.T) {
	fullOnly(t)
	var first string
	for _, kind := range []string{"kafka", "ottla"} {
		if run.target == "kafka" && kind == "ottla" {
			continue
		}
		said := votersByTool(t, kind)
		if first == "" {
			first = said
		} else if said != first {
			t.Errorf("with %s:\n%s\nwith Apache Kafka:\n%s", kind, said, first)
		}
	}
}

// replicaKeys matches the list of voters in an Apache Kafka error message.
var replicaKeys = regexp.MustCompile(`\[ReplicaKey\([^]]*\]`)

func votersByTool(t *testing.T, kind string) string {
	home := newBrokerIn(t, kind, dynamicQuorum)
	more := newController(t, home, 2)
	awaitObserver(t, home)
	var said strings.Builder
	ids := membersOf(t, home)
	step := func(args ...string) {
		t.Helper()
		text := kafkaTool(t, "MetadataQuorumCommand").combinedOutput(t, "", args...) // the output shows whether it succeeded
		for id, dir := range ids {
			text = strings.ReplaceAll(text, dir, fmt.Sprintf("(directory of %d)", id))
		}
		text = strings.ReplaceAll(text, home.Dir, "(folder)")
		text = regexp.MustCompile(`localhost:\d+|127\.0\.0\.1:\d+|port=\d+`).ReplaceAllString(text, "(address)")
		text = replicaKeys.ReplaceAllStringFunc(text, func(set string) string { // Kafka lists the voters in hash set order
			keys := strings.Split(strings.Trim(set, "[]"), ", ReplicaKey")
			for i := range keys {
				keys[i] = strings.TrimPrefix(keys[i], "ReplicaKey")
			}
			slices.Sort(keys)
			return fmt.Sprint(keys)
		})
		for line := range strings.Lines(text) {
			if strings.TrimSpace(line) != "" && !strings.Contains(line, "\tat ") {
				said.WriteString(line)
			}
		}
		var voters []int32
		wait.For(t, "the voters", func() (err error) { // Apache Kafka's broker is slow to find a new quorum leader
			voters, err = votersOf(home)
			return err
		})
		fmt.Fprintln(&said, "voters:", voters)
	}
	step("--bootstrap-server", home.Addr, "--command-config", more.Properties, "add-controller")
	step("--bootstrap-server", home.Addr, "--command-config", more.Properties, "add-controller")
	step(
		"--bootstrap-server", home.Addr, "remove-controller", "--controller-id", "2",
		"--controller-directory-id", ids[1],
	)
	step(
		"--bootstrap-controller", more.Addr, "remove-controller", "--controller-id", "2",
		"--controller-directory-id", ids[2],
	)
	same := said.String()
	if kind == "ottla" { // in Apache Kafka, a broker whose co-located controller was removed does not find the new leader
		step("--bootstrap-server", home.Addr, "--command-config", more.Properties, "add-controller")
		// the current leader
		step(
			"--bootstrap-server", home.Addr, "remove-controller", "--controller-id", "1",
			"--controller-directory-id", ids[1],
		)
		if voters, err := votersOf(home); err != nil || fmt.Sprint(voters) != "[2]" {
			t.Errorf("after the leader was removed: voters %v, %v", voters, err)
		}
	}
	home.createTopic(t, "led-by-two", 1)
	home.stop(t)
	more.stop(t)
	t.Log(said.String())
	return same
}

// newController adds a controller-only node that finds the quorum through
// controller.quorum.bootstrap.servers. Its addr is its controller listener.
func newController(t *testing.T, home *broker, id int) *broker {
	t.Helper()
	text, err := os.ReadFile(home.Properties)
	if err != nil {
		t.Fatal(err)
	}
	b := newNode(t, home.kind, testbed.FreeAddr(t))
	var lines []string
	for line := range strings.Lines(string(text)) {
		switch key, value, _ := strings.Cut(line, "="); key {
		case "process.roles":
			line = "process.roles=controller\n"
		case "node.id":
			line = fmt.Sprintf("node.id=%d\n", id)
		case "listeners":
			line = "listeners=CONTROLLER://" + b.Addr + "\n"
		case "log.dirs":
			line = "log.dirs=" + b.Data + "\n"
		case "controller.quorum.bootstrap.servers":
			line = key + "=" + strings.TrimSpace(value) + "," + b.Addr + "\n"
		}
		lines = append(lines, line)
	}
	if err := os.WriteFile(b.Properties, []byte(strings.Join(lines, "")), 0o644); err != nil {
		t.Fatal(err)
	}
	cluster := ask[*kmsg.DescribeClusterResponse](t, home, kmsg.NewPtrDescribeClusterRequest()).ClusterID
	if b.kind == "kafka" {
		formatAs(t, cluster, b, "--no-initial-controllers")
	} else {
		output(t, testbed.CoreOttla(t), "storage", "format", "--no-initial-controllers", "-t", cluster,
			"-c", b.Properties)
	}
	b.launch(t)
	b.AwaitListener(t, b.Addr)
	return b
}

// awaitObserver waits until controller 2 is an observer and has caught up.
func awaitObserver(t *testing.T, b *broker) {
	t.Helper()
	wait.For(t, "the observer to catch up", func() error {
		p := quorumOf(t, b)
		for _, o := range p.Observers {
			if o.ReplicaID == 2 && o.LastCaughtUpTimestamp > 0 {
				return nil
			}
		}
		return fmt.Errorf("observers %v, want 2 with all of the log", p.Observers)
	})
}

// votersOf returns the voter IDs that a broker reports.
func votersOf(b *broker) (voters []int32, err error) {
	cl, err := kgo.NewClient(kgo.SeedBrokers(b.Addr))
	if err != nil {
		return nil, err
	}
	defer cl.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	resp, err := describeQuorum().RequestWith(ctx, cl)
	if err == nil {
		err = kerrOf(resp.ErrorCode)
	}
	if err != nil {
		return nil, err
	}
	for _, v := range resp.Topics[0].Partitions[0].CurrentVoters {
		voters = append(voters, v.ReplicaID)
	}
	return voters, kerrOf(resp.Topics[0].Partitions[0].ErrorCode)
}

// membersOf returns the directory IDs of voters and observers.
func membersOf(t *testing.T, b *broker) map[int32]string {
	t.Helper()
	out := map[int32]string{}
	p := quorumOf(t, b)
	for _, v := range append(p.CurrentVoters, p.Observers...) {
		out[v.ReplicaID] = model.UUID(v.ReplicaDirectoryID).String()
	}
	return out
}

func quorumOf(t *testing.T, b *broker) *kmsg.DescribeQuorumResponseTopicPartition {
	t.Helper()
	return &ask[*kmsg.DescribeQuorumResponse](t, b, describeQuorum()).Topics[0].Partitions[0]
}

func describeQuorum() *kmsg.DescribeQuorumRequest {
	req := kmsg.NewPtrDescribeQuorumRequest()
	topic := kmsg.NewDescribeQuorumRequestTopic()
	topic.Topic = "__cluster_metadata"
	topic.Partitions = []kmsg.DescribeQuorumRequestTopicPartition{{Partition: 0}}
	req.Topics = append(req.Topics, topic)
	return req
}

// TestKafkasDumpReadsVoters has Apache Kafka's dump tool read the metadata log and the
// snapshots of a quorum whose voters have changed.
func TestKafkasDumpReadsVoters(t *testing.T) {
	fullOnly(t)
	if run.target != "ottla" {
		t.Skip("the files are Ottla's here")
	}
	home := newBrokerIn(t, "ottla", dynamicQuorum, "metadata.log.max.record.bytes.between.snapshots=3000")
	more := newController(t, home, 2)
	awaitObserver(t, home)
	wait.For(t, "the new voter", func() error {
		req := kmsg.NewPtrAddRaftVoterRequest()
		req.VoterID = 2
		req.TimeoutMillis = 10000
		for _, o := range quorumOf(t, home).Observers {
			req.VoterDirectoryID = o.ReplicaDirectoryID
		}
		l := kmsg.NewAddRaftVoterRequestListener()
		l.Name = "CONTROLLER"
		l.Host = "127.0.0.1"
		_, _ = fmt.Sscanf(more.Addr[strings.LastIndexByte(more.Addr, ':')+1:], "%d", &l.Port)
		req.Listeners = append(req.Listeners, l)
		return kerrOf(ask[*kmsg.AddRaftVoterResponse](t, home, req).ErrorCode)
	})
	for i := range 6 {
		home.createTopic(t, fmt.Sprint("t", i), 40)
	}
	more.stop(t)
	home.stop(t)
	for _, b := range []*broker{home, more} {
		dir := filepath.Join(b.Data, "__cluster_metadata-0")
		files, err := filepath.Glob(filepath.Join(dir, "*.log"))
		if err != nil {
			t.Fatal(err)
		}
		snaps, _ := filepath.Glob(filepath.Join(dir, "*.checkpoint"))
		text := kafkaTool(t, "DumpLogSegments").run(t, "--cluster-metadata-decoder",
			"--files", strings.Join(append(files, snaps...), ","))
		if n := strings.Count(text, "KRaftVoters"); n == 0 || len(snaps) == 0 {
			t.Errorf("%d snapshots, voters named %d times:\n%.2000s", len(snaps), n, text)
		}
		if strings.Contains(text, "could not be decoded") || strings.Contains(text, "Exception") {
			t.Errorf("%s", text)
		}
	}
}
