package cli

import (
	"runtime/debug"
	"testing"
)

func TestVersionAndCommitFromBuildInfo(t *testing.T) {
	const hash = "0123456789abcdef0123456789abcdef01234567"
	for _, c := range []struct{ module, revision, version, commit string }{
		{"v1.2.3", hash, "v1.2.3", hash},
		{"v0.0.0-20260102030405-0123456789ab+dirty", hash, "v0.0.0-20260102030405-0123456789ab+dirty", hash},
		{"v1.2.4-0.20260102030405-0123456789ab", "", "v1.2.4-0.20260102030405-0123456789ab", "0123456789ab"},
		{"v1.2.3", "", "v1.2.3", "unknown"},
		{"(devel)", hash, "dev-0123456789ab", hash},
		{"(devel)", "", "dev", "unknown"},
	} {
		info := &debug.BuildInfo{Main: debug.Module{Version: c.module}}
		if c.revision != "" {
			info.Settings = []debug.BuildSetting{{Key: "vcs.revision", Value: c.revision}}
		}
		if version, commit := versionOf(info); version != c.version || commit != c.commit {
			t.Errorf("module version %q, revision %q: got %s and %s, want %s and %s",
				c.module, c.revision, version, commit, c.version, c.commit)
		}
	}
}
