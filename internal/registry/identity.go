package registry

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/data/schema/format"
)

// This file decides whether a request has a stored schema. Another registry may have stored another
// spelling, so only parsed schemas can be compared. Outlines, which need no parse, narrow the search.

type digest = [sha256.Size]byte

// An outline is a coarse fingerprint: equal schemas of a context have the same one. It is computed from the
// text when a record is applied, and never stored, so it works for records of any writer.
type outline struct {
	context string
	sum     digest // zero if the schema may equal one of any outline
}

func outlineOf(subject string, c content) outline {
	o := outline{context: contextOf(subject)}
	if text, ok := format.Outline(c.schemaType(), c.Schema); ok {
		o.sum = hash(c.Type, sortedReferences(c.References), text)
	}
	return o
}

func hash(schemaType string, refs []reference, text string) digest {
	refs = append([]reference{}, refs...) // %#v tells nil from empty
	return sha256.Sum256(fmt.Appendf(nil, "%s %#v %s", schemaType, refs, text))
}

func sortedReferences(refs []reference) []reference {
	return slices.Compact(slices.SortedFunc(slices.Values(refs), func(a, b reference) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Subject, b.Subject), cmp.Compare(a.Version, b.Version))
	}))
}

// A fingerprint identifies a parsed schema and its references.
type fingerprint struct {
	exact, normalized digest
	// resolved is that of an Avro schema with the types of its references inline.
	resolved *fingerprint
}

func fingerprintOf(c content, parsed format.Schema) *fingerprint {
	of := func(refs []reference, identity func(normalize bool) string) *fingerprint {
		return &fingerprint{
			exact:      hash(c.Type, refs, identity(false)),
			normalized: hash(c.Type, sortedReferences(refs), identity(true)),
		}
	}
	f := of(c.References, parsed.Identity)
	if avro, ok := parsed.(*format.Avro); ok && len(c.References) > 0 {
		f.resolved = of(nil, avro.Resolved)
	}
	return f
}

// A missingReference is an error that a later import can resolve.
type missingReference struct{ error }

// resolver returns a resolver of the references of a schema, which may be to soft-deleted versions.
func (s *state) resolver(c content) format.Resolver {
	return format.Resolver{Get: func(r reference) (string, []reference, error) {
		v := s.find(r.Subject, r.Version)
		if r.Version == latest { // only other registries store it
			v, _ = s.version(r.Subject, latest, false)
		}
		if v == nil || v.Type != c.Type {
			return "", nil, missingReference{fmt.Errorf("reference %s: subject %s has no version %d of type %s",
				r.Name, r.Subject, r.Version, c.schemaType())}
		}
		return v.Schema, v.References, nil
	}}
}

// parse parses a schema as clients do. If two references have the same name, clients use the first, but a stored schema
// may be valid only with the later reference. parse accepts such a schema, and returns the clients' error as conflict.
func (s *state) parse(subject string, c content) (parsed format.Schema, conflict, err error) {
	resolver := s.resolver(c)
	first, err := resolver.Resolve(subject, c.References)
	if err != nil {
		return nil, nil, err
	}
	parsed, conflict = s.parseText(c.schemaType(), c.Schema, first)
	if conflict == nil {
		return parsed, nil, nil
	}
	resolver.KeepConflicts = true
	all, err := resolver.Resolve(subject, c.References)
	if err != nil || len(all) == len(first) {
		return nil, nil, conflict
	}
	parsed, err = s.parseText(c.schemaType(), c.Schema, all)
	return parsed, conflict, err
}

// A candidate is a schema of a request, parsed and in the form in which it would be stored. Its content
// has no contract yet.
type candidate struct {
	content
	given     contract
	parsed    format.Schema // nil in a verbatim candidate
	conflict  error         // see parse
	outline   outline
	identity  *fingerprint
	normalize bool
}

// newCandidate parses a request's schema. Only a lookup or an import sets deleted, to refer to soft-deleted versions.
func (s *state) newCandidate(subject string, req content, normalize, deleted bool) (*candidate, error) {
	if strings.TrimSpace(req.Schema) == "" {
		return nil, fail(codeInvalidSchema, "Invalid schema: the schema is empty")
	}
	c := &candidate{
		content:   content{Type: req.Type, References: slices.Clone(req.References), Schema: req.Schema},
		given:     contractOf(req),
		normalize: normalize || inherited(s.configs, subject, "normalize") == true,
	}
	c.tidy()
	for i, r := range c.References {
		v, err := s.version(r.Target(subject), r.Version, deleted && r.Version != latest)
		if err != nil {
			return nil, fail(codeInvalidSchema, "Invalid schema: reference %q to version %d of subject %q: %v",
				r.Name, r.Version, r.Subject, err)
		}
		c.References[i].Version = v.Version
	}
	if c.normalize {
		c.References = sortedReferences(c.References)
	}
	var err error
	c.parsed, c.conflict, err = s.parse(subject, c.content)
	if err != nil {
		return nil, fail(codeInvalidSchema, "Invalid schema: %v", err)
	}
	c.Schema = c.parsed.Text(c.normalize)
	c.outline = outlineOf(subject, c.content)
	c.identity = fingerprintOf(c.content, c.parsed)
	return c, nil
}

// verbatim returns a candidate for a schema that newCandidate rejects, such as one with an undeclared Protobuf option.
// Another registry may have accepted it, and records then have its ID. It can be imported and found by its text.
func verbatim(req content) *candidate {
	c := &candidate{
		content: content{Type: req.Type, References: req.References, Schema: req.Schema},
		given:   contractOf(req),
	}
	c.tidy()
	return c
}

func (c *candidate) matches(stored *fingerprint) bool {
	return stored != nil &&
		(stored.exact == c.identity.exact || c.normalize && stored.normalized == c.identity.normalized)
}

// identity returns the fingerprint of a version. That of an invalid schema matches no other.
func (s *state) identity(v *version) *fingerprint {
	if known := v.identity.Load(); known != nil {
		return known
	}
	computed := &fingerprint{}
	parsed, _, err := s.parse(v.Subject, v.content)
	if err == nil {
		computed = fingerprintOf(v.content, parsed)
	}
	if !errors.As(err, new(missingReference)) {
		v.identity.Store(computed)
	}
	return computed
}

// same reports whether a stored version has the candidate's schema, whatever its contract.
func (s *state) same(c *candidate, v *version) bool {
	switch {
	case v.Type != c.Type:
		return false
	case v.Schema == c.Schema && slices.Equal(v.References, c.References):
		return true
	case c.parsed == nil:
		return sameButForLayout(c.content, v.content)
	}
	return (v.outline == c.outline || v.outline.sum == digest{}) && c.matches(s.identity(v))
}

// lookup returns the latest of the admitted versions that has the candidate's schema. Failing that, it
// accepts one that has it once its references are resolved, which is how Avro serializers send a schema.
func (s *state) lookup(versions []*version, c *candidate, admits func(*version) bool) *version {
	for _, v := range slices.Backward(versions) {
		if admits(v) && s.same(c, v) {
			return v
		}
	}
	if c.parsed == nil || c.schemaType() != format.TypeAvro || len(c.References) > 0 {
		return nil
	}
	for _, v := range slices.Backward(versions) {
		if v.Type == c.Type && len(v.References) > 0 && admits(v) && c.matches(s.identity(v).resolved) {
			return v
		}
	}
	return nil
}

// firstWith returns the version with the lowest ID in the candidate's context that has its schema and a
// contract, or nil.
func (s *state) firstWith(c *candidate, key contractKey) (first *version) {
	unknown := outline{context: c.outline.context}
	for _, v := range slices.Concat(s.outlines[c.outline], s.outlines[unknown]) {
		if first != nil && v.ID >= first.ID || v != s.ids[v.schemaID()][0] { // one version stands for each ID
			continue
		}
		if v.contract == key && s.same(c, v) {
			first = v
		}
	}
	return first
}
