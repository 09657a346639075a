//go:build linux

package main

import (
	"context"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/sys/build"
	"ottla.dev/ottla/internal/test/process"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

const (
	hardened = " --cap-drop=ALL --read-only --read-only-tmpfs=false --security-opt=no-new-privileges "
	// kafkaVariables are those of one node in a Compose file for Apache's or Confluent's image.
	kafkaVariables = ` -e KAFKA_NODE_ID=1 -e KAFKA_PROCESS_ROLES=broker,controller
		-e KAFKA_LISTENERS=PLAINTEXT://:9092,CONTROLLER://:9093 -e KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:9092
		-e KAFKA_CONTROLLER_LISTENER_NAMES=CONTROLLER -e KAFKA_CONTROLLER_QUORUM_VOTERS=1@localhost:9093 `
	publishedAddr = "localhost:9092"
	volumeWarning = "data is not on a mounted volume"
	greeting      = "hello"
)

// client returns a Kafka client on the engine's host.
func (p *podman) client(t *testing.T, opts ...kgo.Opt) *kgo.Client {
	t.Helper()
	dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
		// A name could be dialed from another goroutine, which is not in the namespace.
		return p.network.dial(ctx, network, strings.Replace(addr, "localhost", "127.0.0.1", 1))
	}
	defaults := []kgo.Opt{kgo.Dialer(dial), kgo.MetadataMinAge(100 * time.Millisecond)}
	client, err := kgo.NewClient(append(defaults, opts...)...)
	check(t, err)
	t.Cleanup(client.Close)
	return client
}

// writeAndRead appends a record to a topic, and requires that the topic then has the records 0 to n.
func (p *podman) writeAndRead(t *testing.T, addr string, n int) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), pollTimeout)
	defer cancel()
	client := p.client(t, kgo.SeedBrokers(addr), kgo.DefaultProduceTopic(greeting))
	defer client.Close()
	if n == 0 {
		_, err := kadm.NewClient(client).CreateTopic(ctx, 1, 1, nil, greeting)
		check(t, err)
	}
	check(t, client.ProduceSync(ctx, kgo.StringRecord(strconv.Itoa(n))).FirstErr())
	client.AddConsumeTopics(greeting)
	consumeNumbers(ctx, t, client, n+1)
}

// runNode starts a container with the arguments of `podman run`, and waits until it serves or has exited.
func (p *podman) runNode(t *testing.T, line string, args ...string) *process.Process {
	t.Helper()
	node := testbed.Start(t, p.podman("run --pull=never --replace --name node -p 9092:9092 "+line, args...))
	wait.Within(t, testbed.Timeout, "the node", wait.True(func() bool {
		return !node.Running() || strings.Contains(node.Output(), "\nready after")
	}))
	return node
}

// useNode runs a container that must have n records already, adds one, stops the container and returns its log.
func (p *podman) useNode(t *testing.T, n int, line string, args ...string) string {
	t.Helper()
	node := p.runNode(t, line, args...)
	if !node.Running() {
		t.Fatalf("the node has exited: %v", node.Wait())
	}
	p.writeAndRead(t, publishedAddr, n)
	p.must(t, "stop --time=60 node")
	check(t, node.Wait())
	return node.Output()
}

// failure returns the log of a container that must not start.
func (p *podman) failure(t *testing.T, line string, args ...string) string {
	t.Helper()
	node := p.runNode(t, line, args...)
	if node.Running() || node.Wait() == nil {
		t.Fatal("the node has not failed")
	}
	return node.Output()
}

func TestEngineImage(t *testing.T) {
	p := startPodman(t)
	t.Run("version and the README's commands", p.testQuickStart)
	t.Run("data outlasts the container", p.testVolumes)
	t.Run("user and group of Apache's image", p.testAppUser)
	t.Run("data outside a volume", p.testMissingVolumes)
	t.Run("volume of another user", p.testForeignVolume)
	t.Run("start script with its own cluster ID", p.testStartScripts)
	t.Run("volumes of the latest release", p.testReleasedVolumes)
}

func (p *podman) testQuickStart(t *testing.T) {
	version := p.must(t, "run --rm --pull=never --network=none ottla version")
	contains(t, "ottla version", version, "ottla "+build.Version)

	node := p.runNode(t, "-v readme:/data ottla")
	checkReadmeCommands(t, func(script string) string { return p.must(t, "exec node sh -ec", script) })
	p.must(t, "stop --time=60 node")
	check(t, node.Wait())
}

func (p *podman) testVolumes(t *testing.T) {
	nested := t.TempDir() + "/volumes/" + strings.Repeat("5e", 32) + "/_data/volumes/kafka/_data"
	check(t, os.MkdirAll(nested, 0o755))
	for name, flags := range map[string]string{
		"as in the manual":      "-v manual:/data",
		"root":                  hardened + "-v root:/data",
		"user 1000":             hardened + "--user 1000:1000 -v " + p.newVolume(t, "known:/data"),
		"any user":              hardened + kafkaVariables + "--user 54321:54321 -v " + p.newVolume(t, "any:/bitnami"),
		"root on Kafka's path":  hardened + kafkaVariables + "-v kafka:/var/lib/kafka/data",
		"inside another engine": kafkaVariables + "-v " + nested + ":/tmp/kafka-logs",
	} {
		t.Run(name, func(t *testing.T) {
			for n := range 2 {
				if strings.Contains(p.useNode(t, n, flags+" ottla"), volumeWarning) {
					t.Error("the node warns although it has a volume")
				}
			}
		})
	}
}

// The directories of the image belong to group 0, which a container loses when it names the group appuser.
func (p *podman) testAppUser(t *testing.T) {
	const user = "--user appuser:appuser "
	id := p.must(t, "run --rm --pull=never --network=none "+user+"ottla id")
	contains(t, "the output of id", id, "uid=1000(appuser) gid=1000(appuser)")
	for _, flags := range []string{
		"",
		kafkaVariables,
		hardened + "-v " + p.newVolume(t, "own:/data"),
		hardened + kafkaVariables + "-v " + p.newVolume(t, "apache:/var/lib/kafka/data"),
	} {
		p.useNode(t, 0, user+flags+" ottla")
	}
}

// newVolume initializes the volume in NAME:PATH as Docker does, with the owner and mode of the image's directory.
// Podman could give a new volume to the container's user, which would hide a wrong mode.
func (p *podman) newVolume(t *testing.T, mount string) string {
	t.Helper()
	name, path, _ := strings.Cut(mount, ":")
	volume := filepath.Join(t.TempDir(), name)
	p.must(t, "run --rm --pull=never --network=none --image-volume=ignore -v", filepath.Dir(volume)+":/new",
		"ottla", "cp", "-a", path, "/new/"+name)
	return volume + ":" + path
}

func (p *podman) testMissingVolumes(t *testing.T) {
	for flags, cause := range map[string]string{
		"-e KAFKA_LOG4J_ROOT_LOGLEVEL=ERROR":        "/data is an anonymous volume",
		kafkaVariables + "-v parent:/var/lib/kafka": "/var/lib/kafka/data is an anonymous volume",
		"-v unused:/data -e KAFKA_LOG_DIRS=/logs":   "the container's own file system",
	} {
		contains(t, "the log", p.useNode(t, 0, flags+" ottla"), volumeWarning, cause)
	}
	contains(t, "the error", p.failure(t, hardened+"-e KAFKA_LOG_DIRS=/logs ottla"), "mount a writable volume")
}

// Kafka's images start as user 1000, so a file for them may drop all capabilities and set no user.
func (p *podman) testForeignVolume(t *testing.T) {
	volume := t.TempDir()
	check(t, os.Chown(volume, 1000, 1000))
	flags := kafkaVariables + "-v " + volume + ":/var/lib/kafka/data ottla"
	const remedy = "--user 1000:1000"
	contains(t, "the error", p.failure(t, hardened+flags), "runs as root without", remedy)
	p.useNode(t, 0, remedy+hardened+flags)
	contains(t, "the error", p.failure(t, "--user 54321"+flags), "runs as user 54321", remedy)
	p.useNode(t, 1, flags)
}

func (p *podman) testStartScripts(t *testing.T) {
	const (
		shell  = kafkaVariables + "-e CLUSTER_ID=test-cluster -w /etc/confluent/docker ottla sh -ec"
		format = `kafka-storage format -c /etc/kafka/kafka.properties -t "$(kafka-storage random-uuid)"; `
	)
	for _, start := range []string{
		"exec ./launch", ": >ensure; exec ./run", "exec kafka-server-start /etc/kafka/kafka.properties",
	} {
		contains(t, "the log", p.useNode(t, 0, shell, format+start), "CLUSTER_ID is ignored")
	}
	for _, start := range []string{"exec ./run", "exec ottla-entrypoint"} {
		contains(t, "the error", p.failure(t, shell, format+start), "cluster ID mismatch")
	}
}

func (p *podman) testReleasedVolumes(t *testing.T) {
	version := testbed.LatestRelease()
	p.build(t, "released", testbed.SourceAt(t, version, "Dockerfile", "deploy/image"), testbed.OttlaAt(t, version))
	for _, flags := range []string{"-v old:/data ", kafkaVariables + "-v old-kafka:/var/lib/kafka/data "} {
		for n, image := range []string{"released", "ottla", "released"} {
			p.useNode(t, n, flags+image)
		}
	}
}
