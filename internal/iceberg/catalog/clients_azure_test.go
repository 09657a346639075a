package catalog

import (
	"testing"

	"ottla.dev/ottla/internal/sys/objstore"
)

func TestClientsLearnTheAzureCloud(t *testing.T) {
	for suffix, want := range map[string]string{
		"core.windows.net": "", "core.usgovcloudapi.net": "acme.blob.core.usgovcloudapi.net",
	} {
		w := warehouse{location: objstore.Location{URL: "abfss://lake@acme.dfs." + suffix}}
		if got := w.clientProperties(); got["adls.account-host"] != want {
			t.Errorf("%s: got %v", suffix, got)
		}
	}
}
