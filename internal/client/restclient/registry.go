package restclient

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
)

// Registry is a client of a schema registry with Confluent's interface.
type Registry struct{ Call Call }

// Two numbers that no version of a subject has.
const (
	// Latest has the value that registries accept for "latest" in a reference.
	Latest = -1
	// AllVersions stands for the whole subject.
	AllVersions = 0
)

// Reference names a schema that another one imports.
type Reference struct {
	Name    string `json:"name"`
	Subject string `json:"subject"`
	Version int    `json:"version"`
}

// Content is a schema in the form that a registry accepts.
type Content struct {
	Type       string          `json:"schemaType,omitempty"` // a registry omits it for Avro
	Schema     string          `json:"schema"`
	References []Reference     `json:"references,omitempty"`
	Metadata   json.RawMessage `json:"metadata,omitempty"`
	RuleSet    json.RawMessage `json:"ruleSet,omitempty"`
}

// SchemaType returns AVRO, PROTOBUF or JSON.
func (c Content) SchemaType() string { return cmp.Or(c.Type, "AVRO") }

// Version is a registered version of a subject.
type Version struct {
	Subject string `json:"subject"`
	Version int    `json:"version"`
	ID      int    `json:"id"`
	Content
}

func subjectPath(subject string) string { return "/subjects/" + segment(subject) }

func versionsPath(subject string) string { return subjectPath(subject) + "/versions" }

func versionPath(subject string, version int) string {
	if version == Latest {
		return versionsPath(subject) + "/latest"
	}
	return versionsPath(subject) + "/" + strconv.Itoa(version)
}

// including returns the query that includes what is soft-deleted, or does not.
func including(deleted bool) string { return query(map[string]bool{"deleted": deleted}) }

// Health fails with the status 503 if an Ottla registry is not healthy.
func (r Registry) Health(ctx context.Context) error { return r.Call.Get(ctx, "/health", nil) }

// Types lists the supported types of schemas.
func (r Registry) Types(ctx context.Context) ([]string, error) {
	return get[[]string](ctx, r.Call, "/schemas/types")
}

// Subjects lists the subjects.
func (r Registry) Subjects(ctx context.Context, deleted bool) ([]string, error) {
	return get[[]string](ctx, r.Call, "/subjects"+including(deleted))
}

// SubjectsOfAllContexts is Subjects also for a registry that would list only the default context.
func (r Registry) SubjectsOfAllContexts(ctx context.Context) ([]string, error) {
	return get[[]string](ctx, r.Call, "/subjects?subjectPrefix=:*:")
}

// EverySubject returns the sorted subjects of all contexts, including the soft-deleted ones.
func (r Registry) EverySubject(ctx context.Context) ([]string, error) {
	// A registry without contexts takes the wildcard for a prefix, and finds nothing.
	plain, err := r.Subjects(ctx, true)
	if err != nil {
		return nil, err
	}
	qualified, err := get[[]string](ctx, r.Call, "/subjects?deleted=true&subjectPrefix=:*:")
	return slices.Compact(slices.Sorted(slices.Values(append(plain, qualified...)))), err
}

// Versions returns the numbers of a subject's versions in ascending order.
func (r Registry) Versions(ctx context.Context, subject string, deleted bool) ([]int, error) {
	numbers, err := get[[]int](ctx, r.Call, versionsPath(subject)+including(deleted))
	slices.Sort(numbers)
	return numbers, err
}

// Version returns a version, which may be Latest.
func (r Registry) Version(ctx context.Context, subject string, version int, deleted bool) (Version, error) {
	return get[Version](ctx, r.Call, versionPath(subject, version)+including(deleted))
}

// VersionsWithID returns the subjects and numbers of the versions that have a schema ID. They include deleted ones,
// whose IDs records keep. The subject, which may be empty, selects the context.
func (r Registry) VersionsWithID(ctx context.Context, id int, subject string) ([]Version, error) {
	values := url.Values{"deleted": {"true"}}
	if subject != "" {
		values.Set("subject", subject)
	}
	return get[[]Version](ctx, r.Call, fmt.Sprintf("/schemas/ids/%d/versions?%s", id, values.Encode()))
}

// ReferencedBy returns the IDs of the schemas that import a version.
func (r Registry) ReferencedBy(ctx context.Context, subject string, version int) ([]int, error) {
	return get[[]int](ctx, r.Call, versionPath(subject, version)+"/referencedby")
}

// Submission is a schema that is offered to a subject.
type Submission struct {
	Subject string
	Content Content
	// Normalize overrides the subject's config, but only if it is set.
	Normalize bool
}

func (s Submission) query(verbose bool) string {
	return query(map[string]bool{"normalize": s.Normalize, "verbose": verbose})
}

// LookUp returns the version that a schema is. Only the registry knows which differences in a text have no meaning.
func (r Registry) LookUp(ctx context.Context, s Submission) (Version, error) {
	return fetch[Version](ctx, r.Call, http.MethodPost, subjectPath(s.Subject)+s.query(false), s.Content)
}

// Register registers a schema, unless the subject has it. Older registries return only the ID, and LookUp has the rest.
func (r Registry) Register(ctx context.Context, s Submission) (Version, error) {
	return fetch[Version](ctx, r.Call, http.MethodPost, versionsPath(s.Subject)+s.query(false), s.Content)
}

// Import registers a version with its number and ID. The subject must be in IMPORT mode.
func (r Registry) Import(ctx context.Context, v Version) error {
	return r.Call.send(ctx, http.MethodPost, versionsPath(v.Subject), v, nil)
}

// Verdict is the result of Check.
type Verdict struct {
	Compatible bool `json:"is_compatible"`
	Messages   []string
}

// Check compares a schema with one version or, for AllVersions, with those that the compatibility level names.
func (r Registry) Check(ctx context.Context, s Submission, against int) (Verdict, error) {
	path := versionsPath(s.Subject)
	if against != AllVersions {
		path = versionPath(s.Subject, against)
	}
	return fetch[Verdict](ctx, r.Call, http.MethodPost, "/compatibility"+path+s.query(true), s.Content)
}

// Delete deletes a version, or with AllVersions the subject. Only what is soft-deleted can be deleted permanently.
func (r Registry) Delete(ctx context.Context, subject string, version int, permanent bool) error {
	path := subjectPath(subject)
	if version != AllVersions {
		path = versionPath(subject, version)
	}
	return r.Call.send(ctx, http.MethodDelete, path+query(map[string]bool{"permanent": permanent}), nil, nil)
}

// Group is a group of settings that a registry has, and that a subject may override.
type Group string

// The groups.
const (
	Config Group = "/config"
	Mode   Group = "/mode"
)

func (g Group) path(subject string) string {
	if subject == "" {
		return string(g)
	}
	return string(g) + "/" + segment(subject)
}

// Settings returns those of a subject or, for "", of the registry. A subject without its own is not found, unless
// inherited is set.
func (r Registry) Settings(ctx context.Context, g Group, subject string, inherited bool) (map[string]any, error) {
	return get[map[string]any](ctx, r.Call, g.path(subject)+query(map[string]bool{"defaultToGlobal": inherited}))
}

// PutSettings sets some settings.
func (r Registry) PutSettings(ctx context.Context, g Group, subject string, settings map[string]any) error {
	return r.Call.send(ctx, http.MethodPut, g.path(subject), settings, nil)
}

// ForceMode sets the mode of a subject, a context or the registry, even to IMPORT where there are schemas.
func (r Registry) ForceMode(ctx context.Context, subject, mode string) error {
	return r.Call.send(ctx, http.MethodPut, Mode.path(subject)+"?force=true", map[string]string{"mode": mode}, nil)
}

// DeleteSettings deletes all of a subject's own settings in the group. No request deletes only one.
func (r Registry) DeleteSettings(ctx context.Context, g Group, subject string) error {
	return r.Call.send(ctx, http.MethodDelete, g.path(subject), nil, nil)
}

// Level returns the compatibility level among the Settings, or "".
func (r Registry) Level(ctx context.Context, subject string, inherited bool) (string, error) {
	settings, err := r.Settings(ctx, Config, subject, inherited)
	level, _ := settings["compatibilityLevel"].(string)
	return level, err
}

// SetLevel sets the compatibility level.
func (r Registry) SetLevel(ctx context.Context, subject, level string) error {
	return r.PutSettings(ctx, Config, subject, map[string]any{"compatibility": level})
}
