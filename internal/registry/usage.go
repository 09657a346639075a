package registry

import (
	"path"
	"slices"
	"strings"
	"unicode"

	"ottla.dev/ottla/internal/kafka/model"
)

// This file tells which topics use a subject, as far as the names and the references show. carried.go adds what only
// the records show.

// baseName returns a subject without its context.
func baseName(subject string) string { return strings.TrimPrefix(subject, contextOf(subject)) }

// namedTopic returns the topic of a subject of TopicNameStrategy, such as orders-value, or of TopicRecordNameStrategy,
// such as orders-com.acme.Order. It returns "" for any other subject.
func namedTopic(subject string) string {
	name := baseName(subject)
	dash := strings.LastIndexByte(name, '-') // a record's name has none
	if dash < 1 {
		return ""
	}
	topic := name[:dash]
	rest := name[dash+1:]
	// orders-archive and orders-types.proto are not subjects of the topic orders.
	isFile := slices.Contains([]string{".proto", ".avsc", ".json"}, path.Ext(rest))
	isRecord := !isFile && (strings.Contains(rest, ".") || strings.IndexFunc(rest, unicode.IsUpper) == 0)
	if (rest == "key" || rest == "value" || isRecord) && model.CheckTopicName(topic) == nil {
		return topic
	}
	return ""
}

// isShared reports whether a subject is not named after a topic. Those of RecordNameStrategy and of imports are not.
func isShared(subject string) bool { return namedTopic(subject) == "" }

// topicsOf returns the topics that subjects are named after. A shared subject counts for a topic of the same name, as
// in a registration, so an ACL on the prefix com.acme. grants the subjects of that namespace.
func topicsOf(subjects ...string) (topics []string) {
	for _, subject := range subjects {
		if topic := namedTopic(subject); topic != "" {
			topics = append(topics, topic)
		} else if model.CheckTopicName(baseName(subject)) == nil {
			topics = append(topics, baseName(subject))
		}
	}
	return topics
}

func subjectsOf(versions []*version) (subjects []string) {
	for _, v := range versions {
		subjects = append(subjects, v.Subject)
	}
	return subjects
}

func setOf(names []string) map[string]bool {
	set := make(map[string]bool, len(names))
	for _, name := range names {
		set[name] = true
	}
	return set
}

// reachable returns the given subjects and all that next leads to, each once.
func reachable(subjects []string, next func(subject string) []string) (found []string) {
	seen := map[string]bool{}
	for queue := slices.Clone(subjects); len(queue) > 0; queue = queue[1:] {
		if subject := queue[0]; !seen[subject] {
			seen[subject] = true
			found = append(found, subject)
			queue = append(queue, next(subject)...)
		}
	}
	return found
}

// targets returns the subjects that a version references, each once.
func (v *version) targets() (subjects []string) {
	for _, r := range v.References {
		subjects = append(subjects, r.Target(v.Subject))
	}
	slices.Sort(subjects)
	return slices.Compact(subjects)
}

// referencedBy returns the subjects that any version of a subject references.
func (s *state) referencedBy(subject string) (subjects []string) {
	for _, v := range s.subjects[subject] {
		subjects = append(subjects, v.targets()...)
	}
	return subjects
}

// usersOf returns the given subjects and all that reference them, directly or not.
func (s *state) usersOf(subjects []string) []string {
	return reachable(subjects, func(subject string) []string { return subjectsOf(s.referencing[subject]) })
}

// referrersOf returns the versions that reference one of the subjects, directly or not.
func (s *state) referrersOf(subjects []string) (versions []*version) {
	for _, subject := range s.usersOf(subjects) {
		versions = append(versions, s.referencing[subject]...)
	}
	return versions
}

// evidenceFor returns the versions whose IDs in a topic's records show that the topic uses a subject. A copy of another
// topic's record gives its readers the ID and its references, but not that topic's subject: all topics with string keys
// have one ID.
func (s *state) evidenceFor(subject string) []*version {
	versions := s.referrersOf([]string{subject})
	if isShared(subject) {
		versions = append(versions, s.subjects[subject]...)
	}
	return versions
}

// empty returns a state with the settings of s, and without subjects.
func (s *state) empty() *state {
	view := newState(s.defaultLevel)
	view.parseText = s.parseText
	view.configs = s.configs
	view.modes = s.modes
	return view
}
