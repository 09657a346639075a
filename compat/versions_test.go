package compat_test

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

// levelsOf returns the finalized metadata.version that each node reports.
func levelsOf(nodes []*broker) (out []int16, err error) {
	for _, b := range nodes {
		cl, err := kgo.NewClient(kgo.SeedBrokers(b.Addr))
		if err != nil {
			return nil, err
		}
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		req := kmsg.NewPtrApiVersionsRequest()
		req.ClientSoftwareName = "compat"
		req.ClientSoftwareVersion = "1"
		resp, err := req.RequestWith(ctx, cl)
		cancel()
		cl.Close()
		if err != nil {
			return nil, err
		}
		for _, f := range resp.FinalizedFeatures {
			if f.Name == "metadata.version" {
				out = append(out, f.MaxVersionLevel)
			}
		}
	}
	return out, nil
}

// atLevel waits until all nodes report the given metadata.version.
func atLevel(t *testing.T, nodes []*broker, want int16) {
	t.Helper()
	wait.For(t, "metadata.version", func() error {
		got, err := levelsOf(nodes)
		if err == nil && !slices.Equal(got, slices.Repeat([]int16{want}, len(nodes))) {
			err = fmt.Errorf("metadata.version is %v at the nodes, want %d", got, want)
		}
		return err
	})
}

// newClusterAt creates a cluster whose log directories Apache Kafka has formatted for the given
// release.
func newClusterAt(t *testing.T, release, exe string) []*broker {
	t.Helper()
	nodes := prepareCluster(t, 3, nil, "log.segment.bytes=4194304",
		"log.retention.ms=-1", "metadata.log.max.record.bytes.between.snapshots=4000")
	for _, b := range nodes {
		formatKafka(t, b, "--release-version", release)
		b.exe = exe
	}
	launchAll(t, nodes)
	return nodes
}

// A rolling upgrade from the latest release to this version, and a rolling downgrade, lose no
// acknowledged record under load. During them, Kafka's tool raises and lowers metadata.version
// according to Kafka's rules.
func TestTwoVersionsSideBySide(t *testing.T) {
	fullOnly(t)
	if run.target != "ottla" {
		t.Skip("this is about versions of Ottla")
	}
	upgradeUnderLoad(t, testbed.OttlaAt(t, cmp.Or(os.Getenv("OTTLA_COMPAT_OLD"), testbed.LatestRelease())))
}

// upgradeUnderLoad starts a cluster of the program old, and replaces its nodes in both directions.
func upgradeUnderLoad(t *testing.T, old string) {
	nodes := newClusterAt(t, "4.0-IV3", old)
	tool := &peerBroker{broker: nodes[0], cluster: kafkaCluster, listeners: map[string]string{"broker": nodes[0].Addr}}
	features := func(want int16, said string, args ...string) {
		t.Helper()
		tool.broker = nodes[2]
		tool.listeners["broker"] = nodes[2].Addr
		text := tool.tool(t, "FeatureCommand --bootstrap-server $broker "+strings.Join(args, " "))
		if !strings.Contains(text, said) {
			t.Errorf("%v printed: %s", args, text)
		}
		atLevel(t, nodes, want)
	}
	atLevel(t, nodes, 25)

	seed := faultSeed(t)
	ledgers := []*ledger{newLedger("once", true), newLedger("atleastonce", false)}
	topics := []string{"once", "atleastonce"}
	for _, topic := range topics {
		replicated(t, nodes, topic, killPartitions)
	}
	stop := work(t, seed, ledgers, kgo.AllISRAcks(), nodes[0].Addr, seeds(nodes))
	goesOn := func() { awaitAcks(t, ledgers, 200) }
	replace := func(b *broker, exe string, end func()) {
		t.Helper()
		end()
		b.exe = exe
		launchAll(t, []*broker{b})
		inSync(t, nodes, topics...)
		goesOn()
	}
	goesOn()
	features(26, "was upgraded", "upgrade", "--feature", "metadata.version=26")
	for i, b := range nodes { // change the level with one, two and three upgraded nodes
		replace(b, "", func() { b.stop(t) })
		up := []int16{29, 27, 28}[i]
		down := []int16{25, 26, 29}[i]
		features(up, "was upgraded", "upgrade", "--feature", fmt.Sprint("metadata.version=", up))
		if down < up {
			features(down, "was downgraded", "downgrade", "--feature", fmt.Sprint("metadata.version=", down))
		}
	}
	features(28, "Refusing to perform the requested downgrade", "downgrade", "--feature", "metadata.version=22")
	// Each Ottla version serves for a time as the active controller and as the leader of every
	// partition.
	rng := rand.New(rand.NewPCG(seed, 99))
	for _, i := range rng.Perm(len(nodes)) {
		replace(nodes[i], old, nodes[i].Kill)
		other := nodes[(i+1)%len(nodes)]
		replace(other, "", other.Kill)
		replace(nodes[i], "", nodes[i].Kill)
	}
	features(33, "was upgraded", "upgrade", "--feature", "metadata.version=33")
	features(33, "Refusing to perform the requested downgrade", "downgrade", "--feature", "metadata.version=32")
	goesOn()
	stop()
	inSync(t, nodes, topics...)
	for i, b := range nodes {
		b.stop(t)
		check(t, "without "+b.Addr, nodes[(i+1)%len(nodes)].Addr, ledgers)
		launchAll(t, []*broker{b})
		inSync(t, nodes, topics...)
	}
}

// Apache Kafka's metadata shell, which supports metadata.version up to 30, can read the metadata
// log and snapshots of a cluster at that level.
func TestMetadataShell(t *testing.T) {
	fullOnly(t)
	if run.target != "ottla" {
		t.Skip("this is about files of Ottla")
	}
	nodes := newClusterAt(t, "4.3-IV0", "")
	atLevel(t, nodes, 30)
	for i := range 10 { // write enough metadata records to trigger snapshots
		replicated(t, nodes, fmt.Sprint("shown-", i), 3)
	}
	moved := nodes[2]
	moved.stop(t)
	launchAll(t, []*broker{moved})
	inSync(t, nodes, "shown-9")
	cl := newClient(t, nodes[0].Addr)
	defer cl.Close()
	req := kmsg.NewPtrMetadataRequest()
	rt := kmsg.NewMetadataRequestTopic()
	rt.Topic = kmsg.StringPtr("shown-9")
	req.Topics = append(req.Topics, rt)
	resp, err := req.RequestWith(context.Background(), cl)
	if err != nil {
		t.Fatal(err)
	}
	shown := []string{"leaderRecoveryState=RECOVERED"}
	for _, p := range resp.Topics[0].Partitions {
		shown = append(shown, fmt.Sprintf("%d:\n  PartitionRegistration(replicas=%s,",
			p.Partition, strings.ReplaceAll(fmt.Sprint(p.Replicas), " ", ", ")))
	}
	for _, b := range nodes {
		b.stop(t) // the shell locks the log directory
	}
	for _, b := range nodes {
		log := filepath.Join(b.Data, "__cluster_metadata-0")
		files, err := filepath.Glob(filepath.Join(log, "*.checkpoint"))
		if err != nil || len(files) == 0 {
			t.Fatalf("node in %s has no snapshot: %v", b.Dir, err)
		}
		for _, file := range []string{files[len(files)-1], filepath.Join(log, "00000000000000000000.log")} {
			shellShows(t, file, []string{"tree", "/image/topics/byName/shown-9"}, shown...)
			shellShows(t, file, []string{"cat", "/image/features/metadataVersion"}, "4.3-IV0")
			shellShows(t, file, []string{"ls", "/image/cluster/brokers", "/image/cluster/controllers"},
				"brokers:\n1\n2\n3\n", "controllers:\n1\n2\n3\n")
		}
	}
}

// shellShows runs Apache Kafka's metadata shell on a file and checks the output of a shell command.
// The shell does not wait until it has read the whole file, so the command is retried.
func shellShows(t *testing.T, file string, command []string, want ...string) {
	t.Helper()
	args := append([]string{
		"-Xmx128m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-cp", jars(t, "kafka-shell", toolsVersion),
		"-Dlog4j2.configurationFile=" + repoFile(t, "java/log4j2.xml"), "org.apache.kafka.shell.MetadataShell",
		"--snapshot", file,
	}, command...)
	wait.For(t, "the shell's output", func() error {
		got, err := try(java(t), args...)
		for _, text := range want {
			if err == nil && !strings.Contains(got, text) {
				err = fmt.Errorf("%s: the shell's %v shows %q, without %q", file, command, got, text)
			}
		}
		return err
	})
}
