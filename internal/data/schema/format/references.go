package format

import (
	"fmt"
	"strings"
)

// DefaultContext is the prefix that names the default context explicitly.
const DefaultContext = ":.:"

// Context returns the prefix ":.name:" of a qualified subject, or "" for the default context.
func Context(subject string) string {
	if rest, ok := strings.CutPrefix(subject, ":."); ok {
		if name, _, _ := strings.Cut(rest, ":"); name != "" {
			return ":." + name + ":"
		}
	}
	return ""
}

// Reference is the version of a subject that a schema imports as Name.
type Reference struct {
	Name    string `json:"name"`
	Subject string `json:"subject"`
	Version int    `json:"version"`
}

// Target returns the subject that the reference names in a schema of the subject from. Unless it is
// qualified, it is in the context of that schema.
func (r Reference) Target(from string) string {
	if strings.HasPrefix(r.Subject, ":.") {
		return strings.TrimPrefix(r.Subject, DefaultContext)
	}
	return Context(from) + r.Subject
}

// A Resolver collects the direct and indirect dependencies of a schema.
type Resolver struct {
	// Get returns the text and the references of a version. The subject is qualified with its context.
	Get func(Reference) (text string, refs []Reference, err error)
	// KeepConflicts includes every version that is imported under a name. Otherwise the first one in a
	// depth-first search wins, as in Confluent's serializers, whose choice decides the bytes of a record.
	KeepConflicts bool
}

// Resolve returns the dependencies for Parse, given the subject and the references of a schema.
func (r Resolver) Resolve(subject string, refs []Reference) ([]Dependency, error) {
	search := resolution{Resolver: r, seen: map[Reference]bool{}}
	if err := search.visit(subject, refs); err != nil {
		return nil, err
	}
	return search.deps, nil
}

type resolution struct {
	Resolver
	seen  map[Reference]bool
	deps  []Dependency
	bytes int
}

func (r *resolution) visit(from string, refs []Reference) error {
	for _, ref := range refs {
		ref.Subject = ref.Target(from)
		key := Reference{Name: ref.Name}
		if r.KeepConflicts {
			key = ref
		}
		if r.seen[key] {
			continue
		}
		r.seen[key] = true
		if len(r.seen) > MaxDependencies {
			return fmt.Errorf("more than %d direct and indirect references", MaxDependencies)
		}
		text, indirect, err := r.Get(ref)
		if err != nil {
			return err
		}
		r.bytes += len(text)
		if r.bytes > MaxTotalBytes {
			return fmt.Errorf("schema too large: its references have more than %d bytes", MaxTotalBytes)
		}
		if err := r.visit(ref.Subject, indirect); err != nil {
			return err
		}
		r.deps = append(r.deps, Dependency{Name: ref.Name, Text: text})
	}
	return nil
}
