package overview

import (
	"slices"
	"strconv"
	"strings"

	"ottla.dev/ottla/internal/console/inventory"
	"ottla.dev/ottla/internal/console/ui"
	"ottla.dev/ottla/internal/console/web"
	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/text/finding"
)

// subjects are the names that the description of a finding can have. A name counts only if the user can see that topic.
type subjects struct {
	isTopic func(name string) bool
}

func subjectsOf(r *web.Request, d diagnosis) subjects {
	s := subjects{isTopic: func(string) bool { return false }}
	if len(d.problems) == 0 {
		return s
	}
	if c, err := inventory.Topics(r); err == nil {
		s.isTopic = func(name string) bool { return c.Topic(name) != nil }
	}
	return s
}

// pages returns links to the object of a finding, and then to the brokers and topics that its description names.
func (s subjects) pages(f finding.Finding) (refs []ui.Ref) {
	add := func(label string, path ...any) {
		if ref := (ui.Ref{Label: label, Href: ui.Path(path...)}); !slices.Contains(refs, ref) {
			refs = append(refs, ref)
		}
	}

	if name := connectorOf(condition.PartKind(f.About.Type), f.About.Name); name != "" {
		add("Connector "+name, "connectors", name)
		return refs
	}
	what := f.What
	switch f.About.Type {
	case finding.Group:
		add("Group "+f.About.Name, "groups", f.About.Name)
		what = strings.Replace(what, " "+f.About.Name+" ", " ", 1) // a group's name may look like anything
	case string(condition.Connector):
		add("Connectors", "connectors")
	case finding.Transaction:
		add("Transactions", "transactions")
	case finding.Schema:
		add("Schemas", "schemas")
	case finding.Quorum:
		add("Brokers", "brokers")
	}

	previous := ""
	for word := range strings.FieldsSeq(what) {
		word = strings.Trim(word, "():,;")
		topic := topicOfPartition(word)
		switch {
		case previous == "broker" && isNumber(word):
			add("Broker "+word, "brokers", word)
		case previous == "controller" && isNumber(word):
			add("Brokers", "brokers")
		case topic != "" && s.isTopic(topic):
			add("Topic "+topic, "topics", topic)
		case (previous == "topic" || previous == "first") && s.isTopic(word):
			add("Topic "+word, "topics", word)
		}
		previous = word
	}
	return refs
}

// topicOfPartition returns orders for orders-2, and "" for a word of another form.
func topicOfPartition(word string) string {
	dash := strings.LastIndexByte(word, '-')
	if dash < 0 || !isNumber(word[dash+1:]) {
		return ""
	}
	return word[:dash]
}

func isNumber(word string) bool {
	_, err := strconv.ParseUint(word, 10, 31)
	return err == nil
}
