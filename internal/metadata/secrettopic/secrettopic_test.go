package secrettopic

import (
	"slices"
	"strings"
	"testing"
)

func TestAPatternSkipsASecretTopicUnlessItNamesIt(t *testing.T) {
	marks := Marks{Stated: map[string]bool{"a.configs": true, "open": false}}
	for patterns, want := range map[string]string{
		`.*`:                  "a.configs own",
		`a\.config.*,ow`:      "a.configs own",
		`.*, own`:             "a.configs",
		`^(x|a\.configs)$`:    "own",
		`a.configs|own|other`: "",
	} {
		if got := strings.Join(marks.Skipped(strings.Split(patterns, ","), "own", "open"), " "); got != want {
			t.Errorf("%s skips %q, want %q", patterns, got, want)
		}
	}
}

func TestConfigTopicsAreKnownByTheTopicsBesideThem(t *testing.T) {
	for names, want := range map[string]bool{
		"connect-configs": true,
		"my_connect_configs my_connect_offsets my_connect_statuses":           true,
		"mm2-configs.a.internal mm2-offsets.a.internal mm2-status.a.internal": true,
		"device-config device-status":                                         false,
		"orders":                                                              false,
	} {
		topics := strings.Fields(names)
		if IsNamedAsConfigs(topics[0], func(name string) bool { return slices.Contains(topics, name) }) != want {
			t.Errorf("%s: want %t", names, want)
		}
	}
}
