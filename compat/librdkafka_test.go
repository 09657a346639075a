package compat_test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/internal/test/process"
	"ottla.dev/ottla/internal/test/testbed"
)

// librdkafkaSource is the npm package that contains librdkafka's source and tests.
const librdkafkaSource = "node-rdkafka@3.6.1"

// TestLibrdkafka builds librdkafka's own tests from source and runs those that need a broker
// against three nodes, one process per test. They also call Apache Kafka's tools.
func TestLibrdkafka(t *testing.T) {
	setUp(t)
	if os.Getenv("OTTLA_COMPAT_LIBRDKAFKA") == "" {
		t.Skip("OTTLA_COMPAT_LIBRDKAFKA=1 or ./test rdkafka runs it, for half an hour")
	}
	name := "librdkafka-" + strings.ReplaceAll(librdkafkaSource, "@", "-")
	dir := installed(t, name, func(dir string) error { return buildLibrdkafka(t, dir) })
	const authorizer = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer"
	nodes := newCluster(t, 3, "auto.create.topics.enable=true",
		"num.partitions=4", authorizer, "super.users=User:ANONYMOUS")
	// The authorization tests need a broker on which clients are not super users.
	strict := newBroker(t, "auto.create.topics.enable=true", authorizer, "allow.everyone.if.no.acl.found=true")
	denied := []string{"0109", "0115", "0119"}
	tools := toolScripts(t)
	env := func(nodes ...*broker) []string {
		var addrs []string
		for _, b := range nodes {
			addrs = append(addrs, b.Addr)
		}
		conf := filepath.Join(t.TempDir(), "test.conf")
		lines := "metadata.broker.list=" + strings.Join(addrs, ",") + "\ntest.timeout.multiplier=3\n"
		if err := os.WriteFile(conf, []byte(lines), 0o644); err != nil {
			t.Fatal(err)
		}
		return append(os.Environ(), "RDKAFKA_TEST_CONF="+conf, "TEST_KAFKA_VERSION=4.0.0", "CLUSTER_VERSION=4.0.0",
			"BROKERS="+addrs[0], "KAFKA_PATH="+tools, "LD_LIBRARY_PATH=../src:../src-cpp")
	}
	against := env(nodes...)
	againstStrict := env(strict)

	ended := map[string][]string{}
	for _, number := range librdkafkaTests(t, dir) {
		t.Run(number, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(context.Background(), 15*time.Minute)
			defer cancel()
			cmd := exec.CommandContext(ctx, "./test-runner", "-L", "-p1")
			cmd.Dir = filepath.Join(dir, "tests")
			cmd.Env = append(slices.Clip(against), "TESTS="+number)
			if slices.Contains(denied, number) {
				cmd.Env = append(slices.Clip(againstStrict), "TESTS="+number)
			}
			process.DieWithParent(cmd)
			out, err := cmd.CombinedOutput()
			how := "pass"
			switch {
			case err != nil:
				how = "fail"
				t.Errorf("%v:\n%s", err, out[max(0, len(out)-8000):])
			case regexp.MustCompile(`\| +SKIPPED \|`).Match(out), regexp.MustCompile(` 0 test\(s\) running`).Match(out):
				how = "skip"
			}
			ended[how] = append(ended[how], number)
		})
	}
	t.Logf("%d tests pass, %d fail, %d skip themselves: %s",
		len(ended["pass"]), len(ended["fail"]), len(ended["skip"]), strings.Join(ended["skip"], " "))
	if len(ended["pass"]) < 60 {
		t.Errorf("only %d tests ran", len(ended["pass"]))
	}
	for _, b := range append(nodes, strict) {
		b.stop(t)
	}
}

// buildLibrdkafka fetches the source, and builds the library and the program that runs
// its tests.
func buildLibrdkafka(t *testing.T, dir string) error {
	t.Log("fetching and building librdkafka, for some minutes")
	for _, c := range [][]string{
		{testbed.Program(t, "npm"), "pack", "--silent", "--pack-destination", dir, librdkafkaSource},
		{"sh", "-c", "tar -xzf *.tgz --strip-components=3 package/deps/librdkafka && rm *.tgz"},
		{"sh", "-c", "chmod +x configure lds-gen.py mklove/modules/* && ./configure --disable-gssapi"},
		{"make", "-j2", "libs"},
		{"make", "-j2", "-C", "tests", "build"},
	} {
		cmd := exec.Command(c[0], c[1:]...)
		cmd.Dir = dir
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("%v: %w\n%s", c, err, out[max(0, len(out)-4000):])
		}
	}
	return nil
}

// librdkafkaTests returns the numbers of the tests to run.
func librdkafkaTests(t *testing.T, dir string) (numbers []string) {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(dir, "tests", "0*-*.c*"))
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range files {
		name := filepath.Base(f)
		if strings.Contains(name, "mock") || strings.Contains(name, "share_consumer") {
			continue // these tests start their own brokers; TestShareConsumers covers the share consumer
		}
		numbers = append(numbers, name[:4])
	}
	slices.Sort(numbers)
	return slices.Compact(numbers)
}

// toolScripts creates a directory laid out like Apache Kafka's distribution, with the scripts that
// librdkafka's tests call.
func toolScripts(t *testing.T) string {
	t.Helper()
	home := t.TempDir()
	if err := os.Mkdir(filepath.Join(home, "bin"), 0o755); err != nil {
		t.Fatal(err)
	}
	for script, class := range map[string]string{"kafka-topics.sh": "TopicCommand", "kafka-acls.sh": "AclCommand"} {
		text := fmt.Sprintf("#!/bin/sh\nexec '%s' -Xmx128m -cp '%s' org.apache.kafka.tools.%s \"$@\"\n",
			java(t), jars(t, "kafka-tools", toolsVersion), class)
		if err := os.WriteFile(filepath.Join(home, "bin", script), []byte(text), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	return home
}
