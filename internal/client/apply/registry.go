package apply

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/client/apply/manifest"
	"ottla.dev/ottla/internal/client/apply/plan"
	"ottla.dev/ottla/internal/client/restclient"
)

// noCheck is the compatibility level that accepts any schema.
const noCheck = "NONE"

func (c *Cluster) registry() restclient.Registry { return restclient.Registry{Call: c.Registry} }

// schemaRequest returns a schema with the versions of its references, unless one of them is not registered.
func schemaRequest(s manifest.Schema, resolve func(manifest.Reference) int) (_ restclient.Content, complete bool) {
	body := restclient.Content{
		Type:     s.Type,
		Schema:   s.Text,
		Metadata: json.RawMessage(s.Metadata),
		RuleSet:  json.RawMessage(s.RuleSet),
	}
	for _, r := range s.References {
		version := resolve(r)
		if version == 0 {
			return body, false
		}
		reference := restclient.Reference{Name: r.Name, Subject: r.Subject, Version: version}
		body.References = append(body.References, reference)
	}
	return body, true
}

func entryRequest(entry plan.Entry, want *manifest.Set, have *plan.State) (_ restclient.Submission, complete bool) {
	resolve := func(r manifest.Reference) int { return have.Resolve(want, r) }
	content, complete := schemaRequest(entry.Schema(want), resolve)
	return restclient.Submission{Subject: entry.Subject, Content: content}, complete
}

func (r *reader) readSubjects(ctx context.Context) error {
	if r.Registry == nil {
		return errCoreBuild
	}
	// This request also shows that the URL is a registry's, so that a later status 404 means absence.
	existing, err := r.registry().Subjects(ctx, false)
	if err != nil {
		return err
	}
	for _, name := range selected(r, manifest.Schemas, r.want.Subjects, append(existing, manifest.Registry)) {
		if err := r.readSubject(ctx, name); err != nil {
			return fmt.Errorf("%s: %w", manifest.Key{Kind: manifest.Schemas, Name: name}, err)
		}
	}
	entries, _ := plan.Entries(r.want) // the plan reports a cycle
	for _, entry := range entries {
		if err := r.lookUp(ctx, entry); err != nil {
			at := r.want.Positions[manifest.Key{Kind: manifest.Schemas, Name: entry.Subject}]
			at.Line = entry.Schema(r.want).Line
			return fmt.Errorf("%s: schema %s: %w", at, entry.Subject, err)
		}
	}
	return nil
}

// readSubject reads the texts of the versions only if the subject is in the scope.
func (r *reader) readSubject(ctx context.Context, name string) error {
	level, err := r.registry().Level(ctx, name, false) // "" if the subject inherits it
	if unlessNotFound(err) != nil {
		return err
	}
	subject := manifest.Subject{Compatibility: level}
	var numbers []int
	if name != manifest.Registry {
		if numbers, err = r.readLatest(ctx, name); err != nil {
			return err
		}
	}
	for _, number := range numbers {
		var version restclient.Version
		if r.scope.Has(manifest.Schemas, name) {
			if version, err = r.registry().Version(ctx, name, number, false); err != nil {
				return err
			}
		}
		subject.Versions = append(subject.Versions, schemaOf(version.Content, number))
	}
	r.have.Subjects[name] = subject
	return nil
}

func schemaOf(s restclient.Content, number int) manifest.Schema {
	jsonText := func(raw json.RawMessage) string { return strings.TrimPrefix(string(raw), "null") }
	schema := manifest.Schema{
		Type:     cmp.Or(s.Type, manifest.Avro),
		Text:     s.Schema,
		Metadata: jsonText(s.Metadata),
		RuleSet:  jsonText(s.RuleSet),
		Number:   number,
	}
	for _, r := range s.References {
		schema.References = append(schema.References, manifest.Reference{
			Name:    r.Name,
			Subject: r.Subject,
			Version: r.Version,
		})
	}
	return schema
}

// readLatest records the latest version of a subject, and returns all its versions in order.
func (r *reader) readLatest(ctx context.Context, subject string) (numbers []int, err error) {
	numbers, err = r.registry().Versions(ctx, subject, false)
	r.have.Latest[subject] = 0
	if len(numbers) > 0 {
		r.have.Latest[subject] = numbers[len(numbers)-1]
	}
	return numbers, unlessNotFound(err)
}

// lookUp has the registry find an entry, because only it knows which differences in a text have no meaning.
func (r *reader) lookUp(ctx context.Context, entry plan.Entry) error {
	for _, reference := range entry.Schema(r.want).References {
		if _, known := r.have.Latest[reference.Subject]; known {
			continue
		}
		if _, err := r.readLatest(ctx, reference.Subject); err != nil {
			return err
		}
	}
	body, complete := entryRequest(entry, r.want, r.have)
	if !complete || r.have.Latest[entry.Subject] == 0 {
		return nil
	}
	found, err := r.registry().LookUp(ctx, body)
	r.have.Numbers[entry] = found.Version
	return unlessNotFound(err)
}

func (w *writer) writeSchema(ctx context.Context, change *plan.Change) error {
	entry := plan.Entry{Subject: change.Name, Index: change.Entry}
	switch {
	case w.validateOnly && change.Action == plan.Create:
		return w.checkSchema(ctx, entry)
	case w.validateOnly:
		return nil
	case change.Action == plan.Create && entry.Schema(w.want).Unchecked:
		return w.registerUnchecked(ctx, entry)
	case change.Action == plan.Create:
		return w.register(ctx, entry)
	case change.Action == plan.Update:
		return w.registry().SetLevel(ctx, change.Name, w.want.Subjects[change.Name].Compatibility)
	}
	// The deletion is soft, so records with these schemas stay readable.
	return unlessNotFound(w.registry().Delete(ctx, change.Name, max(change.Version, restclient.AllVersions), false))
}

// checkSchema checks that an entry is valid and, if it is the next version under the present level, compatible.
func (w *writer) checkSchema(ctx context.Context, entry plan.Entry) error {
	body, complete := entryRequest(entry, w.want, w.have)
	if !complete {
		return nil
	}
	result, err := w.registry().Check(ctx, body, restclient.AllVersions)
	if err != nil || result.Compatible {
		return unlessNotFound(err)
	}
	changesLevel := func(subject string) bool {
		level := w.want.Subjects[subject].Compatibility
		return level != "" && level != w.have.Subjects[subject].Compatibility
	}
	inherits := w.have.Subjects[entry.Subject].Compatibility == ""
	isNext := entry.Index == 1 || w.have.Numbers[plan.Entry{Subject: entry.Subject, Index: entry.Index - 1}] > 0
	if !isNext || entry.Schema(w.want).Unchecked || changesLevel(entry.Subject) ||
		inherits && changesLevel(manifest.Registry) {
		return nil
	}
	reasons := slices.DeleteFunc(result.Messages, quotesOldSchema)
	return fmt.Errorf("entry %d is incompatible with the subject: %s", entry.Index, strings.Join(reasons, "; "))
}

// quotesOldSchema reports whether a message of a compatibility check, in Confluent's format, only names or repeats the
// registered schema.
func quotesOldSchema(message string) bool { return strings.HasPrefix(message, "{oldSchema") }

func (w *writer) register(ctx context.Context, entry plan.Entry) error {
	body, complete := entryRequest(entry, w.want, w.have)
	if !complete {
		return fmt.Errorf("entry %d refers to a version that is not registered", entry.Index)
	}
	registered, err := w.registry().Register(ctx, body)
	if err == nil && registered.Version == 0 { // older registries respond only with the ID
		registered, err = w.registry().LookUp(ctx, body)
	}
	if err != nil {
		return fmt.Errorf("entry %d: %w", entry.Index, err)
	}
	if registered.Version <= w.have.Numbers[plan.Entry{Subject: entry.Subject, Index: entry.Index - 1}] {
		return fmt.Errorf("entry %d is a duplicate: the registry takes it for version %d",
			entry.Index, registered.Version)
	}
	w.have.Numbers[entry] = registered.Version
	w.have.Latest[entry.Subject] = max(w.have.Latest[entry.Subject], registered.Version)
	return nil
}

// registerUnchecked turns the subject's compatibility check off for one registration.
func (w *writer) registerUnchecked(ctx context.Context, entry plan.Entry) error {
	config, err := w.registry().Settings(ctx, restclient.Config, entry.Subject, false)
	if unlessNotFound(err) != nil {
		return err
	}
	if err := w.registry().SetLevel(ctx, entry.Subject, noCheck); err != nil {
		return err
	}
	err = w.register(ctx, entry)
	if restoreErr := w.restoreConfig(context.WithoutCancel(ctx), entry.Subject, config); restoreErr != nil {
		return errors.Join(err, fmt.Errorf("the compatibility level may still be %s: %w", noCheck, restoreErr))
	}
	return err
}

// restoreConfig gives a subject a config that was read from it.
func (w *writer) restoreConfig(ctx context.Context, subject string, config map[string]any) error {
	if level, own := config["compatibilityLevel"].(string); own {
		return w.registry().SetLevel(ctx, subject, level)
	}
	// The level can only be removed together with the other settings.
	if err := w.registry().DeleteSettings(ctx, restclient.Config, subject); err != nil || len(config) == 0 {
		return err
	}
	return w.registry().PutSettings(ctx, restclient.Config, subject, config)
}
