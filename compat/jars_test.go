package compat_test

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
)

func kerrOf(code int16) error { return kerr.ErrorForCode(code) }

// missing reports whether ./test could not install one of these programs.
func missing(programs ...string) bool {
	all := strings.Fields(os.Getenv("OTTLA_COMPAT_MISSING"))
	return slices.ContainsFunc(programs, func(name string) bool { return slices.Contains(all, name) })
}

// need returns the path of a program. It skips the test if ./test could not install the
// program, and fails it if the program is absent for any other reason.
func need(t *testing.T, name string) string {
	t.Helper()
	if missing(name) {
		t.Skipf("%s is not installed", name)
	}
	path, err := exec.LookPath(name)
	if err != nil {
		t.Fatalf("%v; ./test packages installs it on Debian", err)
	}
	return path
}

func java(t *testing.T) string { return need(t, "java") }

// repoFile returns the absolute path of a file in this package's directory.
func repoFile(t *testing.T, name string) string {
	t.Helper()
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
	dir := filepath.Join(run.cache, artifact+"-"+version)
	installed(t, dir, func(tmp string) error {
		t.Logf("fetching %s %s with Maven", artifact, version)
		return fetch(
			need(t, "mvn"), "-q", "-B", "-f", repoFile(t, "java/pom.xml"), "-Dkafka.artifact="+artifact,
			"-Dkafka.version="+version,
			"dependency:copy-dependencies", "-DoutputDirectory="+tmp,
		)
	})
	return filepath.Join(dir, "*")
}

// cached creates the directory dir atomically, calling fill to populate it, unless it already
// exists.
func cached(dir string, fill func(tmp string) error) error {
	if _, err := os.Stat(dir); err == nil {
		return nil
	}
	tmp, err := os.MkdirTemp(filepath.Dir(dir), "new-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(tmp)
	if err := fill(tmp); err != nil {
		return fmt.Errorf("fill %s: %w", dir, err)
	}
	if err := os.Rename(tmp, dir); err != nil && !errors.Is(err, os.ErrExist) {
		return err
	}
	return nil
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
	tool.run(t, append([]string{"format", "-t", cluster, "-c", b.properties()}, options...)...)
}
