package registry

import (
	"cmp"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
)

// page applies the parameters offset and limit. The result is never nil.
func page[T any](q *request, list []T) []T {
	offset, _ := strconv.Atoi(q.query.Get("offset"))
	list = list[min(max(offset, 0), len(list)):]
	if limit, err := strconv.Atoi(q.query.Get("limit")); err == nil && limit >= 0 {
		list = list[:min(limit, len(list))]
	}
	return append([]T{}, list...)
}

// hasPrefix applies the parameter subjectPrefix, in which ":*:" stands for any context.
func (q *request) hasPrefix(subject string) bool {
	prefix := q.query.Get("subjectPrefix")
	if !strings.HasPrefix(prefix, ":.") && !strings.HasPrefix(prefix, ":*:") {
		prefix = q.context + prefix
	}
	if rest, ok := strings.CutPrefix(prefix, ":*:"); ok || prefix == "" {
		return strings.HasPrefix(strings.TrimPrefix(subject, contextOf(subject)), rest)
	}
	return contextOf(prefix) == contextOf(subject) && strings.HasPrefix(subject, strings.TrimPrefix(prefix, ":.:"))
}

func listContexts(s *state, q *request) (any, error) {
	names := map[string]bool{".": true}
	for subject := range s.subjects {
		names[contextName(subject)] = true
	}
	return page(q, slices.Sorted(maps.Keys(names))), nil
}

func listSubjects(s *state, q *request) (any, error) {
	var names []string
	deleted := q.flag("deleted")
	deletedOnly := q.flag("deletedOnly")
	for name, versions := range s.subjects {
		live := slices.ContainsFunc(versions, func(v *version) bool { return !v.Deleted })
		if q.hasPrefix(name) && (deletedOnly && !live || !deletedOnly && (live || deleted)) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return page(q, names), nil
}

func listVersions(s *state, q *request) (any, error) {
	versions := visible(s.subjects[q.subject], q.flag("deleted") || q.flag("deletedOnly"))
	if len(versions) == 0 {
		return nil, noSubject(q.subject)
	}
	if q.flag("deletedOnly") {
		versions = slices.DeleteFunc(versions, func(v *version) bool { return !v.Deleted })
	}
	return page(q, numbers(versions)), nil
}

func listSchemas(s *state, q *request) (any, error) {
	var list []schemaValue
	all := s.all(q.flag("deleted"))
	for i, v := range all {
		if q.hasPrefix(v.Subject) && (!q.flag("latestOnly") || i+1 == len(all) || all[i+1].Subject != v.Subject) {
			list = append(list, v.schemaValue)
		}
	}
	return page(q, list), nil
}

// formatted applies the parameter format. A format that does not apply to the type is ignored.
func formatted(s *state, q *request, v *version) (schemaValue, error) {
	out := v.schemaValue
	name := q.query.Get("format")
	if name == "" {
		return out, nil
	}
	parsed, _, err := s.parse(v.Subject, v.content)
	if f, ok := parsed.(interface{ Format(string) (string, error) }); ok && err == nil {
		var text string
		text, err = f.Format(name)
		out.Schema = cmp.Or(text, out.Schema)
	}
	if err != nil {
		return out, fail(codeInvalidSchema, "Invalid schema with id %d: %v", v.ID, err)
	}
	return out, nil
}

func getVersion(s *state, q *request) (any, error) {
	v, err := s.byNumber(q.subjectName, q.version, q.flag("deleted"))
	if err != nil {
		return nil, err
	}
	return formatted(s, q, v)
}

// hint returns the parameter subject, which selects the context of an ID or GUID.
func (q *request) hint() subjectName { return parseSubject(q.query.Get("subject"), q.context) }

// holder returns a version that has the ID or GUID in the path.
func holder(s *state, q *request) (v *version, err error) {
	if guid := q.PathValue("guid"); guid != "" {
		v = s.byGUID(q.hint(), strings.ToLower(guid))
	} else if id, invalid := strconv.Atoi(q.PathValue("id")); invalid == nil {
		v, err = s.byID(q.hint(), id)
	}
	if v == nil && err == nil {
		err = fail(codeNoSchema, "Schema %s not found", q.PathValue("id")+q.PathValue("guid"))
	}
	return v, err
}

// holders returns all versions that have the ID or GUID in the path.
func holders(s *state, q *request) ([]*version, error) {
	v, err := holder(s, q)
	if err != nil {
		return nil, err
	}
	list := s.ids[v.schemaID()]
	if q.PathValue("guid") != "" {
		list = s.guids[v.GUID]
	}
	return slices.SortedFunc(slices.Values(list), bySubject), nil
}

// isFinal reports whether no later record can give the ID in the path another meaning. One can if the subject
// is unqualified and lacks the ID, because another instance may just have registered it under that name.
func isFinal(s *state, q *request) bool {
	id, err := strconv.Atoi(q.PathValue("id"))
	name := q.hint()
	return err != nil || !name.unqualified || s.versionWithID(name.subject, id) != nil
}

type schemaResponse struct {
	// Subject tells a client the context of the schema's references.
	Subject string `json:"subject,omitempty"`
	Version int    `json:"version,omitempty"`
	GUID    string `json:"guid"`
	content
	MaxID int `json:"maxId,omitempty"`
}

func getSchema(s *state, q *request) (any, error) {
	found, err := holder(s, q)
	if err != nil {
		return nil, err
	}
	v, err := formatted(s, q, found)
	response := schemaResponse{GUID: v.GUID, content: v.content}
	if q.query.Has("subject") || contextOf(v.Subject) != "" {
		response.Subject = v.Subject
		response.Version = v.Version
	}
	if q.anonymous && response.Subject != "" { // a client needs only the context
		response.Subject = contextOf(v.Subject) + baseName(q.hint().subject)
		response.Version = 0
	}
	if q.flag("fetchMaxId") {
		response.MaxID = s.highestID[contextOf(v.Subject)]
	}
	return response, err
}

func (c content) text() plainText { return plainText(c.Schema) }

// textOf reduces the response of a query to its schema.
func textOf(f query) query {
	return func(s *state, q *request) (any, error) {
		response, err := f(s, q)
		if err != nil {
			return nil, err
		}
		return response.(interface{ text() plainText }).text(), nil
	}
}

func schemaSubjects(s *state, q *request) (any, error) {
	list, err := holders(s, q)
	var names []string
	for _, v := range visible(list, q.flag("deleted")) {
		names = append(names, v.Subject)
	}
	return page(q, slices.Compact(names)), err
}

func schemaVersions(s *state, q *request) (any, error) {
	list, err := holders(s, q)
	var pairs []members
	for _, v := range visible(list, q.flag("deleted")) {
		pairs = append(pairs, members{"subject": v.Subject, "version": v.Version})
	}
	return page(q, pairs), err
}

func schemaIDs(s *state, q *request) (any, error) {
	list, err := holders(s, q)
	var ids []members
	seen := map[schemaID]bool{}
	for _, v := range list {
		if id := (schemaID{contextName(v.Subject), v.ID}); !seen[id] {
			seen[id] = true
			ids = append(ids, members{"context": id.context, "id": id.id})
		}
	}
	return page(q, ids), err
}

func referencedBy(s *state, q *request) (any, error) {
	v, err := s.version(q.subject, q.version, q.version != latest)
	if err != nil {
		return nil, err
	}
	var ids []int
	for _, from := range s.referrers(v, false) {
		ids = append(ids, from.ID)
	}
	slices.Sort(ids)
	return page(q, slices.Compact(ids)), nil
}

// lookupIn returns the version of a subject that has the request's schema.
func lookupIn(s *state, q *request, subject string) (*version, error) {
	versions := visible(s.subjects[subject], q.flag("deleted"))
	if len(versions) == 0 {
		return nil, noSubject(subject)
	}
	var req content
	if err := q.decode(&req); err != nil {
		return nil, err
	}
	c, invalid := s.newCandidate(subject, req, q.flag("normalize"), true)
	if invalid != nil {
		c = verbatim(req)
	}
	v := s.lookup(versions, c, c.given.filter())
	if v == nil && s.contractConfig(subject).hasContract() {
		v = s.lookup(versions, c, s.filterAsRegistered(subject, c.given))
	}
	if v == nil {
		return nil, cmp.Or(invalid, fail(codeNoSchema, "Schema not found"))
	}
	return v, nil
}

func lookupSchema(s *state, q *request) (any, error) {
	v, notFound := lookupIn(s, q, q.subject)
	if notFound == nil {
		return formatted(s, q, v)
	}
	for _, subject := range s.namesakes(q.subjectName) {
		v, err := lookupIn(s, q, subject)
		if err != nil {
			continue
		}
		// A producer writes the ID, so it must lead consumers with the same name back to this schema.
		if back, err := s.byID(q.subjectName, v.ID); err == nil && back.Subject == subject {
			return formatted(s, q, v)
		}
	}
	return nil, notFound
}

func checkCompatibility(s *state, q *request) (any, error) {
	previous := visible(s.subjects[q.subject], false)
	if q.version > 0 || q.version == latest && len(previous) > 0 {
		v, err := s.version(q.subject, q.version, false)
		if err != nil {
			return nil, fail(codeNoVersion, "Version %d not found.", q.version)
		}
		previous = []*version{v}
	}
	var req content
	if err := q.decode(&req); err != nil {
		return nil, err
	}
	c, err := s.newCandidate(q.subject, req, q.flag("normalize"), false)
	if err == nil {
		err = s.validate(q.subject, c)
	}
	if err != nil {
		return nil, err
	}
	messages := s.incompatibilities(q.subject, c, previous)
	response := members{"is_compatible": len(messages) == 0}
	if q.flag("verbose") {
		response["messages"] = append([]string{}, messages...)
	}
	return response, nil
}

func registerSchema(s *state, q *request) (any, []*kgo.Record, error) {
	if len(q.subject) <= len(contextOf(q.subject)) {
		return nil, nil, fail(codeInvalidSubject, "Invalid subject %q: it names only a context", q.subject)
	}
	var req schemaValue
	if err := q.decode(&req); err != nil {
		return nil, nil, err
	}
	return s.register(q.subject, req, q.flag("normalize"))
}

func putConfig(s *state, q *request) (any, []*kgo.Record, error) {
	var req members
	if err := q.decode(&req); err != nil {
		return nil, nil, err
	}
	return s.setConfig(q.subject, req)
}

func getMode(s *state, q *request) (any, error) {
	if q.subject != "" && s.modes[q.subject] == nil && !q.flag("defaultToGlobal") {
		return nil, fail(codeNoMode, "Subject '%s' does not have subject-level mode configured", q.subject)
	}
	return members{"mode": s.mode(q.subject)}, nil
}

func (r *Registry) changeMode(s *state, q *request) (any, []*kgo.Record, error) {
	if !r.settings.mutableMode {
		return nil, nil, fail(codeNotPermitted, "Mode changes are not allowed: mode.mutability is false")
	}
	if q.Method == http.MethodDelete {
		return s.deleteMode(q.subject)
	}
	var req members
	if err := q.decode(&req); err != nil {
		return nil, nil, err
	}
	return s.setMode(q.subject, req.text("mode"), q.flag("force"))
}
