package spec

import "testing"

// The worker has no definition of the properties of a converter, a transform or a missing plugin.
func TestSecretsWithoutADefinitionAreFoundByName(t *testing.T) {
	for _, name := range []string{"snowflake.private.key", "sftp.passphrase", "iceberg.catalog.credential"} {
		props := map[string]string{name: "hunter2"}
		if got := Redactor(Secrets(nil, props))("invalid: hunter2"); got != "invalid: "+Hidden {
			t.Errorf("%s: got %q", name, got)
		}
	}
}
