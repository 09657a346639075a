package compat_test

import (
	"slices"
	"testing"

	"ottla.dev/ottla/internal/test/testbed"
)

// newKafkaRelease starts a combined broker and controller of the given Apache Kafka release,
// with a static or a dynamic quorum. It cannot be restarted with start, which runs serverVersion.
func newKafkaRelease(t *testing.T, version, quorum string) *broker {
	t.Helper()
	b := newNode(t, "kafka", testbed.FreeAddr(t))
	controller := testbed.FreeAddr(t)
	lines := []string{
		"process.roles=broker,controller",
		"node.id=1",
		quorum + controller,
		"listeners=PLAINTEXT://" + b.Addr + ",CONTROLLER://" + controller,
		"controller.listener.names=CONTROLLER",
		"log.dirs=" + b.Data,
		"offsets.topic.replication.factor=1",
		"offsets.topic.num.partitions=4",
		"transaction.state.log.replication.factor=1",
		"transaction.state.log.num.partitions=4",
		"transaction.state.log.min.isr=1",
		"group.initial.rebalance.delay.ms=0",
	}
	b.configure(t, lines...)
	jvm := []string{
		"-Xmx512m",
		"-XX:+UseSerialGC",
		"-XX:TieredStopAtLevel=1",
		"-cp",
		jars(t, "kafka_2.13", version),
		"-Dlog4j2.configurationFile=" + repoFile(t, "java/log4j2.xml"),
	}
	jvm = jvm[:len(jvm):len(jvm)]
	format := append(jvm, "kafka.tools.StorageTool", "format", "-t", kafkaCluster, "-c", b.Properties)
	if quorum == dynamicQuorum {
		format = append(format, "--standalone")
	}
	if _, err := try(java(t), format...); err != nil {
		t.Fatal(err)
	}
	b.launchWith(t, slices.Concat([]string{java(t)}, jvm, []string{"kafka.Kafka", b.Properties})...)
	b.awaitServing(t)
	return b
}
