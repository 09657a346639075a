package testbed

import "slices"

// A Release is a version of Ottla with a section in CHANGELOG.md. The stored data of each release must open, and
// rolling upgrades start from the latest.
type Release struct{ Version, Commit string }

// Releases returns all releases, oldest first.
func Releases() []Release {
	return []Release{
		{"0.1.0", "879409a"},
		{"0.2.0", "eac672c"},
		{"0.3.0", "7b7fe876"},
		{"0.4.0", "8050aa8b"},
		{"1.0.0", "1b9e4295"},
		{"1.1.0", "6abd3418"},
		{"1.2.0", "c5eec057f"},
	}
}

// LatestRelease returns the version of the newest release.
func LatestRelease() string {
	all := Releases()
	return all[len(all)-1].Version
}

func findRelease(version string) (Release, bool) {
	all := Releases()
	i := slices.IndexFunc(all, func(r Release) bool { return r.Version == version })
	if i < 0 {
		return Release{}, false
	}
	return all[i], true
}
