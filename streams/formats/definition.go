package formats

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"

	"ottla.dev/ottla/internal/client/restclient"
	"ottla.dev/ottla/internal/data/schema"
	"ottla.dev/ottla/internal/data/schema/lookup"
)

// A definition holds the arguments of a serde, and finds the version of a subject with which the serde writes.
type definition struct {
	options
	registry *Registry
	// latest selects the subject's latest version instead of the program's own schema.
	latest     bool
	schemaType string
	// files has the imports of the program's schema, and then that schema. In Avro and JSON Schema there is one file.
	files []schema.File
	own   *schema.Registered // nil if the program has no schema
	err   error              // a mistake in the arguments
}

func newDefinition(registry *Registry, opts []Option) *definition {
	d := &definition{registry: registry}
	for _, opt := range opts {
		opt(&d.options)
	}
	if registry == nil {
		d.err = errors.New("the schema registry of the serde is nil")
	}
	return d
}

func (d *definition) compile() {
	last := len(d.files) - 1
	own, err := schema.NewRegistered(d.schemaType, d.files[last].Text, schema.Dependencies(d.files[:last]))
	if err != nil {
		d.err = fmt.Errorf("invalid schema: %w", err)
	}
	d.own = own
}

// writer returns the version of a subject with which the serde writes. It compiles the registry's copy of the schema,
// because the registry may have attached rules, and its text decides the indexes of Protobuf messages.
func (d *definition) writer(ctx context.Context, subject string, isKey bool) (*lookup.Writer, error) {
	if d.latest {
		return d.latestWriter(ctx, subject)
	}
	versions := map[string]int{} // by the name of the file
	last := len(d.files) - 1
	for _, imported := range d.files[:last] {
		version, err := d.version(ctx, d.submission(imported.Name, imported, versions), false)
		if err != nil {
			return nil, fmt.Errorf("subject %s of an import: %w", imported.Name, err)
		}
		versions[imported.Name] = version
	}
	version, err := d.version(ctx, d.submission(subject, d.files[last], versions), isKey)
	if err != nil {
		return nil, err
	}
	return d.registry.source.Writer(ctx, subject, strconv.Itoa(version))
}

func (d *definition) latestWriter(ctx context.Context, subject string) (*lookup.Writer, error) {
	w, err := d.registry.source.Writer(ctx, subject, "latest")
	if restclient.IsNotFound(err) {
		return nil, fmt.Errorf("%w; register a schema with `ottla schema register`", err)
	}
	if err != nil || d.own == nil {
		return w, err
	}
	if err := w.CheckCanRead(d.own); err != nil {
		return nil, fmt.Errorf("the latest version cannot read the program's messages: %w", err)
	}
	return w, nil
}

func (d *definition) submission(subject string, file schema.File, versions map[string]int) restclient.Submission {
	content := restclient.Content{Type: d.schemaType, Schema: file.Text}
	for _, name := range file.Imports {
		reference := restclient.Reference{Name: name, Subject: name, Version: versions[name]}
		content.References = append(content.References, reference)
	}
	return restclient.Submission{Subject: subject, Content: content}
}

// version returns the number that a schema has in a subject, and registers the schema if necessary. The lookup comes
// first, because it also works for a user who may not register schemas.
func (d *definition) version(ctx context.Context, s restclient.Submission, isKey bool) (int, error) {
	client := d.registry.client
	found, err := client.LookUp(ctx, s)
	if !restclient.IsNotFound(err) {
		return found.Version, err
	}
	if d.lookupOnly {
		return 0, errors.New("the program's schema is not registered; register it, or remove the option LookupOnly")
	}
	if isKey {
		existing, err := client.Versions(ctx, s.Subject, false)
		if err != nil && !restclient.IsNotFound(err) {
			return 0, err
		}
		if len(existing) > 0 {
			return d.keyVersion(ctx, s)
		}
	}
	if _, err := client.Register(ctx, s); restclient.Status(err) == http.StatusForbidden {
		return 0, fmt.Errorf("%w; allow the operation Write on the topic, or have an administrator register the schema",
			err)
	} else if err != nil {
		return 0, err
	}
	found, err = client.LookUp(ctx, s) // older registries respond to a registration only with the ID
	return found.Version, err
}

// keyVersion is version for a subject of keys that already has a schema. It registers nothing, because the ID is a part
// of a key's bytes: with a new ID, compaction would keep the old row of each key, and consumers would see both rows.
func (d *definition) keyVersion(ctx context.Context, s restclient.Submission) (int, error) {
	found, err := d.registry.client.LookUp(ctx, s) // another instance may have registered the schema just now
	if restclient.IsNotFound(err) {
		return 0, errors.New("the subject has another schema, and a new version would move every key to another " +
			"partition; use the serde Latest, or register the program's schema yourself if the keys may move")
	}
	return found.Version, err
}
