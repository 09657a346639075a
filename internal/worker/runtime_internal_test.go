package worker

import (
	"path/filepath"
	"testing"
)

func TestConverterInheritsOnlyTheTruststoreOfALocalWorker(t *testing.T) {
	for servers, inherits := range map[string]bool{"localhost:9092": true, "localhost:9094": false} {
		props := map[string]string{
			"bootstrap.servers":       servers,
			"ssl.truststore.location": filepath.Join(t.TempDir(), "missing.jks"),
		}
		parsed, _ := Properties().Parse(props)
		h := host{rt: &runtime{settings: &settings{Config: parsed, props: props}}}
		_, err := h.TLSStore(map[string]string{"ssl.endpoint.identification.algorithm": ""})
		if hasReadIt := err != nil; hasReadIt != inherits {
			t.Errorf("with %s: got %v", servers, err)
		}
	}
}
