package services_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/file"
	"ottla.dev/ottla/connect/iceberg"
	"ottla.dev/ottla/connect/schemaconvert"
	"ottla.dev/ottla/connect/transform"
	"ottla.dev/ottla/internal/cli"
	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/services"
	"ottla.dev/ottla/internal/sys/loopback"
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/wait"
)

// TestMain makes the test binary act as `ottla`, and as its core build, for the transcripts.
func TestMain(m *testing.M) {
	command := func(s command.Services) func() {
		return func() {
			os.Exit(cli.Run(command.Host{Args: os.Args[1:], In: os.Stdin, Out: os.Stdout, Err: os.Stderr, Services: s}))
		}
	}
	plugins := func() connect.Plugins {
		return convert.Plugins().
			With(file.Plugins()).
			With(iceberg.Plugins()).
			With(schemaconvert.Plugins()).
			With(transform.Plugins())
	}
	testscript.Main(m, map[string]func(){"ottla": command(services.New(plugins)), "ottla-core": command(nil)})
}

func TestTranscripts(t *testing.T) { testscript.Run(t, params("testdata")) }

// params gives each script a free address in $BROKER, $CONTROLLER, $SASL, $CONNECT, $REGISTRY and $ICEBERG.
func params(dir string) testscript.Params {
	return testscript.Params{
		Dir: dir,
		Setup: func(env *testscript.Env) error {
			env.Vars = append(env.Vars, suite.CommandEnv()...)
			for _, name := range []string{"BROKER", "CONTROLLER", "SASL", "CONNECT", "REGISTRY", "ICEBERG"} {
				addr, err := free.Free()
				if err != nil {
					return err
				}
				env.Setenv(name, addr)
			}
			env.Setenv("OTTLA_BOOTSTRAP_SERVER", env.Getenv("BROKER"))
			env.Setenv("OTTLA_CONNECT_URL", env.Getenv("CONNECT"))
			return os.WriteFile(
				env.WorkDir+"/node.properties",
				[]byte("process.roles=broker,controller\nnode.id=1\ncontroller.listener.names=CONTROLLER\n"+
					"listeners=PLAINTEXT://"+env.Getenv("BROKER")+",CONTROLLER://"+env.Getenv("CONTROLLER")+
					"\ncontroller.quorum.voters=1@"+env.Getenv("CONTROLLER")+
					"\nlog.dirs=data\nlog.flush.interval.messages=9223372036854775807\ngroup.initial.rebalance.delay.ms=0\n"+
					"broker.session.timeout.ms=600000\noffsets.topic.num.partitions=1\noffsets.topic.replication.factor=1\n"+
					"transaction.state.log.num.partitions=1\ntransaction.state.log.replication.factor=1\ntransaction.state.log.min.isr=1\n"),
				0o600,
			)
		},
		Cmds: map[string]func(*testscript.TestScript, bool, []string){"until": until, "http": request, "exits": exits},
	}
}

var free loopback.Addrs

// until implements `until PATTERN COMMAND…`, which repeats a command until its stdout matches.
func until(ts *testscript.TestScript, _ bool, args []string) {
	pattern := regexp.MustCompile("(?m)" + args[0])
	ts.Check(wait.Poll(context.Background(), wait.Limit, func() error {
		_ = ts.Exec(args[1], args[2:]...) // only the output counts
		if !pattern.MatchString(ts.ReadFile("stdout")) {
			return fmt.Errorf("the output does not match %s", args[0])
		}
		return nil
	}))
}

// exits implements `exits CODE COMMAND…`.
func exits(ts *testscript.TestScript, _ bool, args []string) {
	if err := ts.Exec(args[1], args[2:]...); err == nil || err.Error() != "exit status "+args[0] {
		ts.Fatalf("got %v, want exit status %s", err, args[0])
	}
}

// request implements `http STATUS METHOD URL [BODY [HEADER VALUE]]`, which prints the response body.
// It waits for the server to listen.
func request(ts *testscript.TestScript, _ bool, args []string) {
	args = append(args, "", "", "")
	var resp *http.Response
	ts.Check(wait.Poll(context.Background(), wait.Limit, func() error {
		req, err := http.NewRequest(args[1], args[2], strings.NewReader(args[3])) //nolint:noctx // the script has no context
		ts.Check(err)
		req.Header.Set("Content-Type", "application/json")
		if args[4] != "" {
			req.Header.Set(args[4], args[5])
		}
		req.Host = req.Header.Get("Host")
		req.Close = true
		resp, err = http.DefaultClient.Do(req)
		return err
	}))
	defer resp.Body.Close()
	_, err := io.Copy(ts.Stdout(), resp.Body)
	ts.Check(err)
	if strconv.Itoa(resp.StatusCode) != args[0] {
		ts.Fatalf("status %d, want %s", resp.StatusCode, args[0])
	}
}
