package registry

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/data/schema/format"
)

// Each context has its own IDs, and a record does not say which context its ID is of. So clients send the
// subject too, but most of them without its context. This file finds the context for them.

// globalContext has the config and the mode that apply to all contexts.
const globalContext = ":.__GLOBAL:"

func contextOf(subject string) string { return format.Context(subject) }

func contextName(subject string) string { return cmp.Or(strings.Trim(contextOf(subject), ":"), ".") }

// A subjectName is a subject as a request gives it.
type subjectName struct {
	subject string // as it is stored, so without a prefix for the default context
	// unqualified is true if the name has no context. It then stands for a subject of another context, if
	// the default one does not have what is requested.
	unqualified bool
}

// parseSubject reads a subject, or the name of a context. One that has no context is in the given one.
func parseSubject(text, context string) subjectName {
	if !strings.HasPrefix(text, ":.") {
		return subjectName{subject: context + text, unqualified: context == "" && text != ""}
	}
	if contextOf(text) == text+":" {
		text += ":"
	}
	return subjectName{subject: strings.TrimPrefix(text, format.DefaultContext)}
}

// namesakes returns the subjects of other contexts that a name may stand for, in order.
func (s *state) namesakes(name subjectName) (subjects []string) {
	if !name.unqualified {
		return nil
	}
	for _, context := range slices.Sorted(maps.Keys(s.highestID)) {
		if context != "" && len(s.subjects[context+name.subject]) > 0 {
			subjects = append(subjects, context+name.subject)
		}
	}
	return subjects
}

// versionWithID returns the latest version of a subject that has an ID, or nil. It may be soft-deleted.
func (s *state) versionWithID(subject string, id int) *version {
	for _, v := range slices.Backward(s.subjects[subject]) {
		if v.ID == id {
			return v
		}
	}
	return nil
}

// byID returns a version with an ID, or nil. It is that of the subject, or else that of a namesake in another
// context, or else any in the subject's context, because a record's subject need not be named after its topic.
func (s *state) byID(name subjectName, id int) (*version, error) {
	if v := s.versionWithID(name.subject, id); v != nil {
		return v, nil
	}
	var found []*version
	for _, subject := range s.namesakes(name) {
		if v := s.versionWithID(subject, id); v != nil {
			found = append(found, v)
		}
	}
	if len(found) > 0 {
		return s.unambiguous(found)
	}
	if holders := s.ids[schemaID{contextOf(name.subject), id}]; len(holders) > 0 {
		return slices.MinFunc(holders, bySubject), nil
	}
	return nil, nil
}

// byGUID returns a version with a GUID, or nil. Several contexts may have the GUID, each with its own
// references, so it prefers versions in the same order as byID.
func (s *state) byGUID(name subjectName, guid string) *version {
	holders := slices.SortedFunc(slices.Values(s.guids[guid]), bySubject)
	for _, subject := range append([]string{name.subject}, s.namesakes(name)...) {
		if i := slices.IndexFunc(holders, func(v *version) bool { return v.Subject == subject }); i >= 0 {
			return holders[i]
		}
	}
	if len(holders) == 0 {
		return nil
	}
	inContext := slices.IndexFunc(holders, func(v *version) bool {
		return contextOf(v.Subject) == contextOf(name.subject)
	})
	return holders[max(inContext, 0)]
}

func bySubject(a, b *version) int {
	return cmp.Or(cmp.Compare(a.Subject, b.Subject), cmp.Compare(a.Version, b.Version))
}

// byNumber returns a version of a subject or, if the default context has no such subject, of a namesake.
func (s *state) byNumber(name subjectName, number int, deleted bool) (*version, error) {
	v, err := s.version(name.subject, number, deleted)
	if len(s.subjects[name.subject]) > 0 {
		return v, err
	}
	var found []*version
	for _, subject := range s.namesakes(name) {
		if v, err := s.version(subject, number, deleted); err == nil {
			found = append(found, v)
		}
	}
	if len(found) == 0 {
		return nil, err
	}
	return s.unambiguous(found)
}

// unambiguous returns the first of the versions of namesakes if they all have the same ID and schema.
// Otherwise a choice would be a guess, and the wrong schema can decode a record without an error.
func (s *state) unambiguous(found []*version) (*version, error) {
	first := found[0]
	for _, v := range found[1:] {
		if !s.interchangeable(first, v) {
			return nil, fail(codeInvalidSubject, "Ambiguous subject: %s and %s have different schemas or IDs for "+
				"this request. Use one of these names, or append /contexts/NAME to the registry's URL",
				first.Subject, v.Subject)
		}
	}
	return first, nil
}

func (s *state) interchangeable(a, b *version) bool {
	if a.ID != b.ID || a.Type != b.Type || a.Schema != b.Schema || a.contract != b.contract {
		return false
	}
	depsA, errA := s.resolver(a.content).Resolve(a.Subject, a.References)
	depsB, errB := s.resolver(b.content).Resolve(b.Subject, b.References)
	return errA == nil && errB == nil && slices.Equal(depsA, depsB)
}
