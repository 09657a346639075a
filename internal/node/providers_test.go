package node_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/metadata/link"
	"ottla.dev/ottla/internal/sys/vfs"
)

const plainJAAS = "listener.name.sasl_plaintext.plain.sasl.jaas.config"

func jaasWithBob(password string) string {
	return plainModule + ` required username="admin" password="admin-secret" user_admin="admin-secret" user_bob="` +
		password + `";`
}

func (f *fixture) admin() client {
	f.t.Helper()
	c, err := f.secure(config.Plain, "admin", "admin-secret")
	if err != nil {
		f.t.Fatal(err)
	}
	return c
}

func writeSecrets(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestADynamicJAASConfigIsResolved(t *testing.T) {
	fs := vfs.NewMem()
	secrets := filepath.Join(t.TempDir(), "secrets")
	props := withSASL(map[string]string{"config.providers": "file", "connection.failed.authentication.delay.ms": "1"})
	reference := "${file:" + secrets + ":bob}"
	f := start(t, fs, props)
	accepts := func(want string) {
		t.Helper()
		for _, password := range []string{"first", "second", reference} {
			_, err := f.secure(config.Plain, "bob", password)
			if errors.Is(err, link.ErrAuthentication) == (password == want) {
				t.Errorf("password %q while it is %q: %v", password, want, err)
			}
		}
	}
	for _, password := range []string{"first", "second"} { // setting the same value reads the file again
		writeSecrets(t, secrets, "bob="+password)
		code := f.admin().alter(ofBroker, "1", plainJAAS, jaasWithBob(reference), "config.providers", "file")
		if code != 0 {
			t.Fatal(kerr.ErrorForCode(code))
		}
		accepts(password)
	}
	f.stop()
	f = start(t, fs, props)
	accepts("second")

	f.stop()
	writeSecrets(t, secrets, "")
	f = start(t, fs, props)
	accepts("")
	if code := f.admin().alter(ofBroker, "1", "message.max.bytes", "2000"); code != 0 {
		t.Errorf("a reference that no longer resolves blocks other changes: %v", kerr.ErrorForCode(code))
	}
}

func TestDynamicReferencesUseOnlyStaticProvidersAndRevealNothing(t *testing.T) {
	allowed := filepath.Join(t.TempDir(), "secrets")
	other := filepath.Join(t.TempDir(), "secrets")
	writeSecrets(t, allowed, "size=2000\nhuge=777777\nword=hunter2\nwhole="+jaasWithBob("x"))
	writeSecrets(t, other, "word=hunter2")
	c := start(t, nil, withSASL(map[string]string{
		"config.providers": "file", "config.providers.file.param.allowed.paths": filepath.Dir(allowed),
	})).admin()
	ref := func(key string) string { return "${file:" + allowed + ":" + key + "}" }
	for _, tc := range []struct {
		want    string
		configs []string
	}{
		{"is not declared", []string{plainJAAS, jaasWithBob("${env:HOME}")}},
		{"is not declared", []string{plainJAAS, jaasWithBob("${env:HOME}"), "config.providers", "env"}},
		{
			"path not allowed by config.providers.file.param.allowed.paths",
			[]string{
				plainJAAS, jaasWithBob("${file:" + other + ":word}"), "config.providers.file.param.allowed.paths", "/",
			},
		},
		{"key not found in the file", []string{plainJAAS, jaasWithBob(ref("missing"))}},
		{"not valid", []string{plainJAAS, ref("word")}},
		{"not valid", []string{"message.max.bytes", ref("word")}},
		{"in the log of broker 1", []string{"num.io.threads", ref("huge")}},
		{"invalid config value", []string{"unclean.leader.election.enable", ref("word")}},
		{"", []string{plainJAAS, ref("whole"), "message.max.bytes", ref("size")}},
	} {
		req := kmsg.NewPtrIncrementalAlterConfigsRequest()
		r := kmsg.NewIncrementalAlterConfigsRequestResource()
		r.ResourceType = ofBroker
		r.ResourceName = "1"
		for i := 0; i < len(tc.configs); i += 2 {
			r.Configs = append(r.Configs,
				kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: tc.configs[i], Value: &tc.configs[i+1]})
		}
		req.Resources = append(req.Resources, r)
		got := do[*kmsg.IncrementalAlterConfigsResponse](c, req, 1).Resources[0]
		message := ""
		if got.ErrorMessage != nil {
			message = *got.ErrorMessage
		}
		if (got.ErrorCode == 0) != (tc.want == "") || !strings.Contains(message, tc.want) ||
			strings.Contains(message, "hunter2") || strings.Contains(message, "777777") {
			t.Errorf("%v: error %d %q, want %q", tc.configs, got.ErrorCode, message, tc.want)
		}
	}
	c.expectConfig(ofBroker, "1", "message.max.bytes", ref("size"), config.SourceBroker)
	c.create("t", 1)
	c.expectConfig(ofTopic, "t", "max.message.bytes", "2000", config.SourceBroker)
}

// The response must not depend on which files, keys and variables exist on the broker.
func TestAnUnauthorizedClientCannotProbeFilesThroughConfigs(t *testing.T) {
	secrets := filepath.Join(t.TempDir(), "secrets")
	writeSecrets(t, secrets, "size=2000\nword=hunter2")
	f := start(t, nil, withACLs(map[string]string{"config.providers": "file,env"}))
	alice, err := f.secure(config.Plain, "alice", "wonder land")
	if err != nil {
		t.Fatal(err)
	}
	for _, ref := range []string{
		"file:" + secrets + ":size",
		"file:" + secrets + ":word",
		"file:" + secrets + ":none",
		"file:" + secrets + "2:size",
		"env:OTTLA_TEST_UNSET",
	} {
		code := alice.alter(ofBroker, "1", "message.max.bytes", "${"+ref+"}")
		if code != kerr.ClusterAuthorizationFailed.Code {
			t.Errorf("%s: %v", ref, kerr.ErrorForCode(code))
		}
	}
	if code := f.admin().alter(ofBroker, "1", "message.max.bytes", "${file:"+secrets+":size}"); code != 0 {
		t.Errorf("an authorized client: %v", kerr.ErrorForCode(code))
	}
}

func TestAnErrorDoesNotQuoteAReferenceThatWasSetEarlier(t *testing.T) {
	secrets := filepath.Join(t.TempDir(), "secrets")
	writeSecrets(t, secrets, "pin=777777")
	c := start(t, nil, withSASL(map[string]string{"config.providers": "file"})).admin()
	if code := c.alter(ofBroker, "1", "log.local.retention.ms", "${file:"+secrets+":pin}"); code != 0 {
		t.Fatal(kerr.ErrorForCode(code))
	}
	req := &kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: ofBroker, ResourceName: "1",
		Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: "log.retention.ms", Value: new("1000")}},
	}}}
	got := do[*kmsg.IncrementalAlterConfigsResponse](c, req, 1).Resources[0]
	if got.ErrorCode == 0 || got.ErrorMessage == nil {
		t.Fatal("a retention below the local retention was accepted")
	}
	if strings.Contains(*got.ErrorMessage, "777777") {
		t.Errorf("the error quotes the resolved value: %s", *got.ErrorMessage)
	}
}
