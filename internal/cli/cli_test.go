package cli_test

import (
	"bytes"
	"cmp"
	"context"
	"encoding/hex"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"ottla.dev/ottla"
	"ottla.dev/ottla/internal/cli"
	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/data/schema"
	"ottla.dev/ottla/internal/sys/loopback"
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/wait"
)

// TestMain makes the test binary act as the `ottla` command for the testscript transcripts in
// testdata. With REWRITE=1, a failing `cmp` updates the expected output in the transcript.
func TestMain(m *testing.M) {
	testscript.Main(m, map[string]func(){
		"ottla": func() {
			schemas := map[string]command.Schema{"avro": schema.Avro, "protobuf": schema.Protobuf}
			if os.Getenv("CORE") != "" {
				schemas = nil
			}
			os.Exit(cli.Run(command.Host{
				Program: os.Getenv("PROGRAM"),
				Args:    os.Args[1:],
				In:      os.Stdin,
				Out:     os.Stdout,
				Err:     os.Stderr,
				Schemas: schemas,
			}))
		},
	})
}

func TestTranscripts(t *testing.T) {
	n := nodes{running: map[*testscript.TestScript]*ottla.Node{}}
	var c clients
	testscript.Run(t, testscript.Params{
		Dir:                "testdata",
		UpdateScripts:      os.Getenv("REWRITE") != "",
		RequireUniqueNames: true,
		Setup: func(env *testscript.Env) error {
			env.Vars = append(env.Vars, suite.CommandEnv()...)
			return nil
		},
		Cmds: map[string]func(*testscript.TestScript, bool, []string){
			"node":     n.start,
			"halt":     n.stop, // testscript has a built-in stop command, which ends the script
			"freeport": freePort,
			"await":    await,
			"kafka":    kafkaLogDir,

			"issuer":    issuer,
			"tokenfile": tokenFile,
			"flip":      flip,
			"resize":    resize,

			"member":      c.member,
			"leave":       c.leave,
			"transaction": c.transaction,
			"end":         c.end,
			"hang":        c.hang,
			"offset":      c.offset,
		},
	})
}

// nodes tracks the in-process nodes that scripts have started.
type nodes struct {
	mu      sync.Mutex
	running map[*testscript.TestScript]*ottla.Node
}

// start implements the script command `node [key=value…]`. It starts a node with its data in the
// directory "data", and sets the environment so that `ottla` connects to it without -b.
func (n *nodes) start(ts *testscript.TestScript, neg bool, args []string) {
	props := map[string]string{
		"listeners":                   "PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0",
		"ottla.http.listener":         "",
		"log.flush.interval.messages": "9223372036854775807",
		"log.dirs":                    ts.MkAbs("data"),
	}
	for _, a := range args {
		key, value, ok := strings.Cut(a, "=")
		if !ok || neg {
			ts.Fatalf("usage: node [key=value…]")
		}
		props[key] = value
	}
	node, err := ottla.Open(context.Background(), ottla.Config{Properties: props})
	ts.Check(err)
	n.mu.Lock()
	n.running[ts] = node
	n.mu.Unlock()
	ts.Defer(func() { n.stop(ts, false, nil) })
	ts.Setenv("OTTLA_BOOTSTRAP_SERVER", cmp.Or(node.Addr("PLAINTEXT"), node.Addr("SASL_PLAINTEXT")))
	ts.Setenv("CONTROLLER", node.Addr("CONTROLLER"))
	ts.Setenv("TLS", node.Addr("SSL"))
	ts.Setenv("SASL_TLS", node.Addr("SASL_SSL"))
	ts.Setenv("HTTP", node.HTTPAddr())
	ts.Setenv("SASL", node.Addr("SASL_PLAINTEXT"))
}

// stop implements the script command `halt`, which shuts the script's node down cleanly.
func (n *nodes) stop(ts *testscript.TestScript, _ bool, _ []string) {
	n.mu.Lock()
	node := n.running[ts]
	delete(n.running, ts)
	n.mu.Unlock()
	if node == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	ts.Check(node.Close(ctx))
}

// tokenFile implements the script command `tokenfile PRINTED PROPERTIES`, which writes a client
// properties file for a printed delegation token.
func tokenFile(ts *testscript.TestScript, _ bool, args []string) {
	fields := strings.Split(ts.ReadFile(args[0]), "\t")
	text := fmt.Sprintf("security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\n"+
		"sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username=%q password=%q tokenauth=\"true\";\n",
		fields[0],
		fields[1])
	ts.Check(os.WriteFile(ts.MkAbs(args[1]), []byte(text), 0o600))
}

// freePort implements the script command `freeport NAME…`, which sets each variable to an unused
// loopback address.
func freePort(ts *testscript.TestScript, _ bool, names []string) {
	for _, name := range names {
		addr, err := free.Free()
		ts.Check(err)
		ts.Setenv(name, addr)
	}
}

var free loopback.Addrs // shared by all tests in this package

// await implements the script command `await ADDRESS`, which waits until the address accepts
// connections.
func await(ts *testscript.TestScript, _ bool, args []string) {
	ts.Check(awaitAddr(args[0]))
}

func awaitAddr(addr string) error {
	return wait.Poll(context.Background(), wait.Limit, func() error {
		c, err := net.DialTimeout("tcp", addr, time.Second)
		if err != nil {
			return err
		}
		return c.Close()
	})
}

// kafkaLogDir implements the script command `kafka DIR`, which unpacks a log directory written by
// Apache Kafka.
func kafkaLogDir(ts *testscript.TestScript, _ bool, args []string) {
	ts.Check(unpackKafka(ts.MkAbs(args[0])))
}

func unpackKafka(dir string) error {
	text, err := os.ReadFile(filepath.Join("testdata", "kafka-4.4.0.hex"))
	if err != nil {
		return err
	}
	var f *os.File
	for line := range strings.Lines(string(text)) {
		line = strings.TrimSpace(line)
		switch {
		case line == "" || line[0] == '#':
		case strings.HasPrefix(line, "-- "):
			name := filepath.Join(dir, filepath.FromSlash(strings.Trim(line, "- ")))
			if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
				return err
			}
			if f != nil {
				f.Close()
			}
			if f, err = os.Create(name); err != nil {
				return err
			}
		default:
			b, err := hex.DecodeString(line)
			if err != nil {
				return err
			}
			if _, err := f.Write(b); err != nil {
				return err
			}
		}
	}
	return f.Close()
}

// flip implements the script command `flip FILE POSITION`, which flips one bit of a file. A
// negative position counts from the end.
func flip(ts *testscript.TestScript, _ bool, args []string) {
	name := ts.MkAbs(args[0])
	b, err := os.ReadFile(name)
	ts.Check(err)
	at, err := strconv.Atoi(args[1])
	ts.Check(err)
	if at < 0 {
		at += len(b)
	}
	b[at] ^= 1
	ts.Check(os.WriteFile(name, b, 0o644))
}

// resize implements the script command `resize FILE SIZE`, which truncates a file or extends it
// with zeros.
func resize(ts *testscript.TestScript, _ bool, args []string) {
	size, err := strconv.ParseInt(args[1], 10, 64)
	ts.Check(err)
	ts.Check(os.Truncate(ts.MkAbs(args[0]), size))
}

// Interrupting serve before the node is ready is not an error.
func TestServeInterruptedDuringStartupSucceeds(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	var out, errs bytes.Buffer
	code := cli.RunContext(ctx, command.Host{
		Args: []string{
			"serve", "--set", "log.dirs=" + t.TempDir(), "--set", "ottla.http.listener=",
			"--set", "listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0",
		},
		Out: &out, Err: &errs,
	})
	if code != 0 {
		t.Errorf("exit code %d\n%s%s", code, out.String(), errs.String())
	}
}
