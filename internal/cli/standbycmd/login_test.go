package standbycmd

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/servecmd"
)

func TestABrokersLoginNeedsNothingFromThisMachine(t *testing.T) {
	t.Chdir(t.TempDir())
	var stderr strings.Builder
	tls := servecmd.NewTLS(command.Host{Out: io.Discard, Err: &stderr})
	tls.SetArgs([]string{"init", "tls", "--node", "1=localhost"})
	if err := tls.ExecuteContext(t.Context()); err != nil {
		t.Fatal(err)
	}
	own, err := command.ReadClientConfig(filepath.Join("tls", "admin.properties"), "", nil)
	if err != nil {
		t.Fatal(err)
	}
	public := withoutLogin(own.Props)
	props, err := readBrokersLogin(command.Host{Err: &stderr}, "--source-config",
		filepath.Join("tls", "admin.properties"))
	if err != nil {
		t.Fatal(err)
	}
	if err := os.RemoveAll("tls"); err != nil {
		t.Fatal(err)
	}
	for _, p := range []map[string]string{props, public} {
		if _, err := command.NewClientConfig(p); err != nil || p["ssl.truststore.certificates"] == "" {
			t.Errorf("without the files: %v", err)
		}
	}
	if props["ssl.keystore.key"] == "" || public["ssl.keystore.key"]+public["ssl.keystore.location"] != "" {
		t.Error("the key is missing from the login, or is passed on without being asked for")
	}
}

func TestABrokersLoginHasItsReferencesResolvedAndNamesOtherFiles(t *testing.T) {
	t.Setenv("STORE_PASSWORD", "hunter2")
	path := filepath.Join(t.TempDir(), "source.properties")
	const text = "config.providers=env\nsecurity.protocol=SSL\nssl.truststore.location=/etc/ottla/source.jks\n" +
		"ssl.truststore.password=${env:STORE_PASSWORD}\n"
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	var stderr strings.Builder
	props, err := readBrokersLogin(command.Host{Err: &stderr}, "--source-config", path)
	if err != nil || props["ssl.truststore.password"] != "hunter2" || props["config.providers"] != "" {
		t.Errorf("got %v, %v", props, err)
	}
	if !strings.Contains(stderr.String(), "each broker needs the file /etc/ottla/source.jks") {
		t.Errorf("the warnings are %q", stderr.String())
	}
}
