package configcheck

import (
	"maps"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/text/finding"
)

// File returns the findings on a node's properties, in addition to the warnings of config.Load, which cover the names.
// Nothing records what the file held before, so File compares it with the built-in values. A finding of the level Bad
// therefore matters only to a node that has kept more records so far.
func File(s *config.Config) []finding.Finding {
	var r report
	if s.IsBroker() {
		e := editOf(s)
		r.checkFileLosses(e)
		r.checkSafeguards(e)
		r.checkSmallLimits(e)
	}
	if key := config.OttlaBackupIntervalMs; s.IsSet(string(key)) && s.Long(key) == 0 && s.HasOwnStore() {
		r.add(finding.Warn, string(key), "%s=0 %s, unless it is also set cluster-wide", key, backupsEnd)
	}
	r.checkBackupKey(s)
	r.checkAuthorizer(s)
	r.checkAnonymousPeers(s)
	return r.findings
}

// editOf returns the change from the built-in values to a file's values.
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
		r.add(finding.Bad, e.names[key], "compared with the default, the change of %s%s can delete %s",
			e.names[key], e.fromTo(key), causes[key])
	}
}

// checkAuthorizer finds a file that has an authorizer, but restricts little.
func (r *report) checkAuthorizer(s *config.Config) {
	if a, _ := s.Authorizer(); a.AllowEveryone {
		r.add(finding.Warn, string(config.AllowEveryoneIfNoACLFound),
			"%s=true lets every user read, change and delete all that has no ACL", config.AllowEveryoneIfNoACLFound)
	}
}

// checkBackupKey finds scheduled backups from which a restore would have no users. A cluster without logins may have no
// secrets at all, which only its first backup shows.
func (r *report) checkBackupKey(s *config.Config) {
	hasLogins := slices.ContainsFunc(s.Listeners(), func(l config.Listener) bool { return config.UsesSASL(l.Protocol) })
	hasBackups := s.IsBroker() && s.Long(config.OttlaBackupIntervalMs) > 0
	isStated := slices.Contains(s.List(config.OttlaBackupOmit), "secrets")
	if key := config.OttlaBackupKey; hasLogins && hasBackups && !isStated && s.String(key) == "" {
		r.add(finding.Warn, string(key),
			"%s is not set, so a new backup schedule fails; set the same key on all brokers, "+
				"or %s=secrets for backups without passwords", key, config.OttlaBackupOmit)
	}
}

// checkAnonymousPeers finds a listener between nodes that uses TLS, but asks for no certificate. The node starts, and
// then denies the requests of its peers, so its partitions have no followers. An ACL may allow them, so this only
// warns.
func (r *report) checkAnonymousPeers(s *config.Config) {
	const anonymous = "User:ANONYMOUS"
	a, enabled := s.Authorizer()
	if !enabled || a.AllowEveryone || slices.Contains(a.SuperUsers, anonymous) {
		return
	}
	for _, l := range s.Listeners() {
		isForPeers := s.IsBroker() && l.Name == s.InterBroker() || slices.Contains(s.ControllerListeners(), l)
		if isForPeers && l.Protocol == "SSL" && s.For(l.Name, "").String(config.SSLClientAuth) == "none" {
			key := "listener.name." + strings.ToLower(l.Name) + "." + string(config.SSLClientAuth)
			r.add(finding.Warn, key,
				"listener %s asks for no certificate, so the other nodes are %s there, and this node "+
					"denies their requests unless an ACL allows them to everyone; set %s=required",
				l.Name, anonymous, key)
		}
	}
}
