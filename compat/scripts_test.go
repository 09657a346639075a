package compat_test

import (
	"bytes"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

// scriptCommands are run in order. $B is --bootstrap-server, and a file name after < is standard input.
const scriptCommands = `
kafka-topics $B --list
kafka-topics $B --create --topic a.b --partitions 2 --config retention.ms=100000000 --config cleanup.policy=delete --config segment.ms=9999999
kafka-topics $B --create --topic a.b
kafka-topics $B --create --topic a.b --if-not-exists
kafka-topics $B --create --topic t --replication-factor 3
kafka-topics $B --create --topic t --replica-assignment 1
kafka-topics $B --create --topic bad --config no.such=1
kafka-topics $B --describe --topic a.b
kafka-topics $B --describe --topics-with-overrides --exclude-internal
kafka-topics $B --describe --under-replicated-partitions
kafka-topics $B --describe --at-min-isr-partitions --topic t
kafka-topics $B --describe --topic nope
kafka-topics $B --list --topic a.*,t
kafka-topics $B --alter --topic a.b --partitions 1
kafka-topics $B --alter --topic a.b --partitions 12
kafka-topics $B --delete --topic nope
kafka-topics $B --delete --topic nope --if-exists
kafka-console-producer $B --topic t < plain
kafka-console-producer $B --topic t --reader-property parse.key=true --reader-property parse.headers=true --reader-property null.marker=- --compression-codec < full
kafka-console-producer $B --topic a.b --reader-property parse.key=true --reader-property key.separator=: < keyed
kafka-console-consumer $B --topic t --from-beginning --max-messages 7 --formatter-property print.key=true --formatter-property print.headers=true --formatter-property print.offset=true --formatter-property print.partition=true --formatter-property print.timestamp=true
kafka-console-consumer $B --topic t --partition 0 --offset 1 --max-messages 1 --value-deserializer org.apache.kafka.common.serialization.IntegerDeserializer
kafka-console-consumer $B --topic t --from-beginning --max-messages 2 --group g
kafka-console-consumer $B --include t --max-messages 2 --group g
kafka-get-offsets $B --topic a.b
kafka-get-offsets $B --topic-partitions a.b:2-4,t --time earliest
kafka-get-offsets $B --topic nope
kafka-consumer-groups $B --list
kafka-consumer-groups $B --list --state stable --type
kafka-consumer-groups $B --describe --group g
kafka-consumer-groups $B --describe --group g --state
kafka-consumer-groups $B --describe --group g --members
kafka-consumer-groups $B --describe --group nope
kafka-consumer-groups $B --describe --all-groups
kafka-consumer-groups $B --describe --group live --state --verbose
kafka-consumer-groups $B --describe --group live --members
kafka-consumer-groups $B --describe --group live --members --verbose
kafka-consumer-groups $B --reset-offsets --group live --to-earliest --topic t --execute
kafka-consumer-groups $B --reset-offsets --group g --to-earliest --topic t
kafka-consumer-groups $B --reset-offsets --group g --to-current --topic t --dry-run --export
kafka-consumer-groups $B --reset-offsets --group g --by-duration P1DT2H --topic a.b:0,1 --dry-run
kafka-consumer-groups $B --reset-offsets --group g --to-datetime 2999-01-01T00:00:00.000 --topic t --dry-run
kafka-consumer-groups $B --reset-offsets --group g --shift-by -1 --all-topics --execute
kafka-consumer-groups $B --describe --group g --verbose
kafka-consumer-groups $B --delete-offsets --group g --topic t
kafka-consumer-groups $B --delete --group nope
kafka-consumer-groups $B --delete --group live
kafka-consumer-groups $B --delete --group g
kafka-cluster cluster-id $B
kafka-cluster list-endpoints $B
kafka-metadata-quorum $B describe --status
kafka-configs $B --alter --entity-type topics --entity-name t --add-config retention.ms=5000000,cleanup.policy=[compact,delete]
kafka-configs $B --alter --topic t --add-config no.such=1
kafka-configs $B --describe --entity-type topics --entity-name t
kafka-configs $B --describe --entity-type topics --entity-name t --all
kafka-configs $B --describe --entity-type topics --entity-name nope
kafka-configs $B --alter --entity-type brokers --entity-default --add-config log.retention.ms=5000000
kafka-configs $B --describe --entity-type brokers
kafka-configs $B --alter --entity-type users --entity-name anna --add-config SCRAM-SHA-512=[iterations=8192,password=x]
kafka-configs $B --alter --entity-type users --entity-name anna --add-config producer_byte_rate=1024,consumer_byte_rate=20480000
kafka-configs $B --alter --entity-type users --entity-name anna --entity-type clients --entity-default --add-config producer_byte_rate=1024
kafka-configs $B --alter --entity-type clients --entity-default --add-config producer_byte_rate=1024
kafka-configs $B --describe --entity-type users
kafka-configs $B --describe --entity-type users --entity-type clients
kafka-acls $B --add --allow-principal User:anna --producer --topic t --transactional-id x
kafka-acls $B --add --allow-principal User:anna --consumer --topic t --group g --resource-pattern-type prefixed
kafka-acls $B --add --deny-principal User:otto --deny-host 192.0.2.1 --cluster --operation ClusterAction
kafka-acls $B --list
kafka-acls $B --list --principal User:otto
kafka-acls $B --remove --force --allow-principal User:anna --operation write --topic t
kafka-acls $B --remove --force --cluster
kafka-acls $B --list
kafka-topics $B --delete --topic a.b,t
kafka-topics $B --list --exclude-internal`

// TestScriptsMatchKafkasTools runs the same commands with Apache Kafka's tools and with Ottla's
// binary under their names, each on its own broker, and compares standard output byte for byte,
// except for IDs, times and the order of lines that Kafka takes from hash tables.
func TestScriptsMatchKafkasTools(t *testing.T) {
	fullOnly(t)
	dir := t.TempDir()
	for name, text := range map[string]string{
		"plain": "one\r\nfour\n\nlast",
		"full":  "h:1,i:-\tkey\tvalue\n-\t-\t-\nh:\t\tä\tb\n",
		"keyed": "a:1\nb:2\nc:3\nd:4\n",
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	var brokers [2]*broker
	for i := range brokers {
		brokers[i] = newBrokerOf(
			t,
			"ottla",
			"authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
			"super.users=User:ANONYMOUS",
		)
		brokers[i].createTopic(t, "watched", 1)
		live := newClient(t, brokers[i].Addr, kgo.ConsumerGroup("live"), kgo.ConsumeTopics("watched"),
			kgo.Balancers(kgo.RangeBalancer()))
		wait.For(t, "the member to join", func() error {
			if _, generation := live.GroupMetadata(); generation < 1 {
				return errors.New("the member has not joined")
			}
			return nil
		})
	}
	for line := range strings.Lines(strings.TrimSpace(scriptCommands)) {
		command, input, piped := strings.Cut(strings.TrimSpace(line), " < ")
		if piped {
			input = filepath.Join(dir, input)
		}
		var out [2]string
		var failed [2]bool
		for i, runTool := range []func(*testing.T, string, []string) (string, error){runKafkasTool, runOttlasTool} {
			text, err := runTool(t, input, strings.Fields(strings.Replace(command, "$B",
				"--bootstrap-server "+brokers[i].Addr, 1)))
			out[i] = comparableOutput(command,
				strings.ReplaceAll(text, brokers[i].Addr[strings.Index(brokers[i].Addr, ":")+1:], "(port)"))
			failed[i] = err != nil
		}
		if d := difference(out[1], out[0]); d != "" {
			t.Errorf("%s: %s", command, d)
		}
		// Kafka's group tool prints its failures and exits with 0.
		if failed[1] != (failed[0] || strings.Contains(out[0], "Error: ")) {
			t.Errorf("%s: Kafka's tool failed: %v; Ottla's failed: %v", command, failed[0], failed[1])
		}
	}
}

func runKafkasTool(t *testing.T, input string, words []string) (string, error) {
	t.Helper()
	tool := kafkaTool(t, map[string]string{
		"kafka-topics":           "TopicCommand",
		"kafka-console-producer": "ConsoleProducer",
		"kafka-console-consumer": "consumer.ConsoleConsumer",
		"kafka-get-offsets":      "GetOffsetShell",
		"kafka-consumer-groups":  "consumer.group.ConsumerGroupCommand",
		"kafka-cluster":          "ClusterTool",
		"kafka-metadata-quorum":  "MetadataQuorumCommand", "kafka-acls": "AclCommand",
	}[words[0]])
	if words[0] == "kafka-configs" {
		path := jars(t, "kafka_2.13", toolsVersion)
		tool = javaClass{
			jars: path,
			own:  filepath.Join(filepath.Dir(path), "kafka_2.13-"+toolsVersion+".jar"),
			name: "kafka.admin.ConfigCommand",
		}
	}
	tool.alone = tool.alone || words[0] == "kafka-console-producer" // it flushes in a shutdown hook
	var out, errs bytes.Buffer
	err := tool.call(t, input, &out, &errs, words[1:]...)
	return out.String(), err
}

func runOttlasTool(t *testing.T, input string, words []string) (string, error) {
	t.Helper()
	link := filepath.Join(t.TempDir(), words[0]+".sh")
	if err := os.Symlink(testbed.CoreOttla(t), link); err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), link, words[1:]...)
	if input != "" {
		text, err := os.ReadFile(input)
		if err != nil {
			t.Fatal(err)
		}
		cmd.Stdin = bytes.NewReader(text)
	}
	out, err := cmd.Output()
	return string(out), err
}

var (
	varyingValues = regexp.MustCompile(
		`(TopicId: |Cluster ?I[Dd]: +|"directoryId": "|CreateTime:|HighWatermark: +|kgo-|CONTROLLER://127.0.0.1:)[\w-]+`)
	toolLogLine = regexp.MustCompile(
		`(?m)^.* (ERROR|WARN) .*\n(?:(?:\tat |\t\.\.\. |Caused by: |java\.|org\.apache\.).*\n)*\n?`)
	// Ottla's consumer joins no group unless one is named, and a reset has no note about empty partitions.
	onlyKafkas = regexp.MustCompile(`(?m)^console-consumer-\d+\n|\nWarn: Partition .*\n`)
)

func comparableOutput(command, text string) string {
	text = onlyKafkas.ReplaceAllString(text, "")
	lines := strings.Split(varyingValues.ReplaceAllString(toolLogLine.ReplaceAllString(text, ""), "$1(any)"), "\n")
	for _, unordered := range []string{
		"kafka-acls", "--topics-with-overrides", "--reset-offsets", "kafka-consumer-groups $B --list",
	} {
		if strings.Contains(command, unordered) {
			for i := range lines {
				lines[i] = strings.TrimPrefix(lines[i], " ")
			}
			slices.Sort(lines)
		}
	}
	return strings.Join(lines, "\n")
}
