package configcheck

import (
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/text/finding"
)

// flushMessages is the key of the config that decides whether a record is on disk before it is acknowledged.
const flushMessages = "flush.messages"

const (
	storeURL      = string(config.OttlaTierURL)
	storeEndpoint = string(config.OttlaTierEndpoint)
	backupsEnd    = "can end the backups to the present store"
)

// A safeguard is a config that protects records or access, although changing it deletes nothing at once.
type safeguard struct {
	key      string
	isWeaker func(before, after string) bool
	effect   string // follows "the change of NAME"
}

func safeguards() []safeguard {
	turnsOn := func(before, after string) bool { return !isTrue(before) && isTrue(after) }
	turnsOff := func(before, after string) bool { return turnsOn(after, before) }
	endsAtZero := func(before, after string) bool { return !isZero(before) && isZero(after) }
	isReplaced := func(before, after string) bool { return before != "" && after != before }
	number := func(text string) float64 { return Values{"": text}.limit("", 0) }
	return []safeguard{
		{
			"unclean.leader.election.enable", turnsOn,
			"lets a replica that is out of sync become the leader, which loses acknowledged records",
		},
		{
			"min.insync.replicas", func(before, after string) bool { return number(after) < number(before) },
			"lets fewer replicas acknowledge a record, so fewer broker failures can lose it",
		},
		{
			flushMessages, func(before, after string) bool { return number(before) == 1 && number(after) > 1 },
			"turns off the fsync before each acknowledgement, so a power failure can lose acknowledged records",
		},
		{"ottla.backup.enable", turnsOff, "leaves the topic's records out of the backups"},
		{"ottla.secret", turnsOff, "lets every ACL for all topics apply to the topic and to the passwords in it"},
		{
			"remote.log.copy.disable", turnsOn,
			"ends the copying to remote storage, so all new segments stay on the brokers' disks",
		},
		{string(config.OttlaBackupIntervalMs), endsAtZero, backupsEnd},
		{storeURL, isReplaced, backupsEnd},
		{storeEndpoint, isReplaced, backupsEnd},
		{string(config.OttlaLogScrubRate), endsAtZero, "ends the search for corrupt records in the background"},
		{string(config.OttlaACLGroupsEnable), turnsOff, "makes the ACLs of roles neither allow nor deny anything"},
	}
}

func (r *report) checkSafeguards(e edit) {
	for _, s := range safeguards() {
		if name := e.names[s.key]; name != "" && s.isWeaker(e.Before[s.key], e.After[s.key]) {
			r.add(finding.Warn, name, "the change of %s %s", name, s.effect)
		}
	}
}
