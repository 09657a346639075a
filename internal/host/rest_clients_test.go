package host

import (
	"slices"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/restproxy"
)

func TestRESTFileIsObeyedOrExplained(t *testing.T) {
	props := Properties{
		"client.isolation.level": "read_uncommitted", "consumer.isolation.level": "read_committed",
		"consumer.auto.offset.reset": "by_duration:PT1H", "producer.partitioner.class": "com.acme.ByTenant",
		"producer.linger.ms": "5",
	}
	var want restproxy.Defaults
	_, err := want.Set("isolation.level", "read_committed")
	noError(t, err)
	if cfg, err := restConfig(props); err != nil || cfg.Defaults != want {
		t.Errorf("got %+v, %v", cfg.Defaults, err)
	}
	warnings := restKind().differences(props)
	if len(warnings) != 2 || !strings.Contains(warnings[0], "murmur2") || !strings.Contains(warnings[1], "earliest") {
		t.Errorf("got the warnings %q", warnings)
	}
	if got := ignoredRESTProperties(props); !slices.Equal(got, []string{"producer.linger.ms"}) {
		t.Errorf("got the ignored properties %q", got)
	}
}

func TestRESTFileWarnsOfAMisspeltOrUnprefixedProperty(t *testing.T) {
	for name, warns := range map[string]bool{
		"consumer.isolaton.level": true, "isolation.level": true, "consumer.fetch.min.bytes": false, "listeners": false,
	} {
		got := strings.Join(restKind().differences(Properties{name: "read_committed"}), "\n")
		if strings.Contains(got, "did you mean consumer.isolation.level?") != warns || !warns && got != "" {
			t.Errorf("%s: got %q", name, got)
		}
	}
}

func TestRegistryFileIsExplained(t *testing.T) {
	warnings := RegistryKind().differences(Properties{"leader.eligibility": "false", "schema.validate.fields": "false"})
	if len(warnings) != 1 || !strings.HasPrefix(warnings[0], "leader.eligibility") {
		t.Errorf("got %q", warnings)
	}
}
