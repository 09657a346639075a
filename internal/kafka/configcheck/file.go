package configcheck

import (
	"maps"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/kafka/config"
)

// File returns the findings on a node's properties, in addition to the warnings of config.Load, which cover the names.
// Nothing records what the file held before, so File compares it with the built-in values. A finding of the severity
// DataLoss therefore matters only to a node that has kept more records so far.
func File(s *config.Config) []Finding {
	var r report
	if s.IsBroker() {
		e := editOf(s)
		r.checkFileLosses(e)
		r.checkSafeguards(e)
		r.checkSmallLimits(e)
	}
	if key := config.OttlaBackupIntervalMs; s.IsSet(string(key)) && s.Long(key) == 0 && s.HasOwnStore() {
		r.add(Caution, string(key), "%s=0 %s, unless it is also set cluster-wide", key, backupsEnd)
	}
	r.checkAuthorizer(s)
	return r.findings
}

// editOf returns the change from the built-in values to those of a file.
func editOf(s *config.Config) edit {
	set := s.Static()
	e := edit{Transition: Transition{BuiltIn(), BuiltIn().With(ValuesOf(config.BrokerLevel, set))}, names: Values{}}
	for key, name := range Tracked() {
		if _, isSet := set[name]; isSet {
			e.names[key] = name
		}
	}
	// A topic's entry has the value in milliseconds, also if the file has log.retention.hours.
	for _, entry := range s.TopicEntries(nil) {
		if _, isTracked := e.After[entry.Name]; isTracked && len(entry.Synonyms) > 0 &&
			entry.Synonyms[0].Source != config.SourceDefault {
			e.After[entry.Name] = entry.Value
			e.names[entry.Name] = entry.Synonyms[0].Name
		}
	}
	return e
}

func (r *report) checkFileLosses(e edit) {
	causes := Causes(e.Before, e.After)
	for _, l := range e.BrokerLosses() {
		causes[l.config] = l.records
	}
	for _, key := range slices.Sorted(maps.Keys(causes)) {
		r.add(DataLoss, e.names[key], "compared with the default, the change of %s%s can delete %s",
			e.names[key], e.fromTo(key), causes[key])
	}
}

// checkAuthorizer finds a file that looks as if it restricted access, but does not.
func (r *report) checkAuthorizer(s *config.Config) {
	switch a, enabled := s.Authorizer(); {
	case !enabled && strings.TrimSpace(s.String(config.SuperUsers)) != "":
		r.add(Caution, string(config.SuperUsers), "%s is set, but %s is not, so ACLs do not apply and every user may "+
			"read, change and delete everything", config.SuperUsers, config.AuthorizerClassName)
	case a.AllowEveryone:
		r.add(Caution, string(config.AllowEveryoneIfNoACLFound),
			"%s=true lets every user read, change and delete all that has no ACL", config.AllowEveryoneIfNoACLFound)
	}
}
