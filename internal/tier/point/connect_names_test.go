package point

import (
	"strings"
	"testing"
)

func TestTheKeysOfAnIcebergSinkAreLeftOut(t *testing.T) {
	for _, name := range []string{"s3.secret-access-key", "rest.secret-access-key"} {
		if got := NewRedactor(nil).property("iceberg.catalog."+name, "hunter2"); !strings.HasPrefix(got, LeftOut) {
			t.Errorf("%s is stored as %q", name, got)
		}
	}
}

func TestAJAASConfigWithOnlyReferencesIsKept(t *testing.T) {
	const jaas = `PlainLoginModule required username="app" password="${env:PASSWORD}";`
	if got := NewRedactor(nil).property("producer.override.sasl.jaas.config", jaas); got != jaas {
		t.Errorf("got %q", got)
	}
}
