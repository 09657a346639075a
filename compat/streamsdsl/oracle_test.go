// Package streamsdsl_test checks that the results against which the package streams is tested are
// those of Kafka Streams. Oracle.java runs every operator in Kafka's TopologyTestDriver. With -update,
// the test rewrites streams/testdata/oracle.
package streamsdsl_test

import (
	"bytes"
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/testbed"
)

var update = flag.Bool("update", false, "rewrite the committed results")

func TestCommittedResultsAreThoseOfKafkaStreams(t *testing.T) {
	suite.Slow(t)
	jars := filepath.Join(testbed.Jars(t, "org.apache.kafka:kafka-streams-test-utils:4.4.0"), "*")
	committed := filepath.FromSlash("../../streams/testdata/oracle")
	classes := t.TempDir()
	fresh := t.TempDir()
	if *update {
		fresh = committed
	}
	testbed.Run(t,
		exec.Command(testbed.Program(t, "javac"), "-Xlint:all", "-Werror", "-cp", jars, "-d", classes, "Oracle.java"))
	testbed.Run(t, exec.Command(testbed.Program(t, "java"), "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC",
		"-cp", classes+string(os.PathListSeparator)+jars, "Oracle", fresh, t.TempDir()))

	want, _ := filepath.Glob(filepath.Join(fresh, "*.txt"))
	got, _ := filepath.Glob(filepath.Join(committed, "*.txt"))
	if len(want) == 0 || len(got) != len(want) {
		t.Fatalf("%d files are committed, and Kafka Streams produced %d", len(got), len(want))
	}
	for _, path := range want {
		a, errA := os.ReadFile(path)
		b, errB := os.ReadFile(filepath.Join(committed, filepath.Base(path)))
		if errA != nil || errB != nil || !bytes.Equal(a, b) {
			t.Errorf("%s differs from the output of Kafka Streams (%v, %v); run this test with -update",
				filepath.Base(path), errA, errB)
		}
	}
}
