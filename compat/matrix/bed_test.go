package matrix_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/test/process"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/testbed/mongobed"
	"ottla.dev/ottla/internal/test/wait"
)

// A bed is the node and the servers that all cells share.
type bed struct {
	*testing.T
	exe, dir string
	flags    []string // of the node
	at       testbed.Addresses
	console  string
	worker   testbed.REST
	client   *kgo.Client
	admin    *kadm.Client
	api      *receiver

	// The servers exist only in a run with servers.
	postgres *testbed.Postgres
	mysql    *testbed.MySQL
	mariaDB  *testbed.MySQL
	mongo    *mongobed.ReplicaSet
	search   testbed.REST
	store    testbed.S3
	duckDB   *testbed.IcebergEngine
}

const bucket = "archive"

func startBed(t *testing.T) *bed {
	b := newBed(t)
	b.serve(testbed.Ottla(t))
	return b
}

// newBed returns a bed whose node does not run yet.
func newBed(t *testing.T) *bed {
	b := &bed{T: t, dir: t.TempDir(), at: testbed.FreeAddresses(t), api: startReceiver(t)}
	b.console = testbed.FreeAddr(t)
	b.worker = testbed.REST{TB: t, URL: "http://" + b.at.Connect}
	// These settings only shorten the waits. The test sees that a sink is done when its offsets are committed.
	worker := testbed.WriteProperties(t, settings{"offset.flush.interval.ms": "200", "session.timeout.ms": "60000"})
	b.flags = append(b.at.Flags(t),
		"--set", "ottla.http.listener="+b.console, "--set", "ottla.connect.config="+worker,
		"--set", "group.initial.rebalance.delay.ms=0",
		"--set", "offsets.topic.num.partitions=2", "--set", "transaction.state.log.num.partitions=2",
	)
	return b
}

// serve starts the node with a program, which then runs the commands too.
func (b *bed) serve(exe string) *process.Process {
	b.exe = exe
	node := testbed.Start(b.T, b.command(b.Context(), append([]string{"serve"}, b.flags...)...))
	node.Await(b.T, "the worker is healthy", func() error { return b.worker.Try("GET", "/health", nil, nil) })
	b.client = testbed.Client(b.T, b.at.Broker)
	b.admin = kadm.NewClient(b.client)
	return node
}

func (b *bed) startServers() {
	b.postgres = testbed.StartPostgres(b.T, "max_connections=300")
	b.mysql = testbed.StartMySQL(b.T, "--max-connections=300", "--default-time-zone=+00:00")
	b.mariaDB = testbed.StartMariaDB(b.T, "--default-time-zone=+00:00")
	b.mongo = mongobed.Start(b.T, 1)
	b.search = testbed.StartOpenSearch(b.T)
	b.store = testbed.StartS3(b.T)
	b.store.MakeBucket(b.T, bucket)
	b.duckDB = testbed.StartDuckDB(b.T)
}

func (b *bed) command(ctx context.Context, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, b.exe, args...)
	cmd.Dir = b.dir
	cmd.Env = append(b.at.Env(), "PATH="+os.Getenv("PATH"), "HOME="+b.dir, "TMPDIR="+b.dir,
		"AWS_EC2_METADATA_DISABLED=true")
	return cmd
}

// ottla runs a command, and returns its standard output.
func (b *bed) ottla(input string, args ...string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(b.Context(), *maxWait)
	defer cancel()
	var messages bytes.Buffer
	cmd := b.command(ctx, args...)
	cmd.Stdin = strings.NewReader(input)
	cmd.Stderr = &messages
	out, err := cmd.Output()
	if err != nil {
		return out, fmt.Errorf("ottla %s: %w: %s", args[0], err, &messages)
	}
	return out, nil
}

// directory creates a directory that connectors may use.
func (b *bed) directory(name string) (string, error) {
	dir := filepath.Join(b.dir, "ottla-files", name)
	return dir, os.MkdirAll(dir, 0o750)
}

func (b *bed) await(try func() error) error { return wait.Poll(b.Context(), *maxWait, try) }

// settings are properties of a connector.
type settings = map[string]string

func merged(all ...settings) settings {
	result := settings{}
	for _, s := range all {
		maps.Copy(result, s)
	}
	return result
}

func flagsOf(flag string, s settings) (args []string) {
	for name, value := range s {
		args = append(args, flag, name+"="+value)
	}
	return args
}

func (b *bed) startConnector(name string, config ...settings) error {
	return b.worker.Try("PUT", "/connectors/"+name+"/config", merged(config...), nil)
}

// deleteConnector keeps the worker small. A connector that was rejected does not exist, which is no error here.
func (b *bed) deleteConnector(name string) { _ = b.worker.Try("DELETE", "/connectors/"+name, nil, nil) }

// rejection returns the cause for which a connector has failed, or has stopped a table or topic.
func (b *bed) rejection(name string) error {
	var status connectstatus.Status
	_ = b.worker.Try("GET", "/connectors/"+name+"/status", nil, &status) // a new connector has none yet
	for _, task := range append(status.Tasks, connectstatus.TaskStatus{State: status.Connector}) {
		if task.Trace != "" {
			return errors.New(task.Trace)
		}
		for _, table := range task.Details.Tables {
			switch table.State {
			case connectstatus.TableHeld, connectstatus.TableSuspended, connectstatus.TableSkipped:
				return fmt.Errorf("%s: %s", table.State, table.Detail)
			}
		}
	}
	return nil
}

func (b *bed) createTopic(name, policy string) error {
	_, err := b.admin.CreateTopic(b.Context(), 1, 1, map[string]*string{"cleanup.policy": &policy}, name)
	return err
}

// records returns the committed records of a topic with one partition, which is not being written.
func (b *bed) records(topic string) (records []*kgo.Record, _ error) {
	ends, err := b.admin.ListEndOffsets(b.Context(), topic)
	if err != nil {
		return nil, err
	}
	client, err := kgo.NewClient(kgo.SeedBrokers(b.at.Broker), kgo.ConsumeTopics(topic), kgo.KeepControlRecords(),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	if err != nil {
		return nil, err
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(b.Context(), *maxWait)
	defer cancel()
	for next := int64(0); next < ends[topic][0].Offset && ctx.Err() == nil; {
		for _, r := range client.PollFetches(ctx).Records() {
			next = r.Offset + 1
			if !r.Attrs.IsControl() {
				records = append(records, r)
			}
		}
	}
	return records, ctx.Err()
}
