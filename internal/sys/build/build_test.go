package build

import (
	"runtime/debug"
	"testing"
)

func TestEveryKindOfBuildHasTheVersionOfItsSource(t *testing.T) {
	const stamp = "20260102030405-0123456789ab"
	clone := func(modified string, deps ...*debug.Module) debug.BuildInfo {
		return debug.BuildInfo{Deps: deps, Settings: []debug.BuildSetting{
			{Key: "vcs.revision", Value: "0123456789abcdef0123456789abcdef01234567"},
			{Key: "vcs.time", Value: "2026-01-02T03:04:05Z"},
			{Key: "vcs.modified", Value: modified},
		}}
	}
	download := debug.Module{Path: modulePath, Version: "v0.0.0-" + stamp}
	replaced := download
	replaced.Replace = &debug.Module{Version: "(devel)"}
	for name, c := range map[string]struct {
		info         debug.BuildInfo
		source, want string
	}{
		"go run":              {debug.BuildInfo{}, "v1.2.0-dev", "v1.2.0-dev"},
		"release without Git": {debug.BuildInfo{}, "v1.2.0", "v1.2.0"},
		"release":             {clone("false"), "v1.2.0", "v1.2.0"},
		"changed release":     {clone("true"), "v1.2.0", "v1.2.0+dirty"},
		"clone":               {clone("false"), "v1.2.0-dev", "v1.2.0-dev." + stamp},
		"download":            {debug.BuildInfo{Main: download}, "v1.2.0-dev", "v1.2.0-dev." + stamp},
		"dependency":          {clone("true", &download), "v1.2.0-dev", "v1.2.0-dev." + stamp},
		"replaced dependency": {clone("true", &replaced), "v1.2.0-dev", "v1.2.0-dev"},
	} {
		if got := RevisionOf(&c.info).Name(c.source); got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}
