package plan

import (
	"slices"

	"ottla.dev/ottla/internal/client/apply/manifest"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/configcheck"
)

// The formats of the notes on a topic that starts to validate. Their argument is the subject.
const (
	UnreadableSubjectNote = "it will require a schema of the subject %s, which cannot be read"
	EmptySubjectNote      = "it will reject records until the subject %s has a schema"
)

// ValidatedSubjects returns the subjects against which a change makes a topic validate its records.
func (c *Change) ValidatedSubjects() []string {
	if c.Kind != manifest.Topics {
		return nil
	}
	set := map[string]string{}
	for _, d := range c.Details {
		if d.To != nil {
			set[d.Property] = *d.To
		}
	}
	return config.ValidatedSubjects(c.Name, set)
}

// checkValidation warns of a topic that would validate against an empty subject. If the plan registers the schemas, an
// existing topic starts to validate only after that has succeeded.
func (p *planner) checkValidation() {
	registers := map[string]bool{}
	altersDefaults := false
	for _, c := range p.Changes {
		if c.Kind == manifest.Schemas && c.Entry > 0 {
			registers[c.Name] = true
		}
		altersDefaults = altersDefaults || c.Phase >= brokersOverride && c.Phase <= brokersInherit
	}
	altersRetention := func(d Detail) bool {
		return configcheck.AltersRetention(config.TopicLevel, []string{d.Property})
	}
	for _, c := range p.Changes {
		for _, subject := range c.ValidatedSubjects() {
			switch latest, isKnown := p.have.Latest[subject]; {
			case !slices.Contains(config.ValidatedSubjects(c.Name, texts(p.want.Topics[c.Name].Config)), subject):
				// The topic already has another strategy or context.
			case registers[subject]:
				// An override that exempts the topic from a new default for retention must keep its place.
				if c.Action == Update && (!altersDefaults || !slices.ContainsFunc(c.Details, altersRetention)) {
					c.Phase = validateTopics
				}
			case !isKnown:
				p.note(c.Key, UnreadableSubjectNote, subject)
			case latest == 0:
				p.note(c.Key, EmptySubjectNote, subject)
			}
		}
	}
}
