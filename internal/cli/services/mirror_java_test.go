package services_test

import (
	"encoding/binary"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/test/process"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/ottlatest"
)

const translateProgram = `import java.util.*;
import org.apache.kafka.connect.mirror.RemoteClusterUtils;

public class Translate {
    public static void main(String[] args) throws Exception {
        Map<String, Object> props = Map.of("bootstrap.servers", args[0]);
        RemoteClusterUtils.translateOffsets(props, "a", "billing", java.time.Duration.ofMinutes(1))
            .forEach((partition, o) -> System.out.println(partition + " " + o.offset() + " " + o.metadata()));
        System.out.println("hops " + RemoteClusterUtils.replicationHops(props, "a"));
    }
}
`

func mirrorJVM(t *testing.T, args ...string) *exec.Cmd {
	classPath := testbed.Jars(t, testbed.ConnectRuntime) + "/*:" + testbed.Jars(t, "org.slf4j:slf4j-simple:1.7.36") +
		"/*:" + testbed.Jars(t, testbed.ConnectMirror, "org.slf4j") + "/*"
	return exec.Command(testbed.Program(t, "java"), append([]string{
		"-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx512m", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
		"-cp", classPath,
	}, args...)...)
}

// commit commits an offset in both partitions of orders.
func (p mirrorPair) commit(offset int64) {
	var offsets kadm.Offsets
	for partition := range int32(2) {
		offsets.Add(kadm.Offset{Topic: "orders", Partition: partition, At: offset, LeaderEpoch: -1, Metadata: "note"})
	}
	p.a.check(nil, p.a.CommitAllOffsets(p.a.t.Context(), "billing", offsets))
}

// awaitSync waits until the group has this offset in both remote partitions.
func (p mirrorPair) awaitSync(offset int64) {
	p.a.t.Helper()
	awaitMatch(p.a.t, fmt.Sprintf("^%d note;%[1]d note;$", offset), func() (text string) {
		offsets, _ := p.b.FetchOffsets(p.a.t.Context(), "billing") // the group may not exist yet
		for _, o := range offsets.Sorted() {
			text += fmt.Sprint(o.At, " ", o.Metadata, ";")
		}
		return text
	})
}

// state describes what MirrorMaker has written, apart from records and what depends on time.
func (p mirrorPair) state() (lines []string) {
	t := p.a.t
	workerTopic := regexp.MustCompile(`^mm2-(configs|offsets|status)\.`)
	for name, c := range map[string]*mirrorCluster{"a": p.a, "b": p.b} {
		topics, err := c.ListTopics(t.Context())
		c.check(nil, err)
		configs, err := c.DescribeTopicConfigs(t.Context(), topics.Names()...)
		c.check(nil, err)
		for _, r := range configs {
			lines = append(lines, fmt.Sprint(name, " topic ", r.Name, " ", len(topics[r.Name].Partitions)))
			for _, config := range r.Configs {
				// Ottla's workers keep their own topics in small segments, so that they have less to read at a start.
				isOwnChoice := config.Key == "segment.bytes" && workerTopic.MatchString(r.Name)
				if config.Source == kmsg.ConfigSourceDynamicTopicConfig && !isOwnChoice {
					lines = append(lines, fmt.Sprint(name, " config ", r.Name, " ", config.Key, "=",
						config.MaybeValue()))
				}
			}
		}
		groups, err := c.ListGroups(t.Context())
		c.check(nil, err)
		lines = append(lines, fmt.Sprint(name, " groups ", groups.Groups()))
	}
	acls, err := p.b.DescribeACLs(
		t.Context(),
		kadm.NewACLs().
			Topics().
			ResourcePatternType(kadm.ACLPatternAny).
			Allow().
			AllowHosts().
			Deny().
			DenyHosts().
			Operations(kadm.OpAny),
	)
	p.b.check(nil, err)
	for _, result := range acls {
		for _, acl := range result.Described {
			lines = append(lines, fmt.Sprint("acl ", acl))
		}
	}
	latest := func(c *mirrorCluster, topic, format string) {
		values := map[string]string{}
		for _, r := range c.records(topic) {
			values[string(r.Key)] = fmt.Sprintf(topic+" "+format+" "+format, r.Key, r.Value)
		}
		lines = slices.AppendSeq(lines, maps.Values(values))
	}
	latest(p.a, "mm2-offset-syncs.b.internal", "%q")
	latest(p.b, "a.checkpoints.internal", "%q")
	latest(p.b, "mm2-offsets.a.internal", "%s")
	for _, topic := range []string{"heartbeats", "a.heartbeats"} {
		r := testbed.Consume(t, p.b.addr, topic, 1)[0]
		lines = append(lines, fmt.Sprintf("%s %q %q %d", topic, r.Key, r.Value[:2],
			int64(binary.BigEndian.Uint64(r.Value[2:]))-r.Timestamp.UnixMilli()))
	}
	topicID := regexp.MustCompile(`,"topic_id":"[\w-]{22}"|,"leader_epoch":\d+`)
	for i := range lines {
		lines[i] = topicID.ReplaceAllString(lines[i], "")
	}
	// Only Ottla keeps the config topic secret, and stores which ACLs it has copied.
	lines = slices.DeleteFunc(lines, func(line string) bool {
		return strings.HasSuffix(line, " ottla.secret=true") || strings.Contains(line, `,"acls":`)
	})
	lines = slices.DeleteFunc(lines, func(line string) bool { // the number of heartbeats differs
		return strings.Contains(line, `"topic":"heartbeats"`) || strings.Contains(line, `\nheartbeats`)
	})
	slices.Sort(lines)
	return lines
}

// Java's MirrorMaker and Ottla's each run the same file on their own pair of clusters. Then Ottla
// takes over from Java, and Java from Ottla.
func TestMirrorAgainstJava(t *testing.T) {
	testbed.Require(t)
	var pairs [2]mirrorPair
	for i := range pairs {
		p := newMirrorPair(
			t,
			ottlatest.Property("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
			ottlatest.Property("super.users", "User:ANONYMOUS"),
		)
		p.a.produce("orders", 0, 500)
		p.commit(250)
		p.a.check(p.a.CreateACLs(
			t.Context(),
			kadm.NewACLs().
				Topics("orders").
				ResourcePatternType(kadm.ACLPatternLiteral).
				Allow("User:app").
				Operations(kadm.OpAll, kadm.OpWrite, kadm.OpAlter),
		))
		pairs[i] = p
	}
	theirs := pairs[0]
	ours := pairs[1]
	more := map[string]string{
		"a.plugin.discovery":                 "service_load",
		"b.plugin.discovery":                 "service_load",
		"b.scheduled.rebalance.max.delay.ms": "0",
	}
	startJava := func() *process.Process {
		return testbed.Start(t, mirrorJVM(t, "org.apache.kafka.connect.mirror.MirrorMaker",
			testbed.WriteProperties(t, theirs.properties(more))))
	}
	java := startJava()
	ottla := startMirror(t, ours.properties(more))
	for _, p := range pairs {
		p.awaitCopy()
		p.awaitSync(250)
		testbed.Consume(t, p.b.addr, "a.heartbeats", 1)
	}
	var want []string
	java.Await(t, "equal states", func() error {
		want = theirs.state()
		if got := ours.state(); !slices.Equal(got, want) {
			return fmt.Errorf("Ottla:\n%s\nJava:\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
		}
		return nil
	})
	t.Logf("both wrote:\n%s", strings.Join(want, "\n"))
	ottla.stop()
	java.End(syscall.SIGTERM)

	theirs.a.produce("orders", 500, 600)
	theirs.commit(300)
	ottla = startMirror(t, theirs.properties(more))
	theirs.awaitSync(300)
	if code := ottla.stop(); code != 0 || strings.Contains(ottla.output(), "unknown property") {
		t.Errorf("exit code %d, or a warning about the configs that Java stored", code)
	}
	theirs.awaitCopy()
	program := filepath.Join(t.TempDir(), "Translate.java")
	theirs.a.check(nil, os.WriteFile(program, []byte(translateProgram), 0o644))
	got := testbed.Run(t, mirrorJVM(t, program, theirs.b.addr))
	for _, line := range []string{"a.orders-0 300 note\n", "a.orders-1 300 note\n", "hops 1\n"} {
		if !strings.Contains(got, line) {
			t.Errorf("RemoteClusterUtils printed no %q:\n%s", line, got)
		}
	}

	theirs.a.produce("orders", 600, 700)
	theirs.commit(350)
	startJava()
	theirs.awaitSync(350)
	theirs.awaitCopy()
}
