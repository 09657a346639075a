package standbyctl

import (
	"fmt"
	"regexp"
	"slices"

	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/text/java"
)

// selector returns the function that tells whether a filter selects a name.
func selector(f mirror.Filter) (func(name string) bool, error) {
	included, err := matcher(f.Include)
	if err != nil {
		return nil, err
	}
	excluded, err := matcher(f.Exclude)
	if err != nil {
		return nil, err
	}
	return func(name string) bool { return (len(f.Include) == 0 || included(name)) && !excluded(name) }, nil
}

func matcher(patterns []string) (func(name string) bool, error) {
	var all []*regexp.Regexp
	for _, pattern := range patterns {
		re, err := java.Pattern(pattern)
		if err != nil {
			return nil, fmt.Errorf("invalid regular expression %q: %w", pattern, err)
		}
		all = append(all, re)
	}
	return func(name string) bool {
		return slices.ContainsFunc(all, func(re *regexp.Regexp) bool { return re.MatchString(name) })
	}, nil
}

// only returns the filter that selects some names, of which there must be at least one.
func only(names []string) (f mirror.Filter) {
	for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
		f.Include = append(f.Include, regexp.QuoteMeta(name))
	}
	return f
}
