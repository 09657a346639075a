package console_test

import (
	"bytes"
	"context"
	"io"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/cli"
	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/console/web"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/node"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/consoletest"
)

func TestTheConsoleAndTheCommandsReportAFullDisk(t *testing.T) {
	t.Parallel()
	props := config.Default()
	props["log.dirs"] = "/data"
	props["listeners"] = "PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0"
	props["ottla.http.listener"] = ""
	settings, _, err := config.Load(props)
	if err != nil {
		t.Fatal(err)
	}
	disk := vfs.NewMem()
	n, err := node.Open(t.Context(), node.Config{Settings: settings, FS: disk})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		disk.SetSpace(1 << 40)
		if err := n.Close(context.Background()); err != nil {
			t.Error(err)
		}
	})
	bootstrap := n.Addr("PLAINTEXT")
	b := consoletest.New(t, []string{bootstrap}, web.Config{})
	if _, err := b.Kadm.CreateTopic(t.Context(), 1, 1, nil, "orders"); err != nil {
		t.Fatal(err)
	}
	disk.SetSpace(1)
	b.Kafka.Produce(t.Context(), &kgo.Record{Topic: "orders", Value: make([]byte, 600_000)}, nil)

	const problem = "broker 1: log directory /data is full, and rejects writes"
	run := func(args ...string) (stdout string, code int) {
		var out bytes.Buffer
		code = cli.RunContext(t.Context(), command.Host{
			Args: append(args, "-b", bootstrap),
			Out:  &out,
			Err:  io.Discard,
		})
		return out.String(), code
	}
	b.Await(web.HealthPath, "1 node failing")
	b.Await("/", "Needs attention", problem, "free space on the disk")
	b.Await("/", "Components", "PLAINTEXT", "__consumer_offsets")
	b.Await("/brokers", "Failing", problem)
	b.Await("/brokers/1", "Failing", problem)
	for _, args := range [][]string{{"cluster", "health"}, {"doctor", "--for", "0s", t.TempDir()}} {
		if out, code := run(args...); code != 3 || strings.Count(out, "/data") != 1 || !strings.Contains(out, problem) {
			t.Errorf("%s exits with %d and prints:\n%s", args[0], code, out)
		}
	}
}
