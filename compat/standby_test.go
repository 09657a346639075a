package compat_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/test/process"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

// This file has what the tests of standbys share. They manage a standby only through the commands.

const (
	standbyName = "kafka"
	// problemCode is the exit code of a command that has found a problem.
	problemCode = 3
	// standbyTimeout covers two rounds of a standby's slowest task, which copies configs and ACLs.
	standbyTimeout = 2 * time.Minute

	withAuthorizer = "authorizer.class.name=" + config.StandardAuthorizer
	// smallCleaner replaces a buffer of 128 MB in Apache Kafka.
	smallCleaner = "log.cleaner.dedupe.buffer.size=4194304"
)

// tryCommand runs a command of ottla against the broker. It returns all output, and the exit code.
func (b *broker) tryCommand(t *testing.T, args ...string) (string, int) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), standbyTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, testbed.CoreOttla(t), append(args, "-b", b.Addr)...)
	process.DieWithParent(cmd)
	out, err := cmd.CombinedOutput()
	if _, hasExited := errors.AsType[*exec.ExitError](err); err != nil && !hasExited {
		t.Fatal(err)
	}
	return string(out), cmd.ProcessState.ExitCode()
}

// command runs a command line without quoted words, which must end with the given exit code.
func (b *broker) command(t *testing.T, wantCode int, line string) string {
	t.Helper()
	out, code := b.tryCommand(t, strings.Fields(line)...)
	t.Logf("$ ottla %s\n%s", line, out)
	if code != wantCode {
		t.Fatalf("the exit code is %d, want %d; the log of %s ends:\n%s", code, wantCode, b.kind, b.Tail())
	}
	return out
}

// awaitOutput repeats a command line until it has the given exit code, and prints all the parts.
func (b *broker) awaitOutput(t *testing.T, wantCode int, line string, parts ...string) {
	t.Helper()
	var out string
	err := wait.Every(t.Context(), time.Second, standbyTimeout, func() error {
		var code int
		if out, code = b.tryCommand(t, strings.Fields(line)...); code != wantCode {
			return fmt.Errorf("the exit code is %d, want %d", code, wantCode)
		}
		for _, part := range parts {
			if !strings.Contains(out, part) {
				return fmt.Errorf("the output lacks %q", part)
			}
		}
		return nil
	})
	t.Logf("$ ottla %s\n%s", line, out)
	if err != nil {
		t.Fatalf("%v; the log of %s ends:\n%s", err, b.kind, b.Tail())
	}
}

func (b *broker) adminClient(t *testing.T) *kadm.Client {
	t.Helper()
	cl := newClient(t, b.Addr)
	t.Cleanup(cl.Close)
	return kadm.NewClient(cl)
}

// logBounds has the log start offset, the last stable offset and the high watermark of each partition.
type logBounds map[string]map[int32][3]int64

func boundsOf(t *testing.T, adm *kadm.Client, topics []string) (logBounds, error) {
	t.Helper()
	starts, startErr := adm.ListStartOffsets(t.Context(), topics...)
	stable, stableErr := adm.ListCommittedOffsets(t.Context(), topics...)
	ends, endErr := adm.ListEndOffsets(t.Context(), topics...)
	all := logBounds{}
	for topic, partitions := range ends {
		all[topic] = map[int32][3]int64{}
		for p, end := range partitions {
			all[topic][p] = [3]int64{starts[topic][p].Offset, stable[topic][p].Offset, end.Offset}
		}
	}
	return all, errors.Join(startErr, stableErr, endErr, starts.Error(), stable.Error(), ends.Error())
}

// A mirroredPair is Apache Kafka and its standby.
type mirroredPair struct{ source, standby *broker }

// awaitBounds waits until the topics have the same bounds on both sides, and returns those.
func (m mirroredPair) awaitBounds(t *testing.T, topics ...string) (want logBounds) {
	t.Helper()
	source := m.source.adminClient(t)
	standby := m.standby.adminClient(t)
	wait.Within(t, standbyTimeout, "equal offsets", func() (err error) {
		if want, err = boundsOf(t, source, topics); err != nil {
			return err
		}
		got, err := boundsOf(t, standby, topics)
		if err == nil && fmt.Sprint(got) != fmt.Sprint(want) {
			status, _ := m.standby.tryCommand(t, "standby", "status", standbyName)
			err = fmt.Errorf("got %v, want %v\n%s", got, want, status)
		}
		return err
	})
	return want
}

// awaitGroups waits until the groups have the same offsets and metadata on both sides.
func (m mirroredPair) awaitGroups(t *testing.T, groups ...string) {
	t.Helper()
	source := m.source.adminClient(t)
	standby := m.standby.adminClient(t)
	describe := func(adm *kadm.Client, group string) (text string) {
		offsets, _ := adm.FetchOffsets(t.Context(), group) // the wait reports an empty result
		for _, o := range offsets.Sorted() {
			text += fmt.Sprintf("%s-%d at %d %q; ", o.Topic, o.Partition, o.At, o.Metadata)
		}
		return text
	}
	for _, group := range groups {
		wait.Within(t, standbyTimeout, "the offsets of "+group, func() error {
			if got, want := describe(standby, group), describe(source, group); got != want || want == "" {
				return fmt.Errorf("got %q, want %q", got, want)
			}
			return nil
		})
	}
}

// mustBeEqual has franz-go compare the records and markers at both isolation levels, and Java the committed records.
func (m mirroredPair) mustBeEqual(t *testing.T, topics ...string) {
	t.Helper()
	for topic, partitions := range m.awaitBounds(t, topics...) {
		for p, bounds := range partitions {
			for committed, end := range map[bool]int64{true: bounds[1], false: bounds[2]} {
				read := func(b *broker) string {
					var text strings.Builder
					for _, r := range readAll(t, b.Addr, topic, p, bounds[0], end, committed) {
						text.WriteString(attributes(r) + " " + recordLine(r, r.Offset))
					}
					return text.String()
				}
				if d := difference(read(m.standby), read(m.source)); d != "" {
					t.Errorf("%s-%d, with read_committed=%t: %s", topic, p, committed, d)
				}
			}
		}
	}
	m.mustBeEqualInJava(t, topics...)
}

func (m mirroredPair) mustBeEqualInJava(t *testing.T, topics ...string) {
	t.Helper()
	m.awaitBounds(t, topics...)
	dirs := map[*broker]string{m.source: t.TempDir(), m.standby: t.TempDir()}
	for b, dir := range dirs {
		driverPeer{newestJava()}.consume(t, b.Addr, dir, topics)
	}
	for _, topic := range topics {
		want, wantErr := os.ReadFile(filepath.Join(dirs[m.source], topic))
		got, gotErr := os.ReadFile(filepath.Join(dirs[m.standby], topic))
		if err := errors.Join(wantErr, gotErr); err != nil || len(want) == 0 {
			t.Fatalf("%s: the source has %d bytes: %v", topic, len(want), err)
		}
		if d := difference(string(got), string(want)); d != "" {
			t.Errorf("%s, as Java reads it: %s", topic, d)
		}
	}
}

// produceWords writes the values to partition 0, in one batch.
func produceWords(t *testing.T, b *broker, topic, values string) {
	t.Helper()
	var records []*kgo.Record
	for value := range strings.FieldsSeq(values) {
		records = append(records, &kgo.Record{Topic: topic, Value: []byte(value)})
	}
	produceAll(t, b, records)
}

// openTransaction writes a value to partition 0 in a transaction, and returns its client.
func openTransaction(t *testing.T, b *broker, topic, value string) *kgo.Client {
	t.Helper()
	cl := newClient(t, b.Addr, kgo.TransactionalID(value), kgo.TransactionTimeout(14*time.Minute),
		kgo.RecordPartitioner(kgo.ManualPartitioner()))
	t.Cleanup(cl.Close)
	if err := cl.BeginTransaction(); err != nil {
		t.Fatal(err)
	}
	record := &kgo.Record{Topic: topic, Key: []byte(value), Value: []byte(value), Timestamp: interopTime(0)}
	if err := cl.ProduceSync(t.Context(), record).FirstErr(); err != nil {
		t.Fatal(err)
	}
	return cl
}
