package servecmd

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"ottla.dev/ottla/internal/kafka/feature"
)

// The first metadata.version levels that can store SCRAM users and a dynamic quorum.
const (
	metadataSCRAM   = 11
	metadataDynamic = 21
)

// checkFeatures computes the initial feature levels from --release-version and --feature.
func (b *quorumBootstrap) checkFeatures() error {
	given, err := parseFeatureLevels(b.features)
	if err != nil {
		return err
	}
	metadata, explicit := given[feature.MetadataVersion]
	switch {
	case explicit && b.release != "":
		return errors.New("--release-version and --feature metadata.version cannot be used together")
	case b.release != "":
		if metadata, err = feature.ParseMetadataVersion(majorMinor(b.release)); err != nil {
			return fmt.Errorf("--release-version: %w", err)
		}
	case !explicit:
		metadata = feature.MetadataLatest
	}
	name := feature.MetadataVersionName(metadata)
	dynamic := b.standalone || b.noInitial || b.initial != ""
	switch kraft, set := given[feature.KRaftVersion]; {
	case set && (kraft == 1) != dynamic:
		return errors.New(
			"kraft.version must be 1 with --standalone, --initial-controllers or --no-initial-controllers, and 0 without them")
	case dynamic && metadata < metadataDynamic:
		return fmt.Errorf("a dynamic quorum requires release 3.9 or later, not %s; use controller.quorum.voters", name)
	case len(b.users) > 0 && metadata < metadataSCRAM:
		return fmt.Errorf("--add-scram requires release 3.5 or later, not %s", name)
	}
	levels := make(map[string]int16)
	for _, l := range feature.OfRelease(metadata) {
		levels[l.Name] = l.Level
	}
	maps.Copy(levels, given)
	b.levels = []feature.Level{{Name: feature.MetadataVersion, Level: metadata}}
	for _, f := range slices.Sorted(maps.Keys(levels)) {
		if least := feature.Requires(f, levels[f]); metadata < least {
			return fmt.Errorf("%s=%d requires release %s or later, not %s",
				f, levels[f], feature.MetadataVersionName(least), name)
		}
		if f != feature.MetadataVersion && f != feature.KRaftVersion && levels[f] > 0 {
			b.levels = append(b.levels, feature.Level{Name: f, Level: levels[f]})
		}
	}
	return nil
}

// majorMinor drops the patch number of a release such as 4.0.1.
func majorMinor(release string) string {
	if strings.Count(release, ".") == 2 {
		return release[:strings.LastIndexByte(release, '.')]
	}
	return release
}

// parseFeatureLevels parses the values of `storage format --feature`.
func parseFeatureLevels(flags []string) (map[string]int16, error) {
	levels := make(map[string]int16)
	for _, text := range flags {
		name, number, _ := strings.Cut(text, "=")
		level, err := strconv.ParseInt(number, 10, 16)
		if err != nil || name == feature.Liveness {
			return nil, fmt.Errorf(
				"invalid --feature %s: expected a Kafka feature as name=level, such as group.version=1", text)
		}
		if err := feature.Check(name, int16(level)); err != nil {
			return nil, fmt.Errorf("--feature: %w", err)
		}
		levels[name] = int16(level)
	}
	return levels, nil
}
