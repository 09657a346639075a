package config

import (
	"slices"
	"strings"
)

// Entry is one config in a DescribeConfigs or CreateTopics response.
type Entry struct {
	Name      string
	Value     string // canonical form, for DescribeConfigs; "" if Null
	Given     string // exactly as it was set, for CreateTopics
	Null      bool   // the value is unset or sensitive
	Source    int8   // one of the Source constants
	Type      Type   // 0 if unknown
	ReadOnly  bool
	Sensitive bool
	Doc       string
	Synonyms  []Synonym // every source that has a value, in order of precedence
}

// Synonym is one source from which an Entry can take its value.
type Synonym struct {
	Name, Value string
	Null        bool // the value is sensitive and is withheld
	Source      int8
}

// TopicEntries returns the 37 configs of a topic with the given overrides, sorted by name. An
// internal config is included only if it is overridden.
func (c *Config) TopicEntries(overrides map[string]string) []Entry {
	rows := topicTable().rows
	entries := make([]Entry, 0, len(rows))
	for _, p := range rows {
		given, ok := overrides[p.Name]
		if (p.Internal || p.Undefined) && !ok {
			continue
		}
		e := Entry{Name: p.Name, Type: p.Type, Doc: p.Doc, Sensitive: p.Sensitive()}
		if v, err := parseValue(p.Type, given); ok && err == nil {
			e.Given = given
			e.Value = v.canonical(p.Type)
			e.Source = SourceTopic
			e.Synonyms = append(e.Synonyms, Synonym{Name: p.Name, Value: e.Value, Source: SourceTopic})
		} else {
			from := c.inherited(p)
			e.Given = from.given
			e.Null = from.value.null
			e.Source = from.source
			if !e.Null {
				e.Value = from.value.canonical(p.Type)
			}
		}
		e.Synonyms = append(e.Synonyms, c.topicSynonyms(p)...)
		entries = append(entries, e)
	}
	return entries
}

// topicSynonyms returns the broker-level synonyms of a topic config. Like Kafka, it returns none if
// the only values are defaults of a secondary synonym (log.roll.hours when log.roll.ms has no
// value).
func (c *Config) topicSynonyms(p *Property) []Synonym {
	var out []Synonym
	set := false
	for _, rule := range p.from {
		of, _ := Lookup(rule.name)
		list := c.synonyms(of)
		set = set || len(list) > 0 && list[0].Source != SourceDefault
		out = append(out, list...)
	}
	if !set && len(out) > 0 && out[0].Name != p.from[0].name {
		return nil
	}
	return out
}

// synonyms returns the values of a broker property in order of precedence, ending with its default.
func (c *Config) synonyms(p *Property) []Synonym {
	var out []Synonym
	for i, layer := range c.layers() {
		given, ok := layer[p.Name]
		if raw, refers := c.shownReference(i, p.Name); ok && refers {
			out = append(out, Synonym{Name: p.Name, Value: raw, Source: SourceBroker + int8(i)})
		} else if v, err := parseValue(p.Type, given); ok && err == nil {
			out = append(out, Synonym{Name: p.Name, Value: v.canonical(p.Type), Source: SourceBroker + int8(i)})
		}
	}
	if p.HasDefault && !p.Null && !p.DynamicOnly {
		out = append(out, Synonym{Name: p.Name, Value: p.Default, Source: SourceDefault})
	}
	if p.Sensitive() {
		for i := range out {
			out[i].Value = ""
			out[i].Null = true
		}
	}
	return out
}

// BrokerEntries returns this broker's configs in table order: every property that Kafka defines,
// plus any others that are set. Values of unknown keys are hidden because they may be a plugin's
// secrets.
func (c *Config) BrokerEntries() []Entry {
	var entries []Entry
	for _, p := range brokerTable().rows {
		e := c.brokerEntry(p)
		if !p.Internal && (!p.Undefined && !p.DynamicOnly || e.Source != SourceDefault) {
			entries = append(entries, e)
		}
	}
	unknown := make(map[string]bool)
	for i, layer := range c.layers() {
		for name := range layer {
			if _, ok := Lookup(name); !ok && !unknown[name] {
				unknown[name] = true
				entries = append(entries, unknownEntry(name, SourceBroker+int8(i)))
			}
		}
	}
	return entries
}

// ClusterEntries returns the cluster-wide dynamic configs. They are the DescribeConfigs response
// for the broker resource with an empty name.
func (c *Config) ClusterEntries() []Entry {
	only := Config{cluster: c.cluster, rawCluster: c.rawCluster}
	var entries []Entry
	for name := range c.cluster {
		if p, ok := Lookup(name); ok {
			e := only.brokerEntry(p)
			e.Synonyms = e.Synonyms[:1]
			entries = append(entries, e)
		} else {
			entries = append(entries, unknownEntry(name, SourceDefaultBroker))
		}
	}
	slices.SortStableFunc(entries, func(a, b Entry) int { return strings.Compare(a.Name, b.Name) })
	return entries
}

func unknownEntry(name string, source int8) Entry {
	return Entry{
		Name: name, Null: true, Source: source, ReadOnly: true, Sensitive: true,
		Synonyms: []Synonym{{Name: name, Null: true, Source: source}},
	}
}

func (c *Config) brokerEntry(p *Property) Entry {
	e := Entry{
		Name: p.Name, Type: p.Type, Doc: p.Doc, Sensitive: p.Sensitive(), ReadOnly: !p.alterable(),
		Null: true, Source: SourceDefault, Synonyms: c.synonyms(p),
	}
	if len(e.Synonyms) == 0 {
		return e // Kafka also omits the secondary synonyms of a property without a value
	}
	first := e.Synonyms[0]
	e.Value = first.Value
	e.Given = first.Value
	e.Null = first.Null
	e.Source = first.Source
	for _, name := range laterSynonyms(p.Name) {
		of, _ := Lookup(name)
		e.Synonyms = append(e.Synonyms, c.synonyms(of)...)
	}
	return e
}

// laterSynonyms returns the lower-precedence synonyms of a property, which apply only if it is not
// set. For log.retention.ms they are log.retention.minutes and log.retention.hours.
func laterSynonyms(name string) []string {
	for _, p := range topicTable().rows {
		for i, rule := range p.from {
			if rule.name != name {
				continue
			}
			var later []string
			for _, r := range p.from[i+1:] {
				later = append(later, r.name)
			}
			return later
		}
	}
	return nil
}
