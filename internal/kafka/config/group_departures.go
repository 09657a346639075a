package config

import "sync"

// Some defaults of share groups depart from those of Apache Kafka, which lose jobs. While a broker of Kafka may lead a
// partition, all brokers use the earlier defaults, so that a change of leader does not change what a group gets. This
// file lists these configs, and gives a Config the earlier defaults.

// A Departure is a group config whose default differs from Apache Kafka's.
type Departure struct {
	Key   string
	Kafka string // the value that behaves like Kafka
	// Cluster is the broker property from which groups inherit the config, or "".
	Cluster string
}

// GroupDepartures returns the rows of groups.txt that have the option kafka=. The result must not be modified.
func GroupDepartures() []Departure { return groupDepartures() }

var groupDepartures = sync.OnceValue(func() (all []Departure) {
	for _, p := range groupTable().rows {
		if p.KafkaDefault == "" {
			continue
		}
		d := Departure{Key: p.Name, Kafka: p.KafkaDefault}
		if len(p.from) > 0 {
			d.Cluster = p.from[0].name
		}
		all = append(all, d)
	}
	return all
})

// WithKafkaGroupDefaults returns a Config in which a Departure has Kafka's value, unless a group or a broker property
// states one.
func (c *Config) WithKafkaGroupDefaults() *Config {
	next := *c
	next.asKafka = true
	for _, d := range GroupDepartures() {
		p, _ := LookupGroup(d.Key)
		next.group.set(p, next.groupDefault(p))
	}
	return &next
}

// hasKafkaDefault reports whether a group that does not override a config gets the config's KafkaDefault.
func (c *Config) hasKafkaDefault(p *Property) bool {
	if !c.asKafka || p.KafkaDefault == "" {
		return false
	}
	for _, rule := range p.from {
		for _, layer := range c.layers() {
			if _, isStated := layer[rule.name]; isStated {
				return false
			}
		}
	}
	return true
}
