package configcheck

import (
	"maps"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/text/finding"
)

// Misspelt returns the config that a name is probably a misspelling of, or "".
func Misspelt(level config.Level, name string) string {
	_, known := level.Lookup(name)
	if known || level == config.BrokerLevel && strings.HasPrefix(name, "listener.name.") { // a broker validates these
		return ""
	}
	near := config.NearMiss(name, level.Names())
	if level == config.BrokerLevel && strings.HasSuffix(name, "."+near) { // a plugin's prefix before a name of Kafka
		return ""
	}
	return near
}

// hint returns what follows the message about a name that a level may not have.
func hint(level config.Level, name string) string {
	if _, known := level.Lookup(name); known {
		return ""
	}
	if suggestion := level.Suggest(name); suggestion != "" {
		return suggestion
	}
	if near := Misspelt(level, name); near != "" {
		return "; did you mean " + near + "?"
	}
	return ""
}

// checkNames finds the configs that a broker accepts and then ignores. A broker rejects an unknown name for a topic or
// a group, but stores any name for itself, because the name may belong to a plugin.
func (r *report) checkNames(c Change, s State) {
	for _, name := range c.Altered {
		value, isSet := c.After[name]
		_, wasSet := c.Before[name]
		p, known := c.Level.Lookup(name)
		switch {
		case !isSet && (wasSet || s.Unreadable != nil):
		case !isSet:
			r.add(finding.Note, name, "%s is not set here, so removing it has no effect%s", name, hint(c.Level, name))
		case !known:
			hasPrefix := strings.HasPrefix(name, "listener.name.") || strings.HasPrefix(name, "config.providers.")
			if c.Level == config.BrokerLevel && !hasPrefix && c.validate(name, value) == nil {
				r.add(finding.Warn, name, "%s is an unknown property, which Ottla ignores%s", name, hint(c.Level, name))
			}
		case p.Status == config.Harmless || p.Status == config.Later:
			r.add(finding.Note, name, "%s has no effect in Ottla: %s", name, p.Why)
		case c.Level == config.TopicLevel && strings.HasPrefix(name, "local.retention."):
			if s.Unreadable == nil && !isTrue(c.After[remoteStorage]) {
				r.add(finding.Note, name, "%s has no effect without %s=true", name, remoteStorage)
			}
		}
	}
}

// checkOverruled finds the brokers to which a cluster-wide default does not apply.
func (r *report) checkOverruled(c Change, s State) {
	if c.Level != config.BrokerLevel || c.Name != "" {
		return
	}
	altered := c.alteredKeys()
	for _, key := range slices.Sorted(maps.Keys(altered)) {
		var ids []string
		for id, d := range s.Brokers {
			if _, hasOwn := d.Own[key]; hasOwn || config.IsStoreKey(key) && d.hasOwnStore() {
				ids = append(ids, "broker "+id)
			}
		}
		slices.Sort(ids)
		if len(ids) > 0 {
			r.add(finding.Note, altered[key], "the change of %s has no effect where a broker has its own value: %s",
				altered[key], abridged(ids))
		}
	}
}
