package company_test

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"net/http"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"ottla.dev/ottla/internal/test/process"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

// This file has the ways to reach a cluster: commands, users and their clients.

// admin is the super user that `ottla init` creates.
const admin = "admin"

// commandIn returns a command that gets none of the developer's profiles, variables or cloud credentials.
func commandIn(home, program string, args []string) *exec.Cmd {
	cmd := exec.Command(program, args...)
	cmd.Dir = home
	cmd.Env = []string{"HOME=" + home, "AWS_EC2_METADATA_DISABLED=true"}
	process.DieWithParent(cmd)
	return cmd
}

// command returns an `ottla` command on the node's machine.
func (n *node) command(args ...string) *exec.Cmd {
	cmd := commandIn(n.dir, n.program, args)
	cmd.Env = append(cmd.Env, n.env...)
	return cmd
}

// command returns an operator's `ottla` command. Its profile logs in as admin, unless args has --command-config.
func (c *cluster) command(args ...string) *exec.Cmd { return commandIn(c.home, c.program, args) }

// output runs a command and returns its standard output. An error includes both outputs.
func output(cmd *exec.Cmd) (string, error) {
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("ottla %s: %w\n%s%s", strings.Join(cmd.Args[1:], " "), err, out, &stderr)
	}
	return string(out), err
}

// try runs a command that may fail.
func (c *cluster) try(args ...string) (string, error) { return output(c.command(args...)) }

// run runs a command that must succeed, and returns its standard output.
func (c *cluster) run(args ...string) string {
	c.t.Helper()
	out, err := c.try(args...)
	check(c.t, err)
	return out
}

// await repeats a command until it succeeds with an output that contains want.
func (c *cluster) await(want string, args ...string) {
	c.t.Helper()
	c.eventually(func() error {
		out, err := c.try(args...)
		if err == nil && !strings.Contains(out, want) {
			return fmt.Errorf("ottla %s printed %q, want %q", strings.Join(args, " "), out, want)
		}
		return err
	})
}

// eventually waits until try succeeds. It polls slowly, because try usually starts a process.
func (c *cluster) eventually(try func() error) {
	c.t.Helper()
	check(c.t, wait.Every(c.t.Context(), time.Second, wait.Limit, try))
}

// decodeRows decodes the output of a command with `-o json`.
func decodeRows[Row any](out string) (rows []Row, _ error) {
	for decoder := json.NewDecoder(strings.NewReader(out)); decoder.More(); {
		var row Row
		if err := decoder.Decode(&row); err != nil {
			return nil, fmt.Errorf("%w in %q", err, out)
		}
		rows = append(rows, row)
	}
	return rows, nil
}

// createApp creates a user. The rights are flags of `ottla app create`.
func (c *cluster) createApp(user string, rights ...string) {
	c.t.Helper()
	c.run(append([]string{"app", "create", user, "--file", c.settings(user)}, rights...)...)
}

// settings returns the path of the client properties of admin, or of a user from createApp.
func (c *cluster) settings(user string) string {
	return filepath.Join(c.home, c.name, user+".properties")
}

func (c *cluster) password(user string) string {
	c.t.Helper()
	match := regexp.MustCompile(`password="(.+?)"`).FindStringSubmatch(readFile(c.t, c.settings(user)))
	if match == nil {
		c.t.Fatalf("%s has no password", c.settings(user))
	}
	return match[1]
}

func (c *cluster) tlsConfig() *tls.Config {
	c.t.Helper()
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(readFile(c.t, filepath.Join(c.home, c.name, "ca.pem"))))
	return &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS12}
}

// login returns the options with which a Kafka client connects as a user.
func (c *cluster) login(user string) []kgo.Opt {
	c.t.Helper()
	return []kgo.Opt{
		kgo.SeedBrokers(c.brokers()...),
		kgo.DialTLSConfig(c.tlsConfig()),
		kgo.SASL(scram.Auth{User: user, Pass: c.password(user)}.AsSha512Mechanism()),
	}
}

// client returns a user's Kafka client, which the caller must close.
func (c *cluster) client(user string, options ...kgo.Opt) *kgo.Client {
	c.t.Helper()
	client, err := kgo.NewClient(slices.Concat(c.login(user), options)...)
	check(c.t, err)
	return client
}

// httpClient returns a client that trusts the nodes. A request logs in with SetBasicAuth(user, c.password(user)).
func (c *cluster) httpClient() *http.Client {
	c.t.Helper()
	return &http.Client{
		Transport: &http.Transport{TLSClientConfig: c.tlsConfig(), DisableKeepAlives: true},
		Timeout:   testbed.Timeout,
	}
}
