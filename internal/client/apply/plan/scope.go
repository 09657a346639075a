package plan

import (
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/client/apply/manifest"
)

// A Scope selects resources. It has patterns for each kind, in which "*" matches any text. A pattern for ACLs applies
// to their principal.
type Scope map[manifest.Kind][]string

// ParseScope parses words of the form KIND:PATTERN. If bareKinds is set, KIND alone selects all of a kind.
func ParseScope(words []string, bareKinds bool) (Scope, error) {
	scope := Scope{}
	for _, word := range words {
		name, pattern, hasPattern := strings.Cut(word, ":")
		i := slices.IndexFunc(manifest.Kinds(), func(kind manifest.Kind) bool {
			return name == string(kind) || name == kind.Singular()
		})
		if i < 0 {
			return nil, fmt.Errorf("%q does not start with a kind: expected KIND:PATTERN, and one of the kinds %v",
				word, manifest.Kinds())
		}
		kind := manifest.Kinds()[i]
		if !hasPattern && bareKinds {
			pattern = "*"
		}
		if pattern == "" {
			return nil, fmt.Errorf("%q has no pattern: write '%s:PREFIX*', or '%[2]s:*' for all", word, kind)
		}
		scope[kind] = append(scope[kind], pattern)
	}
	return scope, nil
}

// Covers reports whether the scope has a pattern for a kind.
func (s Scope) Covers(kind manifest.Kind) bool { return len(s[kind]) > 0 }

// Has reports whether the scope selects a resource.
func (s Scope) Has(kind manifest.Kind, name string) bool {
	return slices.ContainsFunc(s[kind], func(pattern string) bool { return matches(pattern, name) })
}

func matches(pattern, name string) bool {
	parts := strings.Split(pattern, "*")
	if len(parts) == 1 {
		return pattern == name
	}
	rest, ok := strings.CutPrefix(name, parts[0])
	for _, part := range parts[1 : len(parts)-1] {
		if ok {
			_, rest, ok = strings.Cut(rest, part)
		}
	}
	return ok && strings.HasSuffix(rest, parts[len(parts)-1])
}
