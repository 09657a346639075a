package apply

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"ottla.dev/ottla/internal/client/apply/manifest"
	"ottla.dev/ottla/internal/client/apply/plan"
)

// registeredSchema is a schema in a registry's requests and responses.
type registeredSchema struct {
	Version    int               `json:"version,omitempty"`
	Type       string            `json:"schemaType,omitempty"` // a registry omits it for Avro
	Text       string            `json:"schema"`
	References []schemaReference `json:"references,omitempty"`
	Metadata   json.RawMessage   `json:"metadata,omitempty"`
	RuleSet    json.RawMessage   `json:"ruleSet,omitempty"`
}

type schemaReference struct {
	Name    string `json:"name"`
	Subject string `json:"subject"`
	Version int    `json:"version"`
}

// noCheck is the compatibility level that accepts any schema.
const noCheck = "NONE"

// segment escapes a name for a URL, in which "." and ".." would otherwise name a directory.
func segment(name string) string {
	if name == "." || name == ".." {
		return strings.ReplaceAll(name, ".", "%2E")
	}
	return url.PathEscape(name)
}

func subjectPath(subject string) string { return "/subjects/" + segment(subject) }

func versionPath(subject string, version int) string {
	return subjectPath(subject) + "/versions/" + strconv.Itoa(version)
}

func configPath(subject string) string {
	if subject == manifest.Registry {
		return "/config"
	}
	return "/config/" + segment(subject)
}

// call sends a request for a caller that does not need the status.
func (rest REST) call(ctx context.Context, method, path string, body, result any) error {
	status, err := rest(ctx, method, path, body, result)
	if status == http.StatusForbidden {
		return deniedError{err}
	}
	return err
}

// find is like call, but the status 404 is no error.
func (rest REST) find(ctx context.Context, method, path string, body, result any) (found bool, _ error) {
	status, err := rest(ctx, method, path, body, result)
	switch status {
	case http.StatusNotFound:
		return false, nil
	case http.StatusForbidden:
		return false, deniedError{err}
	}
	return err == nil, err
}

// schemaRequest returns a schema with the versions of its references, unless one of them is not registered.
func schemaRequest(s manifest.Schema, resolve func(manifest.Reference) int) (_ registeredSchema, complete bool) {
	body := registeredSchema{
		Type:     s.Type,
		Text:     s.Text,
		Metadata: json.RawMessage(s.Metadata),
		RuleSet:  json.RawMessage(s.RuleSet),
	}
	for _, r := range s.References {
		version := resolve(r)
		if version == 0 {
			return body, false
		}
		body.References = append(body.References, schemaReference{Name: r.Name, Subject: r.Subject, Version: version})
	}
	return body, true
}

func entryRequest(entry plan.Entry, want *manifest.Set, have *plan.State) (registeredSchema, bool) {
	return schemaRequest(entry.Schema(want), func(r manifest.Reference) int { return have.Resolve(want, r) })
}

func (r *reader) readSubjects(ctx context.Context) error {
	if r.Registry == nil {
		return errCoreBuild
	}
	// This request also shows that the URL is a registry's, so that a later status 404 means absence.
	var existing []string
	if err := r.Registry.call(ctx, http.MethodGet, "/subjects", nil, &existing); err != nil {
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
	level, err := r.ownLevel(ctx, name)
	if err != nil {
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
		version := registeredSchema{Version: number}
		if r.scope.Has(manifest.Schemas, name) {
			if err := r.Registry.call(ctx, http.MethodGet, versionPath(name, number), nil, &version); err != nil {
				return err
			}
		}
		subject.Versions = append(subject.Versions, version.schema())
	}
	r.have.Subjects[name] = subject
	return nil
}

func (s registeredSchema) schema() manifest.Schema {
	jsonText := func(raw json.RawMessage) string { return strings.TrimPrefix(string(raw), "null") }
	schema := manifest.Schema{
		Type:     cmp.Or(s.Type, manifest.Avro),
		Text:     s.Text,
		Metadata: jsonText(s.Metadata),
		RuleSet:  jsonText(s.RuleSet),
		Number:   s.Version,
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

// ownLevel returns "" for a subject that inherits its compatibility level.
func (c *Cluster) ownLevel(ctx context.Context, subject string) (string, error) {
	var config struct{ CompatibilityLevel string }
	_, err := c.Registry.find(ctx, http.MethodGet, configPath(subject), nil, &config)
	return config.CompatibilityLevel, err
}

// readLatest records the latest version of a subject, and returns all its versions in order.
func (r *reader) readLatest(ctx context.Context, subject string) (numbers []int, err error) {
	_, err = r.Registry.find(ctx, http.MethodGet, subjectPath(subject)+"/versions", nil, &numbers)
	slices.Sort(numbers)
	r.have.Latest[subject] = 0
	if len(numbers) > 0 {
		r.have.Latest[subject] = numbers[len(numbers)-1]
	}
	return numbers, err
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
	var found registeredSchema
	_, err := r.Registry.find(ctx, http.MethodPost, subjectPath(entry.Subject), body, &found)
	r.have.Numbers[entry] = found.Version
	return err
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
		return w.setLevel(ctx, change.Name, w.want.Subjects[change.Name].Compatibility)
	}
	path := subjectPath(change.Name)
	if change.Version > 0 {
		path = versionPath(change.Name, change.Version)
	}
	// The deletion is soft, so records with these schemas stay readable.
	_, err := w.Registry.find(ctx, http.MethodDelete, path, nil, nil)
	return err
}

type compatibility struct {
	Compatible bool     `json:"is_compatible"`
	Messages   []string `json:"messages"`
}

// checkSchema checks that an entry is valid and, if it is the next version under the present level, compatible.
func (w *writer) checkSchema(ctx context.Context, entry plan.Entry) error {
	body, complete := entryRequest(entry, w.want, w.have)
	if !complete {
		return nil
	}
	var result compatibility
	path := "/compatibility" + subjectPath(entry.Subject) + "/versions?verbose=true"
	found, err := w.Registry.find(ctx, http.MethodPost, path, body, &result)
	if !found || result.Compatible {
		return err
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
	reasons := slices.DeleteFunc(result.Messages, func(message string) bool {
		return strings.HasPrefix(message, "{oldSchema")
	})
	return fmt.Errorf("entry %d is incompatible with the subject: %s", entry.Index, strings.Join(reasons, "; "))
}

func (w *writer) register(ctx context.Context, entry plan.Entry) error {
	body, complete := entryRequest(entry, w.want, w.have)
	if !complete {
		return fmt.Errorf("entry %d refers to a version that is not registered", entry.Index)
	}
	path := subjectPath(entry.Subject)
	var registered registeredSchema
	err := w.Registry.call(ctx, http.MethodPost, path+"/versions", body, &registered)
	if err == nil && registered.Version == 0 { // older registries respond only with the ID
		err = w.Registry.call(ctx, http.MethodPost, path, body, &registered)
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
	var config map[string]any
	if _, err := w.Registry.find(ctx, http.MethodGet, configPath(entry.Subject), nil, &config); err != nil {
		return err
	}
	if err := w.setLevel(ctx, entry.Subject, noCheck); err != nil {
		return err
	}
	err := w.register(ctx, entry)
	if restoreErr := w.restoreConfig(context.WithoutCancel(ctx), entry.Subject, config); restoreErr != nil {
		return errors.Join(err, fmt.Errorf("the compatibility level may still be %s: %w", noCheck, restoreErr))
	}
	return err
}

// restoreConfig gives a subject a config that was read from it.
func (w *writer) restoreConfig(ctx context.Context, subject string, config map[string]any) error {
	if level, own := config["compatibilityLevel"].(string); own {
		return w.setLevel(ctx, subject, level)
	}
	// The level can only be removed together with the other settings.
	if err := w.Registry.call(ctx, http.MethodDelete, configPath(subject), nil, nil); err != nil || len(config) == 0 {
		return err
	}
	return w.Registry.call(ctx, http.MethodPut, configPath(subject), config, nil)
}

func (w *writer) setLevel(ctx context.Context, subject, level string) error {
	return w.Registry.call(ctx, http.MethodPut, configPath(subject), map[string]string{"compatibility": level}, nil)
}
