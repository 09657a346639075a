package configcheck_test

import (
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/configcheck"
	"ottla.dev/ottla/internal/text/finding"
)

type configs = map[string]string

func set(level config.Level, name string, after configs) configcheck.Change {
	return configcheck.Change{Level: level, Name: name, After: after, Altered: slices.Sorted(maps.Keys(after))}
}

// The slips that need only one broker and one topic are sent through all ways of making them in internal/cli/services.
func TestCheck(t *testing.T) {
	plain := configcheck.Defaults{Static: configcheck.BuiltIn()}
	keepsAll := configcheck.Defaults{Static: configcheck.BuiltIn(), Own: configcheck.Values{"retention.ms": "-1"}}
	one := map[string]configcheck.Defaults{"1": plain}
	two := map[string]configcheck.Defaults{"1": plain, "2": keepsAll}
	aDay := set(config.BrokerLevel, "", configs{"log.retention.ms": "86400000"})
	aMonth := set(config.TopicLevel, "t", configs{"retention.ms": "2592000000"})
	topics := map[string]configcheck.Topic{"own": {Overrides: configcheck.Values{"retention.ms": "-1"}}, "heir": {}}
	for _, c := range []struct {
		name   string
		change configcheck.Change
		state  configcheck.State
		want   []string // the end of each finding
		asks   bool
	}{
		{
			"only topics without an override lose records", aDay,
			configcheck.State{Brokers: two, Topics: topics},
			[]string{"from 7 days to 1 day can delete the records beyond the new retention in topic heir", "broker 2"},
			true,
		},
		{
			"hidden topics", aDay,
			configcheck.State{Brokers: one, MayHideTopics: true},
			[]string{configcheck.HiddenTopics},
			true,
		},
		{
			"one broker keeps more", aMonth,
			configcheck.State{Brokers: two},
			[]string{"from unlimited to 30 days can delete the records beyond the new retention"},
			true,
		},
		{"unreadable", aMonth, configcheck.State{Unreadable: errors.New("denied")}, []string{"denied"}, true},
		{
			"invalid", set(config.TopicLevel, "t", configs{"retention.ms": "x"}),
			configcheck.State{Brokers: one},
			nil, false,
		},
		{
			"a limit for a compacted topic",
			configcheck.Change{
				Level: config.TopicLevel, Name: "t", Before: configs{"cleanup.policy": "compact"},
				After: configs{"cleanup.policy": "compact", "retention.ms": "1"}, Altered: []string{"retention.ms"},
			},
			configcheck.State{Brokers: one},
			[]string{"does not include delete"},
			false,
		},
		{
			"a misspelt removal",
			configcheck.Change{Level: config.GroupLevel, Name: "g", Altered: []string{"share.auto.ofset.reset"}},
			configcheck.State{},
			[]string{"has no effect; did you mean share.auto.offset.reset?"},
			false,
		},
		{
			"the removal of a misspelt name",
			configcheck.Change{Before: configs{"log.retension.ms": ""}, Altered: []string{"log.retension.ms"}},
			configcheck.State{},
			nil, false,
		},
		{
			"no client certificates", set(config.BrokerLevel, "1", configs{"listener.name.a.ssl.client.auth": "none"}),
			configcheck.State{},
			[]string{"able to log in", "without a certificate"},
			true,
		},
	} {
		got := configcheck.Check(c.change, c.state)
		ends := func(f finding.Finding, end string) bool { return strings.HasSuffix(f.What, end) }
		if !slices.EqualFunc(got, c.want, ends) || finding.NeedsConfirmation(got) != c.asks {
			t.Errorf("%s: got %v, want %q and a question: %t", c.name, got, c.want, c.asks)
		}
	}
}
