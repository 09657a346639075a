package registry

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/httpauth"
)

// This file keeps a team from reading the schemas of another. The listener has checked that the sender may make this
// kind of request (httpauth.RegistryPermission); each route's rule then decides which subjects the request may see.
//
// A sender sees a subject if a topic that it may read or write uses the subject (usage.go), or a subject that
// references it. A sender who may read the schema topic, or alter the cluster, sees everything.

// An accessRule returns the part of a state on which a restricted request is evaluated, or denies the request.
type accessRule func(*access) (*state, error)

// restrict returns the state on which a request is evaluated.
func (r *Registry) restrict(check accessRule, s *state, q *request) (*state, error) {
	sender := httpauth.SenderOf(q.Context())
	if sender == nil {
		return s, nil
	}
	a := &access{state: s, request: q, sender: sender, registry: r}
	defer a.close()
	if a.seesAll(a.cached([]string{r.settings.topic})) {
		return s, nil
	}
	allowed, err := check(a)
	if errors.Is(err, errSeesAll) {
		return s, nil
	}
	return allowed, err
}

// guarded applies a rule to a query.
func (r *Registry) guarded(check accessRule, f query) query {
	return func(s *state, q *request) (any, error) {
		s, err := r.restrict(check, s, q)
		if err != nil {
			return nil, err
		}
		return f(s, q)
	}
}

// registerAllowed is registerSchema for a sender who may read what the schema references.
func (r *Registry) registerAllowed(s *state, q *request) (any, []*kgo.Record, error) {
	s, err := r.restrict(withReferences, s, q)
	if err != nil {
		return nil, nil, err
	}
	return registerSchema(s, q)
}

// everySubject is the rule of a list.
func everySubject(a *access) (*state, error) {
	return a.only(slices.Collect(maps.Keys(a.state.subjects)))
}

// namedSubject is the rule of a request that reads the subject of its path.
func namedSubject(a *access) (*state, error) {
	name := a.request.subjectName
	if name.subject == contextOf(name.subject) { // the config or mode of the registry or of a context
		return a.state, nil
	}
	subjects := []string{name.subject}
	if namesakes := a.state.namesakes(name); len(namesakes) > 0 && len(a.state.subjects[name.subject]) == 0 {
		subjects = namesakes
	}
	for _, subject := range subjects {
		if isShared(subject) && len(a.state.subjects[subject]) == 0 { // the response is 404
			continue
		}
		if err := a.require(subject, "subject "+name.subject); err != nil {
			return nil, err
		}
	}
	return a.state, nil
}

// referrersOfSubject is namedSubject for a response that has the IDs of other subjects.
func referrersOfSubject(a *access) (*state, error) {
	if _, err := namedSubject(a); err != nil {
		return nil, err
	}
	subject := a.request.subject
	return a.only(append(subjectsOf(a.state.referencing[subject]), subject))
}

// comparedSubject is the rule of a compatibility check, whose messages quote the schemas.
func comparedSubject(a *access) (*state, error) {
	if _, err := namedSubject(a); err != nil {
		return nil, err
	}
	return withReferences(a)
}

// presentedSchema is the rule of a lookup. A serializer with RecordNameStrategy looks up its ID before its topic has a
// record that could show that it uses the subject. The response has only the schema that the serializer has sent.
func presentedSchema(a *access) (*state, error) {
	if isShared(a.request.subject) {
		return withReferences(a)
	}
	return comparedSubject(a)
}

// withReferences is the rule of a request with a schema. The sender could otherwise read the subject of another team's
// topic by referencing it. Any schema may reference a shared subject, such as common.proto.
func withReferences(a *access) (*state, error) {
	var req content
	if err := a.request.decode(&req); err != nil {
		return a.state, nil //nolint:nilerr // the route reports it, after the errors that take precedence
	}
	var targets []string
	for _, ref := range req.References {
		targets = append(targets, ref.Target(a.request.subject))
	}
	for _, subject := range reachable(targets, a.state.referencedBy) {
		if isShared(subject) {
			continue
		}
		if err := a.require(subject, "the references of the schema"); err != nil {
			return nil, err
		}
	}
	return a.state, nil
}

// schemaWithID is the rule of a request for the schema with an ID or a GUID.
func schemaWithID(a *access) (*state, error) {
	found, err := holder(a.state, a.request)
	if err != nil {
		return nil, err
	}
	// Deserializers name their subject, which makes this the usual case. It needs one cached grant.
	if baseName(found.Subject) == baseName(a.request.hint().subject) {
		if ok, err := a.usesAny(topicsOf(found.Subject)); ok || err != nil {
			return a.state, err
		}
	}

	// The response names a subject, which must not be that of another team with the same schema.
	a.request.anonymous = true
	holders := a.holders(found)
	ok, err := a.usesSubjects(subjectsOf(holders))
	if err == nil && !ok {
		ok, err = a.carries(append(a.state.referrersOf(subjectsOf(holders)), holders...))
	}
	if err == nil && !ok {
		err = a.denial("schema "+cmp.Or(a.request.PathValue("guid"), strconv.Itoa(found.ID)),
			"register the schema under a subject of the topic, which keeps its ID")
	}
	return a.state, err
}

// subjectsWithID is the rule of a request for the subjects that have an ID or a GUID.
func subjectsWithID(a *access) (*state, error) {
	found, err := holder(a.state, a.request)
	if err != nil {
		return nil, err
	}
	holders := a.holders(found)
	subjects, err := a.visibleAmong(subjectsOf(holders))
	if err != nil {
		return nil, err
	}
	// The records of the mirror dc1.orders have the IDs of orders-value, and decoders look for that subject here.
	hint := baseName(a.request.hint().subject)
	for _, v := range holders {
		if !strings.HasSuffix(hint, "."+baseName(v.Subject)) {
			continue
		}
		if ok, err := a.carries([]*version{v}); err != nil {
			return nil, err
		} else if ok {
			subjects = append(subjects, v.Subject)
		}
	}

	// The ID is resolved again, so the view has no other schema that it could stand for. To a decoder, 404 means
	// that a binary record only looks as if it had a schema ID.
	view := a.state.empty()
	for _, v := range holders {
		if slices.Contains(subjects, v.Subject) {
			view.add(v)
		}
	}
	return view, nil
}

// holders returns the versions that have the same ID, or the same GUID if the request has one.
func (a *access) holders(found *version) []*version {
	if a.request.PathValue("guid") != "" {
		return a.state.guids[found.GUID]
	}
	return a.state.ids[found.schemaID()]
}

// require denies the request unless the sender sees a subject. what names it as the request has.
func (a *access) require(subject, what string) error {
	ok, err := a.usesAny(topicsOf(subject))
	if err == nil && !ok {
		ok, err = a.usesSubjects([]string{subject})
	}
	if err == nil && !ok {
		ok, err = a.carries(a.state.evidenceFor(subject))
	}
	if err == nil && !ok {
		err = a.denial(what, "reference it from a subject of the topic")
	}
	return err
}

func (a *access) denial(what, remedy string) error {
	if a.unfinished {
		return fail(codeSearching, "The registry is still searching the caller's topics for records with %s: "+
			"repeat the request, or %s", what, remedy)
	}
	return fail(codeDenied, "The caller is not authorized to read %s, because no topic that it may read or write is "+
		"known to use it: allow it Read on such a topic, or %s. Read on topic %s allows all schemas",
		what, remedy, a.registry.settings.topic)
}

// only returns a state that has those of the given subjects that the sender sees.
func (a *access) only(subjects []string) (*state, error) {
	subjects, err := a.visibleAmong(subjects)
	if err != nil {
		return nil, err
	}
	view := a.state.empty()
	for _, subject := range subjects {
		for _, v := range a.state.subjects[subject] {
			view.add(v)
		}
	}
	return view, nil
}

// visibleAmong returns those of the given subjects that the sender sees, each once. It reads only a sample of the
// sender's topics, because a list has no ID at which a search could stop.
func (a *access) visibleAmong(subjects []string) ([]string, error) {
	users := a.state.usersOf(subjects)
	rights, err := a.rightsOn(topicsOf(users...))
	if err != nil {
		return nil, err
	}
	var own, hidden []string
	for _, subject := range users {
		if slices.ContainsFunc(topicsOf(subject), rights.Uses) {
			own = append(own, subject)
		} else if isShared(subject) {
			hidden = append(hidden, subject)
		}
	}
	if len(hidden) > 0 {
		topics, err := a.sample()
		if err != nil {
			return nil, err
		}
		for _, subject := range hidden {
			if a.anyCarries(topics, a.state.evidenceFor(subject)) {
				own = append(own, subject)
			}
		}
	}
	seen := setOf(reachable(own, a.state.referencedBy))
	return slices.DeleteFunc(slices.Collect(maps.Keys(setOf(subjects))), func(s string) bool { return !seen[s] }), nil
}
