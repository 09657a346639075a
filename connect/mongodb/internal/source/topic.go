package source

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/bsondoc"
	"ottla.dev/ottla/connect/internal/cache"
	"ottla.dev/ottla/connect/mongodb/internal/reader"
	"ottla.dev/ottla/internal/text/java"
)

// topicMapper chooses the topic for a database and collection, by the rules of MongoDB's Java connector. By default,
// the events of shop.orders go to the topic shop.orders, between the optional prefix and suffix. topic.namespace.map
// can replace that middle part: with {"shop": "store"}, the topic is store.orders. Every event needs its topic, and the
// map can contain regular expressions, so the results are cached.
type topicMapper struct {
	prefix, separator, suffix string

	names    map[string]string // by namespace, database or "*"
	patterns []topicPattern    // in the order of the configuration
	known    cache.Cache[reader.Namespace, string]
}

// topicPattern is an entry of topic.namespace.map whose key is a slash followed by a regular expression.
type topicPattern struct {
	namespace *regexp.Regexp
	template  string
}

func newTopicMapper(cfg connect.Config) (*topicMapper, error) {
	m := &topicMapper{
		prefix:    cfg.String("topic.prefix"),
		separator: cfg.String("topic.separator"),
		suffix:    cfg.String("topic.suffix"),
		names:     map[string]string{},
	}
	pairs, err := bsondoc.ParseSetting(cmp.Or(cfg.String("topic.namespace.map"), "{}"), bsondoc.Parse)
	if err != nil {
		return nil, err
	}
	for _, pair := range pairs {
		topic, isString := pair.Value.(string)
		expression, isPattern := strings.CutPrefix(pair.Key, "/")
		switch {
		case !isString:
			return nil, fmt.Errorf("the value of %q must be a string", pair.Key)
		case topic == "":
		case !isPattern:
			m.names[pair.Key] = topic
		case strings.ContainsAny(m.expand(topic, reader.Namespace{}), "{}"): // braces remain after a trial expansion
			return nil, fmt.Errorf("unknown variable or unmatched brace in %q", topic)
		default:
			pattern, err := java.Pattern(expression)
			if err != nil {
				return nil, err
			}
			m.patterns = append(m.patterns, topicPattern{namespace: pattern, template: topic})
		}
	}
	return m, nil
}

// expand replaces the variables in a pattern's template.
func (m *topicMapper) expand(template string, n reader.Namespace) string {
	// An event of a whole database, such as dropDatabase, has no collection, and needs no separator next to it.
	around := m.separator
	if n.Collection == "" {
		around = ""
	}
	return strings.NewReplacer(
		"{db}", n.Database,
		"{sep}", m.separator,
		"{coll}", n.Collection,
		"{sep_coll}", around+n.Collection,
		"{coll_sep}", n.Collection+around,
		"{sep_coll_sep}", around+n.Collection+around,
	).Replace(template)
}

func (m *topicMapper) topic(n reader.Namespace) string {
	topic, ok := m.known.Entries[n]
	if !ok {
		topic = m.join(m.prefix, m.middle(n), m.suffix)
		m.known.Put(n, topic, len(topic)+len(n.String()))
	}
	return topic
}

// middle returns the part of the topic between the prefix and the suffix. The most specific entry wins: the full
// namespace, the database, the first matching pattern, and then "*".
func (m *topicMapper) middle(n reader.Namespace) string {
	if name, ok := m.names[n.String()]; ok {
		return name
	}
	if name, ok := m.names[n.Database]; ok {
		return m.join(name, n.Collection)
	}
	for _, p := range m.patterns {
		if p.namespace.MatchString(n.String()) {
			return m.expand(p.template, n)
		}
	}
	return cmp.Or(m.names["*"], m.join(n.Database, n.Collection))
}

// join joins the parts that are not empty.
func (m *topicMapper) join(parts ...string) string {
	return strings.Join(slices.DeleteFunc(parts, func(part string) bool { return part == "" }), m.separator)
}
