package cli

import (
	"bytes"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/servecmd"
	"ottla.dev/ottla/internal/kafka/config"
)

func saved(t *testing.T, dir, name, content string) string {
	t.Helper()
	path := filepath.Join(dir, name)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func asUTF16(ascii string) string {
	return "\xff\xfe" + strings.Join(strings.Split(ascii, ""), "\x00") + "\x00"
}

// The test creates no client: it only checks the address that was read from the file.
func TestClientPropertiesNameTheirCluster(t *testing.T) {
	for _, c := range []struct{ file, servers, warning string }{
		{"\ufeffbootstrap.servers=a.invalid:1\r\n", "a.invalid:1", ""},
		{asUTF16("bootstrap.servers=a.invalid:1 \r\n"), "a.invalid:1", ""},
		{"bootstrap.server=a.invalid:1\n", "", "did you mean bootstrap.servers?"},
		{"KAFKA_BOOTSTRAP_SERVERS=a.invalid:1\n", "", "did you mean bootstrap.servers?"},
		{"metadata.broker.list=a.invalid:1\n", "a.invalid:1", ""},
		{"\u200bbootstrap.servers=a.invalid:1\n", "", "did you mean bootstrap.servers?"},
		{"bootstrap.servers=\n", "", "is empty"},
		{"", "", "no properties"},
	} {
		got, err := command.ReadClientConfig(saved(t, t.TempDir(), "c", c.file), "", nil)
		if err != nil {
			t.Fatal(err)
		}
		w := strings.Join(got.Warnings, "")
		if got.Servers != c.servers || !strings.Contains(w, c.warning) || c.warning == "" && w != "" {
			t.Errorf("%q: servers %q, warnings %q", c.file, got.Servers, w)
		}
	}
	if seeds, err := command.SeedBrokers(" , "); err == nil {
		t.Errorf("an empty list became %q", seeds)
	}
}

// The test sends no request, and sets the default address to one that does not exist.
func TestTheDefaultAddressDoesNotReplaceAnIntendedOne(t *testing.T) {
	t.Setenv("HOME", t.TempDir())
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	path, err := command.ProfilesFile()
	if err != nil {
		t.Fatal(err)
	}
	saved(t, filepath.Dir(path), filepath.Base(path), `{"profiles":{"p":{"bootstrap_server":"profile.invalid:1"}}}`)
	for _, tc := range []struct{ file, flag, servers, err string }{
		{"bootstrap.server=file.invalid:1\n", "", "", "did you mean bootstrap.servers?"},
		{"bootstrap.servers=\n", "", "", "no bootstrap server is specified"},
		{"bootstrap.server=file.invalid:1\n", "--bootstrap-server=flag.invalid:1", "flag.invalid:1", ""},
		{"linger.ms=5\n", "", "flag.invalid:1", ""},
		{"linger.ms=5\n", "--profile=p", "profile.invalid:1", ""},
		{"bootstrap.servers=file.invalid:1\n", "--profile=p", "file.invalid:1", ""},
	} {
		var c command.Cluster
		cmd := &cobra.Command{}
		cmd.SetErr(io.Discard)
		c.AddFlags(cmd)
		c.Servers = "flag.invalid:1"
		args := []string{"--timeout=1s", "--command-config", saved(t, t.TempDir(), "c", tc.file), tc.flag}
		if err := cmd.ParseFlags(args); err != nil {
			t.Fatal(err)
		}
		client, err := c.Client()
		if err == nil {
			client.Close()
		}
		if (err == nil) != (tc.err == "") || err != nil && !strings.Contains(err.Error(), tc.err) ||
			err == nil && c.Servers != tc.servers {
			t.Errorf("%q with %q: servers %s, error %v", tc.file, tc.flag, c.Servers, err)
		}
	}
}

func TestServerPropertiesInUTF16LogNoPassword(t *testing.T) {
	t.Setenv("KAFKA_NUM_PARTITIONS", "hunter2")
	var log bytes.Buffer
	file := saved(
		t,
		t.TempDir(),
		"s",
		asUTF16("process.roles=broker,controller\r\nnode.id=7\r\ncontroller.listener.names=CONTROLLER\r\n"+
			"listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0\r\nssl.key.password=hunter2\r\n"),
	)
	s, err := (&servecmd.SettingsSource{File: file}).Load(slog.New(slog.NewTextHandler(&log, nil)))
	if err != nil || s.NodeID() != 7 {
		t.Fatal(err)
	}
	if text := strings.ReplaceAll(log.String(), `\x00`, ""); strings.Contains(text, "hunter2") ||
		!strings.Contains(text, "KAFKA_NUM_PARTITIONS") {
		t.Errorf("the log: %s", text)
	}
}

func TestIgnoredVariablesAreThoseOfProperties(t *testing.T) {
	environ := []string{
		"KAFKA_NODE_ID=1", "KAFKA_CFG_LISTENERS=x", "KAFKA_HEAP_OPTS=x", "KAFKA_PORT_9092_TCP=x", "KAFKA_RACK=a",
		"HOME=/",
	}
	got := config.PropertyVariables(environ, map[string]string{"broker.rack": "${env:KAFKA_RACK}"})
	if !slices.Equal(got, []string{"KAFKA_CFG_LISTENERS", "KAFKA_NODE_ID"}) {
		t.Error(got)
	}
}

func TestPasswordsAndProfilesAsTheyAreSaved(t *testing.T) {
	for _, in := range []string{
		"\ufeffsecret é\r\n", "secret é\rmore\r", asUTF16("secret ") + "\xe9\x00\r\x00\n\x00",
	} {
		got, err := secret(t.Context(), command.Host{In: strings.NewReader(in), Err: io.Discard})
		if err != nil || got != "secret é" {
			t.Errorf("%q: %q, %v", in, got, err)
		}
	}
	if got, err := secret(t.Context(), command.Host{In: strings.NewReader("secret \xe9\r\n")}); err == nil {
		t.Errorf("a password that is not UTF-8 was read as %q", got)
	}
	t.Setenv("HOME", t.TempDir())
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	path, err := command.ProfilesFile()
	if err != nil {
		t.Fatal(err)
	}
	saved(
		t,
		filepath.Dir(path),
		filepath.Base(path),
		asUTF16(`{"used":"p","profiles":{"p":{"bootstrap_server":"a.invalid:1"}}}`),
	)
	if p, err := command.FindProfile(""); err != nil || p.Servers != "a.invalid:1" {
		t.Errorf("%+v, %v", p, err)
	}
}
