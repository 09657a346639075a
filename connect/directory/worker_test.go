package directory

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"ottla.dev/ottla/connect/transform"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/internal/test/workertest"
	"ottla.dev/ottla/internal/worker"
	"ottla.dev/ottla/ottlatest"
)

func TestExactlyOnceInAWorkerThatRestarts(t *testing.T) {
	const rows = 20000
	r := newRig(
		t,
		own,
		"connector.class", "DirectorySource",
		"cleanup.policy", "MOVE",
		"exactly.once.support", "required",
		"key.fields", "id",
		"key.converter", "StringConverter",
		"empty.poll.wait.ms", "20",
		"producer.override.buffer.memory", "100000",
	)
	var text strings.Builder
	for i := range rows {
		fmt.Fprintf(&text, "%d,row\n", i)
	}
	r.write("a.csv", "id,name\n"+text.String())
	secret := filepath.Join(t.TempDir(), "secret")
	r.check(os.WriteFile(secret, []byte("id,name\nsecret,row\n"), 0o600))
	r.check(os.Symlink(secret, filepath.Join(r.root, "in/0.csv")))
	bootstrap := ottlatest.NewCluster(
		t,
		ottlatest.Property("broker.session.timeout.ms", "600000"),
		ottlatest.Property("group.initial.rebalance.delay.ms", "0"),
		ottlatest.Property("offsets.topic.num.partitions", "1"),
		ottlatest.Property("transaction.state.log.num.partitions", "1"),
	).Bootstrap()[0]
	props := testbed.WorkerProperties(bootstrap, "g")
	props["exactly.once.source.support"] = "enabled"
	restrict := func(cfg *worker.Config) { cfg.Access = worker.Access{Paths: []string{r.root}} }
	w := workertest.Start(t, props, Plugins(), restrict)
	w.Put("c", r.config)
	testbed.Consume(t, bootstrap, "t", 1)
	w.Stop()
	w = workertest.Start(t, props, Plugins(), restrict)
	r.write(".b.csv", fmt.Sprintf("id,name\n%d,last\n", rows))
	r.check(os.Rename(filepath.Join(r.root, "in/.b.csv"), filepath.Join(r.root, "in/b.csv")))
	for i, record := range testbed.Consume(t, bootstrap, "t", rows+1) {
		if string(record.Key) != fmt.Sprint(i) {
			t.Fatalf("record %d has the key %s", i, record.Key)
		}
	}
	wait.For(t, "the files are moved, and the link is reported", func() error {
		got := fmt.Sprint(r.files(), w.Status("c").Tasks)
		if !strings.HasPrefix(got, "[done/a.csv done/b.csv in/0.csv]") ||
			!strings.Contains(got, "0.csv is not read: access to") {
			return fmt.Errorf("%s", got)
		}
		return nil
	})
}

func TestAFileWithARecordThatATransformRejectsIsKept(t *testing.T) {
	r := newRig(t, own,
		"connector.class", "DirectorySource",
		"cleanup.policy", "DELETE",
		"empty.poll.wait.ms", "20",
		"transforms", "cast",
		"transforms.cast.type", "org.apache.kafka.connect.transforms.Cast$Value",
		"transforms.cast.spec", "n:int32",
	)
	r.write("a.csv", "id,n\n1,x\n2,2\n")
	bootstrap := ottlatest.NewCluster(t, ottlatest.Property("group.initial.rebalance.delay.ms", "0")).Bootstrap()[0]
	var log strings.Builder // read after the worker has stopped
	setUp := func(cfg *worker.Config) {
		cfg.Access = worker.Access{Paths: []string{r.root}}
		cfg.Log = slog.New(slog.NewTextHandler(&log, nil))
	}
	w := workertest.Start(t, testbed.WorkerProperties(bootstrap, "g"), Plugins().With(transform.Plugins()), setUp)
	w.Do("PUT", "/connectors/c/config", r.config, nil)
	wait.Until(t, "the task has failed", func() bool {
		return strings.Contains(fmt.Sprint(w.Status("c").Tasks), "failed in stage TRANSFORMATION")
	})

	r.config["errors.tolerance"] = "all"
	r.config["errors.log.include.messages"] = "true"
	w.Do("PUT", "/connectors/c/config", r.config, nil)
	wait.Until(t, "the file has left the directory", func() bool {
		_, err := os.Stat(filepath.Join(r.root, "in/a.csv"))
		return err != nil
	})
	w.Stop()
	r.equal(r.files(), "[bad/a.csv]")
	if !strings.Contains(log.String(), `value="[1 x]"`) {
		t.Errorf("the log lacks the value of the rejected record:\n%s", &log)
	}
}
