package testbed

import (
	"embed"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/test/process"
)

// The Maven artifacts of the reference implementations.
const (
	ConnectRuntime   = "org.apache.kafka:connect-runtime:4.2.0"
	ConnectFile      = "org.apache.kafka:connect-file:4.2.0"
	ConnectMirror    = "org.apache.kafka:connect-mirror:4.2.0"
	DebeziumPostgres = "io.debezium:debezium-connector-postgres:3.7.1.Final"
	DebeziumMySQL    = "io.debezium:debezium-connector-mysql:3.7.1.Final"
	DebeziumMariaDB  = "io.debezium:debezium-connector-mariadb:3.7.1.Final"
)

// WorkerProperties returns the properties of a distributed worker, Java's or Ottla's, on a cluster
// of one broker. Its group and the names of its internal topics start with group.
func WorkerProperties(bootstrap, group string) map[string]string {
	props := map[string]string{
		"bootstrap.servers":        bootstrap,
		"group.id":                 group,
		"key.converter":            "org.apache.kafka.connect.json.JsonConverter",
		"value.converter":          "org.apache.kafka.connect.json.JsonConverter",
		"offset.flush.interval.ms": "500",
	}
	for _, kind := range []string{"config", "offset", "status"} {
		props[kind+".storage.topic"] = group + "-" + kind
		props[kind+".storage.replication.factor"] = "1"
	}
	props["offset.storage.partitions"] = "2"
	props["status.storage.partitions"] = "2"
	return props
}

// WriteProperties writes a properties file and returns its path.
func WriteProperties(tb testing.TB, props map[string]string) string {
	tb.Helper()
	var text strings.Builder
	for name, value := range props {
		fmt.Fprintf(&text, "%s=%s\n", name, strings.ReplaceAll(value, `\`, `\\`))
	}
	path := filepath.Join(tb.TempDir(), "worker.properties")
	check(tb, os.WriteFile(path, []byte(text.String()), 0o644))
	return path
}

//go:embed homemade/*.java
var homeMade embed.FS

// The classes of HomeMadePlugins. Their sources describe them.
const (
	HomeMadeSource    = "com.example.TickConnector"
	HomeMadeTransform = "com.example.Shout"
)

// HomeMadePlugins compiles Java plugins that Ottla lacks, and returns a directory for plugin.path.
func HomeMadePlugins(tb testing.TB) string {
	tb.Helper()
	Require(tb)
	sources := tb.TempDir()
	check(tb, os.CopyFS(sources, homeMade))
	files, err := filepath.Glob(filepath.Join(sources, "homemade", "*.java"))
	check(tb, err)

	dir := tb.TempDir()
	classes := filepath.Join(dir, "homemade")
	args := []string{"-J-XX:TieredStopAtLevel=1", "-proc:none", "-cp", Jars(tb, ConnectRuntime) + "/*", "-d", classes}
	Run(tb, exec.Command(Program(tb, "javac"), append(args, files...)...))

	services := filepath.Join(classes, "META-INF", "services")
	check(tb, os.MkdirAll(services, 0o755))
	for service, class := range map[string]string{
		"org.apache.kafka.connect.source.SourceConnector":    HomeMadeSource,
		"org.apache.kafka.connect.transforms.Transformation": HomeMadeTransform,
	} {
		check(tb, os.WriteFile(filepath.Join(services, service), []byte(class+"\n"), 0o644))
	}
	return dir
}

// JavaConnect is a distributed worker of Apache Kafka Connect.
type JavaConnect struct {
	REST
	*process.Process
}

// StartJavaConnect starts a worker with the plugins of these Maven artifacts, and waits until it
// has joined its group. The JVM is tuned to start quickly; the key "jvm" of props replaces those
// options.
func StartJavaConnect(tb testing.TB, props map[string]string, plugins ...string) *JavaConnect {
	tb.Helper()
	Require(tb)
	classPath := []string{Jars(tb, ConnectRuntime) + "/*", Jars(tb, "org.slf4j:slf4j-simple:1.7.36") + "/*"}
	for _, artifact := range plugins {
		classPath = append(classPath, Jars(tb, artifact, "org.slf4j")+"/*")
	}
	all := map[string]string{
		"listeners":        "http://" + FreeAddr(tb),
		"plugin.discovery": "service_load",
		"jvm":              "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Xmx512m",
	}
	maps.Copy(all, props)
	args := strings.Fields(all["jvm"])
	delete(all, "jvm")
	args = append(args, "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp", strings.Join(classPath, ":"),
		"org.apache.kafka.connect.cli.ConnectDistributed", WriteProperties(tb, all))
	j := &JavaConnect{REST{tb, all["listeners"]}, Start(tb, exec.Command(Program(tb, "java"), args...))}
	j.Await(tb, "Kafka Connect is healthy", func() error { return j.Try("GET", "/health", nil, nil) })
	return j
}
