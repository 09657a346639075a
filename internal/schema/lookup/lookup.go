// Package lookup decodes and encodes records in the wire format of a schema registry. It fetches
// schemas and their references through a Registry, which the command line and the web console each
// implement with their own HTTP client. The functions that it returns are not safe for concurrent use.
package lookup

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"time"

	"ottla.dev/ottla/internal/schema"
	"ottla.dev/ottla/internal/schema/format"
	"ottla.dev/ottla/internal/textfile"
)

// Registry decodes the JSON response to a GET of a path of a schema registry.
type Registry func(ctx context.Context, path string, into any) error

const (
	wireHeader = 5 // a zero byte and the schema ID
	maxSchemas = 1000
	retryAfter = 5 * time.Second // a schema that could not be fetched
)

// registered is a schema as the registry returns it.
type registered struct {
	ID         uint32
	SchemaType string
	Schema     string
	References []struct {
		Name, Subject string
		Version       int
	}
}

// fetch returns the schema at a path, compiled with its references.
func (get Registry) fetch(ctx context.Context, path string) (uint32, *schema.Registered, error) {
	var root registered
	if err := get(ctx, path, &root); err != nil {
		return 0, nil, err
	}
	var deps []format.Dependency
	var seen []string
	var follow func(registered) error
	follow = func(s registered) error {
		for _, ref := range s.References {
			if slices.Contains(seen, ref.Name) {
				continue
			}
			if seen = append(seen, ref.Name); len(seen) > format.MaxDependencies {
				return fmt.Errorf("the schema has more than %d references", format.MaxDependencies)
			}
			var dep registered
			err := get(
				ctx,
				fmt.Sprintf("/subjects/%s/versions/%d?deleted=true", url.PathEscape(ref.Subject), ref.Version),
				&dep,
			)
			if err == nil {
				err = follow(dep)
			}
			if err != nil {
				return err
			}
			deps = append(deps, format.Dependency{Name: ref.Name, Text: dep.Schema})
		}
		return nil
	}
	if err := follow(root); err != nil {
		return 0, nil, err
	}
	compiled, err := schema.NewRegistered(root.SchemaType, root.Schema, deps)
	return root.ID, compiled, err
}

// Encoder returns a function from JSON to the wire format, for the latest schema of a subject, and
// the types of its fields.
func (get Registry) Encoder(ctx context.Context, subject string) (
	func([]byte) ([]byte, error), map[string]textfile.Type, error,
) {
	id, s, err := get.fetch(ctx, "/subjects/"+url.PathEscape(subject)+"/versions/latest")
	if err != nil {
		return nil, nil, err
	}
	return func(text []byte) ([]byte, error) {
		body, err := s.FromJSON(text)
		return append(binary.BigEndian.AppendUint32([]byte{0}, id), body...), err
	}, s.Fields, nil
}

// Decoder returns a function from the wire format to JSON, which fetches each schema once. With typed,
// it returns the typed JSON that SQL reads.
func (get Registry) Decoder(ctx context.Context, typed bool) func([]byte) ([]byte, error) {
	type entry struct {
		schema *schema.Registered
		err    error
		at     time.Time
	}
	cache := map[uint32]entry{}
	return func(data []byte) ([]byte, error) {
		if len(data) < wireHeader || data[0] != 0 {
			return nil, errors.New(
				"no schema ID: the data does not start with the five-byte prefix of a schema registry serializer",
			)
		}
		id := binary.BigEndian.Uint32(data[1:])
		found, ok := cache[id]
		if !ok || found.err != nil && time.Since(found.at) > retryAfter {
			if len(cache) >= maxSchemas {
				clear(cache)
			}
			_, found.schema, found.err = get.fetch(ctx, fmt.Sprintf("/schemas/ids/%d", id))
			found.at = time.Now()
			cache[id] = found
		}
		if found.err != nil {
			return nil, fmt.Errorf("schema %d: %w", id, found.err)
		}
		if typed {
			return found.schema.ToTypedJSON(data[wireHeader:])
		}
		return found.schema.ToJSON(data[wireHeader:])
	}
}
