package config

import (
	"slices"
	"strings"
)

// This file decides under which subjects the schemas of a validating topic must be registered.

// SchemaContext is the topic config that selects the registry's context, as in Confluent Cloud.
const SchemaContext = "confluent.schema.validation.context.name"

// A SubjectStrategy is how serializers name the subject of a schema. If the two vendors' configs differ, the later
// constant applies, so the default of one config does not undo the other.
type SubjectStrategy int8

// The strategies, with the subject of a value of the type shop.Order in the topic orders.
const (
	TopicName       SubjectStrategy = iota // orders-value
	RecordName                             // shop.Order
	TopicRecordName                        // orders-shop.Order
)

func parseStrategy(class string) (_ SubjectStrategy, ok bool) {
	simple := strings.TrimPrefix(strings.TrimSpace(class), "io.confluent.kafka.serializers.subject.")
	i := slices.Index([]string{"TopicNameStrategy", "RecordNameStrategy", "TopicRecordNameStrategy"}, simple)
	return SubjectStrategy(max(i, 0)), i >= 0
}

// parseContext returns a value for SchemaRule.Context.
func parseContext(name string) string {
	if name = strings.TrimSpace(name); name == "" || name == "default" {
		return ""
	}
	return "." + strings.TrimPrefix(name, ".")
}

// A SchemaRule says which schema IDs the keys or the values of a topic may have.
type SchemaRule struct {
	Topic    string
	Part     string // "key" or "value"
	Strategy SubjectStrategy
	// Context is a name such as ".staging", or "." for only the default context. With "", TopicName also accepts the
	// subject of the same name in any context, just as the registry finds that subject for a consumer.
	Context string
}

// SubjectOf returns the subject, without its context, of a schema whose record has that full name.
func (r SchemaRule) SubjectOf(record string) string {
	switch r.Strategy {
	case RecordName:
		return record
	case TopicRecordName:
		return r.Topic + "-" + record
	default:
		return r.Topic + "-" + r.Part
	}
}

// Subject returns the subject with its context. For messages, it has a placeholder for the name of a record.
func (r SchemaRule) Subject() string {
	if len(r.Context) > len(".") {
		return ":" + r.Context + ":" + r.SubjectOf("RECORD_NAME")
	}
	return r.SubjectOf("RECORD_NAME")
}

// SchemaRules returns the rules of a topic with these configs. The rule for keys comes first.
func SchemaRules(topic string, configs map[string]string) (rules []SchemaRule) {
	for _, part := range []string{"key", "value"} {
		rule := SchemaRule{Topic: topic, Part: part, Context: parseContext(configs[SchemaContext])}
		isOn := false
		for _, s := range SchemaSwitches() {
			if s.Part == part {
				strategy, _ := parseStrategy(configs[s.Strategy])
				rule.Strategy = max(rule.Strategy, strategy)
				isOn = isOn || s.IsOn(configs)
			}
		}
		if isOn {
			rules = append(rules, rule)
		}
	}
	return rules
}

// ValidatedSubjects returns the subjects that need a schema before a topic with these configs accepts records. A
// strategy with record names has no such subject.
func ValidatedSubjects(topic string, configs map[string]string) (subjects []string) {
	for _, rule := range SchemaRules(topic, configs) {
		if rule.Strategy == TopicName {
			subjects = append(subjects, rule.Subject())
		}
	}
	return subjects
}

// SubjectNaming has the configs of a topic from which its SchemaRules follow.
type SubjectNaming struct {
	Keys, Values SubjectStrategy
	Context      string
}

func setKeyStrategy(t *Topic, v value) {
	strategy, _ := parseStrategy(v.text)
	t.Subjects.Keys = max(t.Subjects.Keys, strategy)
}

func setValueStrategy(t *Topic, v value) {
	strategy, _ := parseStrategy(v.text)
	t.Subjects.Values = max(t.Subjects.Values, strategy)
}

func setSchemaContext(t *Topic, v value) { t.Subjects.Context = parseContext(v.text) }

// checkSubjectNaming rejects an unknown strategy and an invalid context. It accepts other configs.
func checkSubjectNaming(key, val string) error {
	if _, isKnown := parseStrategy(val); !isKnown && strings.HasSuffix(key, ".subject.name.strategy") {
		return &ValueError{Key: key, Value: val, Want: "Java classes cannot be loaded; use TopicNameStrategy, " +
			"RecordNameStrategy or TopicRecordNameStrategy"}
	}
	if key == SchemaContext && strings.ContainsAny(strings.TrimSpace(val), ": \t\r\n") {
		return &ValueError{Key: key, Value: val, Want: "expected default, or the name of a context such as .staging"}
	}
	return nil
}
