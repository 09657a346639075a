package compat_test

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/test/testbed"
)

func kerrOf(code int16) error { return kerr.ErrorForCode(code) }

func java(t *testing.T) string { return testbed.Program(t, "java") }

// repoFile returns the absolute path of a file in this package's directory, for a child process.
// That may read the files around it too, so the whole top directory is made known to Go's test cache.
func repoFile(t *testing.T, name string) string {
	t.Helper()
	top, _, _ := strings.Cut(name, "/")
	testbed.Reads(t, top)
	path, err := filepath.Abs(filepath.FromSlash(name))
	if err != nil {
		t.Fatal(err)
	}
	return path
}

// jars returns the class path of an Apache Kafka artifact and its dependencies. Maven downloads
// them once into the cache.
func jars(t *testing.T, artifact, version string) string {
	t.Helper()
	dir := installed(t, artifact+"-"+version, func(into string) error {
		t.Logf("fetching %s %s with Maven", artifact, version)
		return fetch(testbed.Program(t, "mvn"), "-q", "-B", "-f", repoFile(t, "java/pom.xml"),
			"-Dkafka.artifact="+artifact, "-Dkafka.version="+version, "dependency:copy-dependencies",
			"-DoutputDirectory="+into)
	})
	return filepath.Join(dir, "*")
}

// kafkaCluster is the cluster ID used when Apache Kafka formats a log directory.
const kafkaCluster = "KafkaAndOttlaSideBySiQ"

// formatKafka formats the log directory of an Apache Kafka broker.
func formatKafka(t *testing.T, b *broker, options ...string) {
	t.Helper()
	formatAs(t, kafkaCluster, b, options...)
}

// formatAs formats a log directory with Apache Kafka's storage tool, using the given cluster ID.
func formatAs(t *testing.T, cluster string, b *broker, options ...string) {
	t.Helper()
	path := jars(t, "kafka_2.13", serverVersion)
	tool := javaClass{
		jars: path,
		own:  filepath.Join(filepath.Dir(path), "kafka_2.13-"+serverVersion+".jar"),
		name: "kafka.tools.StorageTool",
	}
	tool.run(t, append([]string{"format", "-t", cluster, "-c", b.Properties}, options...)...)
}
