package config

import "slices"

// A Level is a kind of resource that has its own names of configs.
type Level int8

// The levels. A properties file and the cluster-wide defaults have the names of BrokerLevel.
const (
	BrokerLevel Level = iota
	TopicLevel
	GroupLevel
)

func (l Level) table() *table {
	switch l {
	case TopicLevel:
		return topicTable()
	case GroupLevel:
		return groupTable()
	}
	return brokerTable()
}

// String returns "broker", "topic" or "group".
func (l Level) String() string { return [...]string{"broker", "topic", "group"}[l] }

// Lookup returns the level's config with a name.
func (l Level) Lookup(name string) (*Property, bool) {
	switch l {
	case TopicLevel:
		return LookupTopic(name)
	case GroupLevel:
		return LookupGroup(name)
	}
	return Lookup(name)
}

// Names returns the names of all configs of the level.
func (l Level) Names() (names []string) {
	for _, p := range l.table().rows {
		names = append(names, p.Name)
	}
	return names
}

// Suggest returns what to append to the message about a name that the level does not have, such as
// "; did you mean retention.ms?". It returns "" if it has no guess.
func (l Level) Suggest(name string) string { return suggest(name, l.table()) }

// DefaultFrom returns the dynamic broker property that supplies the default of a topic or group config, or "".
func (p *Property) DefaultFrom() string {
	if len(p.from) == 0 {
		return ""
	}
	return p.from[0].name
}

// ofOtherLevel is meant for a name that is spelt correctly but belongs to another level, such as retention.ms in
// a properties file, or log.retention.hours for a topic.
func ofOtherLevel(key string, t *table) (name, only string) {
	for _, p := range t.rows {
		isSynonym := slices.ContainsFunc(p.from, func(rule synonymRule) bool { return rule.name == key })
		if isSynonym || p.Name == "ottla."+key && t == groupTable() {
			return p.Name, ""
		}
	}
	for _, other := range []Level{BrokerLevel, TopicLevel, GroupLevel} {
		switch p, known := other.Lookup(key); {
		case !known || other.table() == t:
		case t == brokerTable() && p.DefaultFrom() != "":
			return p.DefaultFrom(), ""
		default:
			return "", other.String()
		}
	}
	return "", ""
}
