package compat_test

import (
	"context"
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/test/wait"
)

// newKafkaRelease starts a combined broker and controller of the given Apache Kafka release,
// with a static or a dynamic quorum. It cannot be restarted with start, which runs serverVersion.
func newKafkaRelease(t *testing.T, version, quorum string) *broker {
	t.Helper()
	b := &broker{kind: "kafka", addr: freeAddr(t), dir: t.TempDir()}
	controller := freeAddr(t)
	lines := []string{
		"process.roles=broker,controller",
		"node.id=1",
		quorum + controller,
		"listeners=PLAINTEXT://" + b.addr + ",CONTROLLER://" + controller,
		"controller.listener.names=CONTROLLER",
		"log.dirs=" + b.data(),
		"offsets.topic.replication.factor=1",
		"offsets.topic.num.partitions=4",
		"transaction.state.log.replication.factor=1",
		"transaction.state.log.num.partitions=4",
		"transaction.state.log.min.isr=1",
		"group.initial.rebalance.delay.ms=0",
	}
	if err := os.WriteFile(b.properties(), []byte(strings.Join(lines, "\n")+"\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	jvm := []string{
		"-Xmx512m",
		"-XX:+UseSerialGC",
		"-XX:TieredStopAtLevel=1",
		"-cp",
		jars(t, "kafka_2.13", version),
		"-Dlog4j2.configurationFile=" + repoFile(t, "java/log4j2.xml"),
	}
	jvm = jvm[:len(jvm):len(jvm)]
	format := append(jvm, "kafka.tools.StorageTool", "format", "-t", kafkaCluster, "-c", b.properties())
	if quorum == dynamicQuorum {
		format = append(format, "--standalone")
	}
	if _, err := try(java(t), format...); err != nil {
		t.Fatal(err)
	}
	b.process = launch(t, b.dir+"/output", java(t), append(jvm, "kafka.Kafka", b.properties())...)
	b.awaitPort(t, b.addr)
	cl := newClient(t, b.addr)
	defer cl.Close()
	wait.For(t, "the broker in the metadata", func() error {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		resp, err := kmsg.NewPtrMetadataRequest().RequestWith(ctx, cl)
		if err == nil && len(resp.Brokers) == 0 {
			err = errors.New("no broker in the metadata yet")
		}
		return err
	})
	return b
}
