package overview

import (
	"slices"
	"strconv"
	"strings"

	"ottla.dev/ottla/internal/console/inventory"
	"ottla.dev/ottla/internal/console/ui"
	"ottla.dev/ottla/internal/console/web"
	"ottla.dev/ottla/internal/kafka/condition"
)

// The text around the name in the finding about a failed connector.
const (
	connectorPrefix = "connector "
	failedSuffix    = " has failed"
)

// subjects are the names that findings can be about.
//
// A finding is only text, also when a node of another release reports it. So its subjects are found
// by their names, and a name counts only if the user can see that topic or group.
type subjects struct {
	isTopic func(name string) bool
	groups  []string
}

func subjectsOf(r *web.Request, d diagnosis) subjects {
	s := subjects{isTopic: func(string) bool { return false }}
	if len(d.problems) == 0 {
		return s
	}
	if c, err := inventory.Topics(r); err == nil {
		s.isTopic = func(name string) bool { return c.Topic(name) != nil }
	}
	// Listing the groups waits for every broker, and other findings may be about one that hangs.
	for _, p := range d.problems {
		if _, ok := afterGroup(p.What); ok {
			s.groups = groupNames(r)
			break
		}
	}
	return s
}

func groupNames(r *web.Request) (names []string) {
	groups, _ := inventory.Groups(r) // without them, the finding links to the list
	for _, g := range groups {
		names = append(names, g.Group)
	}
	return names
}

// afterGroup returns the text from the group's name on, if a finding is about a group.
func afterGroup(what string) (rest string, ok bool) {
	return strings.CutPrefix(strings.TrimPrefix(what, "share "), "group ")
}

// pages returns links to what the description of a finding names, its main subject first.
func (s subjects) pages(what string) (refs []ui.Ref) {
	add := func(label string, path ...any) {
		if ref := (ui.Ref{Label: label, Href: ui.Path(path...)}); !slices.Contains(refs, ref) {
			refs = append(refs, ref)
		}
	}

	part, _, _ := strings.Cut(strings.TrimSuffix(what, failedSuffix), ": ")
	kind, name, _ := strings.Cut(part, " ")
	if name = connectorOf(condition.PartKind(kind), name); name != "" {
		add("Connector "+name, "connectors", name)
		return refs
	}
	rest, aboutGroup := afterGroup(what)
	switch group := s.leadingGroup(rest); {
	case aboutGroup && group != "":
		add("Group "+group, "groups", group)
		what = rest[len(group):] // a group's name may look like anything
	case aboutGroup:
		add("Groups", "groups")
	case strings.HasPrefix(what, "Connect: "):
		add("Connectors", "connectors")
	case strings.Contains(what, " transaction: "):
		add("Transactions", "transactions")
	case strings.HasPrefix(what, "the schema registry "):
		add("Schemas", "schemas")
	case strings.Contains(what, "controller "):
		add("Brokers", "brokers")
	}

	previous := ""
	for word := range strings.FieldsSeq(what) {
		word = strings.Trim(word, "():,;")
		topic := topicOfPartition(word)
		switch {
		case previous == "broker" && isNumber(word):
			add("Broker "+word, "brokers", word)
		case topic != "" && s.isTopic(topic):
			add("Topic "+topic, "topics", topic)
		case (previous == "topic" || previous == "first") && s.isTopic(word):
			add("Topic "+word, "topics", word)
		}
		previous = word
	}
	return refs
}

// leadingGroup returns the longest name of a group that text starts with, or "". Names may have spaces.
func (s subjects) leadingGroup(text string) (longest string) {
	for _, name := range s.groups {
		if len(name) > len(longest) && strings.HasPrefix(text, name+" ") {
			longest = name
		}
	}
	return longest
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
