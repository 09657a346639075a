package schemacheck

import (
	"context"
	"net/url"
	"strings"

	"ottla.dev/ottla/internal/kafka/config"
)

// Each context of a registry has its own subjects and IDs. A producer whose registry URL ends with /contexts/.staging
// registers :.staging:orders-value, and its records have an ID of that context. This file selects a rule's contexts.

const defaultContext = "."

// splitContext returns the context of a subject, such as ".staging", and the rest of its name.
func splitContext(subject string) (contextName, rest string) {
	if name, rest, ok := strings.Cut(strings.TrimPrefix(subject, ":"), ":"); ok && strings.HasPrefix(subject, ":.") {
		return name, rest
	}
	return defaultContext, subject
}

// contextOf returns the only context of a rule, which the broker's URL can select too. It is "" if neither does.
func (r *Registry) contextOf(rule config.SchemaRule) string {
	if rule.Context != "" || r == nil || len(r.urls) == 0 {
		return rule.Context
	}
	if _, name, ok := strings.Cut(r.urls[0].Path, "/contexts/"); ok {
		return "." + strings.TrimPrefix(strings.Trim(name, ":"), ".")
	}
	return ""
}

// subjectsOfTopic returns the subjects of a rule with TopicNameStrategy. They need not exist.
func (r *Registry) subjectsOfTopic(ctx context.Context, rule config.SchemaRule) ([]string, error) {
	subjects := []string{rule.Subject()}
	if r.contextOf(rule) != "" {
		return subjects, nil
	}
	var listed []string
	err := r.get(ctx, "/subjects?deleted=true&subjectPrefix="+url.QueryEscape(":*:"+subjects[0]), &listed)
	// The registry may have no contexts, or the broker's user may be allowed to read only single subjects.
	if isUnsupported(err) {
		return subjects, nil
	}
	for _, subject := range listed {
		if name, rest := splitContext(subject); name != defaultContext && rest == subjects[0] {
			subjects = append(subjects, subject)
		}
	}
	return subjects, err
}

// versionsOfTopic is versions for all subjects of a rule with TopicNameStrategy.
func (r *Registry) versionsOfTopic(
	ctx context.Context, rule config.SchemaRule, known map[string]map[int]version,
) (map[string]map[int]version, error) {
	subjects, err := r.subjectsOfTopic(ctx, rule)
	if err != nil {
		return nil, err
	}
	all := map[string]map[int]version{}
	for _, subject := range subjects {
		if all[subject], err = r.versions(ctx, subject, known[subject]); err != nil {
			return nil, err
		}
	}
	return all, nil
}
