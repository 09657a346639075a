package catalog

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/iceberg"
)

// createNamespace also creates missing parents, so that every namespace can be found by listing.
func (s *session) createNamespace(ctx context.Context, by caller, namespace []string, entry namespaceEntry) error {
	if err := checkNamespace(namespace); err != nil {
		return err
	}
	if err := by.require(ctx, onNamespace(kmsg.ACLOperationCreate, namespace)); err != nil {
		return err
	}
	decide := func(current *state, _ *header) (edits []edit, _ error) {
		if _, err := current.namespace(namespace); err == nil {
			return nil, fail(iceberg.ErrAlreadyExists, "Namespace already exists: %s", strings.Join(namespace, "."))
		}
		for levels := 1; levels < len(namespace); levels++ {
			if _, err := current.namespace(namespace[:levels]); err != nil {
				edits = append(edits,
					namespaceEdit(namespace[:levels], &namespaceEntry{Properties: map[string]string{}}))
			}
		}
		return append(edits, namespaceEdit(namespace, &entry)), nil
	}
	// Clients often create a namespace that exists. That need not fence another instance.
	err := s.store.view(func(current *state) error {
		_, err := decide(current, nil)
		return err
	})
	if err != nil {
		return err
	}
	return s.store.update(ctx, decide)
}

func (s *session) loadNamespace(namespace []string) (entry namespaceEntry, err error) {
	err = s.store.view(func(current *state) error {
		entry, err = current.namespace(namespace)
		return err
	})
	return entry, err
}

// children returns the paths in a map of the state that are directly below a namespace, in order.
func children[Entry any](entries map[string]Entry, namespace []string) (paths []string) {
	prefix := ""
	if len(namespace) > 0 {
		prefix = namespacePath(namespace) + separator
	}
	for path := range entries {
		if name, below := strings.CutPrefix(path, prefix); below && !strings.Contains(name, separator) {
			paths = append(paths, path)
		}
	}
	slices.Sort(paths)
	return paths
}

// listNamespaces returns paths. An empty parent stands for the top level.
func (s *session) listNamespaces(parent []string) (paths []string, err error) {
	err = s.store.view(func(current *state) error {
		if _, err := current.namespace(parent); err != nil && len(parent) > 0 {
			return err
		}
		paths = children(current.namespaces, parent)
		return nil
	})
	return paths, err
}

func (s *session) dropNamespace(ctx context.Context, by caller, namespace []string) error {
	if err := by.require(ctx, onNamespace(kmsg.ACLOperationDelete, namespace)); err != nil {
		return err
	}
	return s.store.update(ctx, func(current *state, _ *header) ([]edit, error) {
		if _, err := current.namespace(namespace); err != nil {
			return nil, err
		}
		tables := len(children(current.tables, namespace))
		nested := len(children(current.namespaces, namespace))
		if tables+nested > 0 {
			return nil, fail(errNotEmpty, "Namespace %s is not empty: it has %d table(s) and %d namespace(s)",
				strings.Join(namespace, "."), tables, nested)
		}
		return []edit{namespaceEdit(namespace, nil)}, nil
	})
}

// propertyChanges is the body of a request that updates the properties of a namespace.
type propertyChanges struct {
	Removals []string          `json:"removals"`
	Updates  map[string]string `json:"updates"`
}

// propertyResults is the body of its response.
type propertyResults struct {
	Updated []string `json:"updated"`
	Removed []string `json:"removed"`
	Missing []string `json:"missing"`
}

func (p propertyChanges) apply(old map[string]string) (map[string]string, propertyResults) {
	next := map[string]string{}
	maps.Copy(next, old)
	maps.Copy(next, p.Updates)
	results := propertyResults{
		Updated: append([]string{}, slices.Sorted(maps.Keys(p.Updates))...),
		Removed: []string{},
		Missing: []string{},
	}
	for _, name := range slices.Compact(slices.Sorted(slices.Values(p.Removals))) {
		if _, found := old[name]; found {
			results.Removed = append(results.Removed, name)
		} else {
			results.Missing = append(results.Missing, name)
		}
		delete(next, name)
	}
	return next, results
}

func (s *session) updateNamespace(
	ctx context.Context, by caller, namespace []string, changes propertyChanges,
) (results propertyResults, _ error) {
	for _, name := range changes.Removals {
		if _, both := changes.Updates[name]; both {
			return results, fail(errContradictory, "the property %.200q cannot be both updated and removed", name)
		}
	}
	if err := by.require(ctx, onNamespace(kmsg.ACLOperationWrite, namespace)); err != nil {
		return results, err
	}
	err := s.store.update(ctx, func(current *state, _ *header) ([]edit, error) {
		entry, err := current.namespace(namespace)
		if err != nil {
			return nil, err
		}
		entry.Properties, results = changes.apply(entry.Properties)
		return []edit{namespaceEdit(namespace, &entry)}, nil
	})
	return results, err
}
