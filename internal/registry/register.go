package registry

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/schema/format"
)

// A fingerprint identifies a schema and its references.
type fingerprint struct {
	exact, normalized [sha256.Size]byte
	// resolved is that of an Avro schema with the types of its references inline.
	resolved *fingerprint
}

func sortedReferences(refs []reference) []reference {
	return slices.Compact(slices.SortedFunc(slices.Values(refs), func(a, b reference) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Subject, b.Subject), cmp.Compare(a.Version, b.Version))
	}))
}

func fingerprintOf(c content, parsed format.Schema) *fingerprint {
	hash := func(refs []reference, identity func(normalize bool) string) *fingerprint {
		return &fingerprint{
			exact: sha256.Sum256(fmt.Appendf(
				nil, "%s %#v %s", c.Type, append([]reference{}, refs...), identity(false),
			)),
			normalized: sha256.Sum256(fmt.Appendf(
				nil, "%s %#v %s", c.Type, append([]reference{}, sortedReferences(refs)...), identity(true),
			)),
		}
	}
	f := hash(c.References, parsed.Identity)
	if avro, ok := parsed.(*format.Avro); ok && len(c.References) > 0 {
		f.resolved = hash(nil, avro.Resolved)
	}
	return f
}

// target returns the subject that a reference from a schema of another subject names.
func (r reference) target(from string) string {
	if strings.HasPrefix(r.Subject, ":.") {
		return strings.TrimPrefix(r.Subject, ":.:")
	}
	return contextOf(from) + r.Subject
}

func (s *state) parse(subject string, c content) (format.Schema, error) {
	var deps []format.Dependency
	seen := map[reference]bool{}
	var visit func(from string, refs []reference) error
	visit = func(from string, refs []reference) error {
		for _, r := range refs {
			r.Subject = r.target(from)
			if seen[r] {
				continue
			}
			seen[r] = true
			if len(seen) > format.MaxDependencies {
				return fmt.Errorf("more than %d direct and indirect references", format.MaxDependencies)
			}
			v := s.find(r.Subject, r.Version)
			if v == nil || v.Type != c.Type {
				return fmt.Errorf("reference %s: subject %s has no version %d of type %s",
					r.Name, r.Subject, r.Version, c.schemaType())
			}
			if err := visit(v.Subject, v.References); err != nil {
				return err
			}
			deps = append(deps, format.Dependency{Name: r.Name, Text: v.Schema})
		}
		return nil
	}
	if err := visit(subject, c.References); err != nil {
		return nil, err
	}
	return format.Parse(c.schemaType(), c.Schema, deps)
}

// A candidate is a schema of a request, parsed and in the form in which it would be stored.
type candidate struct {
	content
	parsed    format.Schema
	identity  *fingerprint
	normalize bool
}

// newCandidate parses a request's schema. Only a lookup may refer to soft-deleted versions.
func (s *state) newCandidate(subject string, c content, normalize, lookup bool) (*candidate, error) {
	c.tidy()
	if strings.TrimSpace(c.Schema) == "" {
		return nil, fail(codeInvalidSchema, "Invalid schema: the schema is empty")
	}
	c.References = slices.Clone(c.References)
	for i, r := range c.References {
		v, err := s.version(r.target(subject), r.Version, lookup && r.Version != latest)
		if err != nil {
			return nil, fail(codeInvalidSchema, "Invalid schema: reference %q to version %d of subject %q: %v",
				r.Name, r.Version, r.Subject, err)
		}
		c.References[i].Version = v.Version
	}
	if normalize = normalize || inherited(s.configs, subject, "normalize") == true; normalize {
		c.References = sortedReferences(c.References)
	}
	parsed, err := s.parse(subject, c)
	if err != nil {
		return nil, fail(codeInvalidSchema, "Invalid schema: %v", err)
	}
	c.Schema = parsed.Text(normalize)
	return &candidate{c, parsed, fingerprintOf(c, parsed), normalize}, nil
}

// admits reports whether a version has the candidate's type, and its metadata and rules if it has any.
func (c *candidate) admits(v *version) bool {
	return v.Type == c.Type && (c.Metadata == nil || bytes.Equal(c.Metadata, v.Metadata)) &&
		(c.RuleSet == nil || bytes.Equal(c.RuleSet, v.RuleSet))
}

func (c *candidate) matches(stored *fingerprint) bool {
	return stored != nil &&
		(stored.exact == c.identity.exact || c.normalize && stored.normalized == c.identity.normalized)
}

func (s *state) identity(v *version) *fingerprint {
	stored := v.identity.Load()
	if stored == nil {
		stored = &fingerprint{}
		if parsed, err := s.parse(v.Subject, v.content); err == nil {
			stored = fingerprintOf(v.content, parsed)
		}
		v.identity.Store(stored)
	}
	return stored
}

// same reports whether a stored version has the candidate's schema. It compares parsed schemas,
// because another registry may have stored another spelling.
func (s *state) same(c *candidate, v *version) bool {
	return c.admits(v) && (v.Schema == c.Schema && slices.Equal(v.References, c.References) || c.matches(s.identity(v)))
}

// lookup returns the latest version with the candidate's schema. Failing that, it accepts one that
// has it once its references are resolved, which is how Avro serializers send a schema.
func (s *state) lookup(subject string, c *candidate, deleted bool) (found *version) {
	for _, v := range slices.Backward(visible(s.subjects[subject], deleted)) {
		if s.same(c, v) {
			return v
		}
		if found == nil && c.admits(v) && c.matches(s.identity(v).resolved) {
			found = v
		}
	}
	return found
}

// validate applies the checks that only a new schema must pass.
func (s *state) validate(subject string, c *candidate) error {
	if avro, ok := c.parsed.(*format.Avro); ok && inherited(s.configs, subject, "validateNewSchemas") != false {
		if err := avro.CheckDefaults(); err != nil {
			return fail(
				codeInvalidSchema,
				"Invalid schema: %v; correct it, or set validateNewSchemas to false with PUT /config",
				err,
			)
		}
	}
	return nil
}

// register adds a version to a subject, unless the subject already has the schema.
func (s *state) register(subject string, req schemaValue, normalize bool) (any, []*kgo.Record, error) {
	c, err := s.newCandidate(subject, req.content, normalize, false)
	if err != nil {
		return nil, nil, err
	}
	if v := s.lookup(subject, c, false); v != nil && (req.ID <= 0 || req.ID == v.ID) &&
		(req.Version <= 0 || req.Version == v.Version) {
		return v.schemaValue, nil, nil
	}
	if err := s.writable(subject); err != nil {
		return nil, nil, err
	}
	v := schemaValue{Subject: subject, Version: 1}
	if all := s.subjects[subject]; len(all) > 0 {
		v.Version = all[len(all)-1].Version + 1
	}
	if s.mode(subject) == "IMPORT" {
		err = s.importVersion(&v, c, req)
	} else {
		err = s.nextVersion(&v, c, req)
	}
	if err != nil {
		return nil, nil, err
	}
	if v.ID > math.MaxInt32 || v.Version > math.MaxInt32 {
		return nil, nil, fail(codeNotPermitted, "ID %d or version %d does not fit in 32 bits", v.ID, v.Version)
	}
	stored := storedValue{schemaValue: v}
	v.GUID = v.guid()
	if holders := s.ids[schemaID{contextOf(subject), v.ID}]; len(holders) > 0 && holders[0].GUID != v.GUID {
		v.GUID = holders[0].GUID
		stored.MD5 = parseGUID(holders[0].GUID)
	}
	return v, []*kgo.Record{{Key: marshal(keyOf("SCHEMA", subject, v.Version)), Value: marshal(stored)}}, nil
}

func (s *state) importVersion(v *schemaValue, c *candidate, req schemaValue) error {
	if req.ID <= 0 {
		return fail(codeNotPermitted, "Subject %s is in import mode: the request must have an id", v.Subject)
	}
	v.ID = req.ID
	v.content = c.content
	if req.Version > 0 {
		v.Version = req.Version
	}
	if holders := s.ids[schemaID{contextOf(v.Subject), v.ID}]; len(holders) > 0 {
		if !s.same(c, holders[0]) {
			return fail(
				codeNotPermitted,
				"Overwrite new schema with id %d is not permitted: the ID belongs to another schema",
				v.ID,
			)
		}
		v.content = holders[0].content
	}
	if old := s.find(v.Subject, v.Version); old != nil && old.ID != v.ID {
		return fail(codeNotPermitted, "Version %d of subject %s already has the schema with id %d",
			v.Version, v.Subject, old.ID)
	}
	return nil
}

func (s *state) nextVersion(v *schemaValue, c *candidate, req schemaValue) error {
	switch {
	case req.ID > 0:
		return fail(codeNotPermitted, "Subject %s is not in import mode, so the request cannot choose an id", v.Subject)
	case req.Version > 0 && req.Version != v.Version:
		return fail(codeInvalidSchema, "Invalid version %d: the next version of subject %s is %d",
			req.Version, v.Subject, v.Version)
	case c.RuleSet != nil:
		return fail(codeUnsupported, "ruleSet is not supported, except in import mode")
	}
	if err := s.validate(v.Subject, c); err != nil {
		return err
	}
	previous := visible(s.subjects[v.Subject], false)
	if messages := s.incompatibilities(v.Subject, c, previous); len(messages) > 0 {
		return fail(
			codeIncompatible,
			"Schema being registered is incompatible with an earlier schema for subject %q, details: [%s]",
			v.Subject,
			strings.Join(messages, ", "),
		)
	}
	if len(previous) > 0 { // a new version must not drop the rules that clients apply, such as encryption
		last := previous[len(previous)-1]
		c.RuleSet = last.RuleSet
		if c.Metadata == nil {
			c.Metadata = last.Metadata
		}
	}
	context := contextOf(v.Subject)
	v.ID = s.highestID[context] + 1
	v.content = c.content
	for id, holders := range s.ids {
		h := holders[0]
		if id.context == context && id.id < v.ID && bytes.Equal(h.Metadata, c.Metadata) &&
			bytes.Equal(h.RuleSet, c.RuleSet) && s.same(c, h) {
			v.ID = id.id
			v.content = h.content
		}
	}
	return nil
}

const levels = "NONE, BACKWARD, BACKWARD_TRANSITIVE, FORWARD, FORWARD_TRANSITIVE, FULL, FULL_TRANSITIVE"

func validLevel(level string) bool { return slices.Contains(strings.Split(levels, ", "), level) }

// incompatibilities checks a candidate against earlier versions at the subject's level.
func (s *state) incompatibilities(subject string, c *candidate, previous []*version) []string {
	level := s.level(subject)
	direction, transitive := strings.CutSuffix(level, "_TRANSITIVE")
	if level == "NONE" {
		return nil
	}
	if !transitive {
		previous = previous[max(len(previous)-1, 0):]
	}
	for _, v := range slices.Backward(previous) {
		old, err := s.parse(subject, v.content)
		if err != nil {
			return []string{fmt.Sprintf("version %d cannot be parsed: %v", v.Version, err)}
		}
		var messages []string
		report := func(found []format.Incompatibility, roles string) {
			for _, i := range found {
				messages = append(messages, i.String())
			}
			if len(found) > 0 {
				messages = append(messages, roles)
			}
		}
		if direction != "FORWARD" {
			report(c.parsed.CanRead(old), "{reader: 'new schema', writer: 'old schema'}")
		}
		if direction != "BACKWARD" {
			report(old.CanRead(c.parsed), "{reader: 'old schema', writer: 'new schema'}")
		}
		if len(messages) > 0 {
			return append(
				messages, fmt.Sprintf("{oldSchemaVersion: %d}", v.Version), fmt.Sprintf("{compatibility: '%s'}", level),
			)
		}
	}
	return nil
}
