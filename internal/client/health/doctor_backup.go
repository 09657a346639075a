package health

import (
	"slices"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/metadata/backupop"
)

// missingBackupKey reports a cluster that has secrets, as its newest backup shows, while no broker has the key that
// encrypts them. That backup may still have been written with the key. settingsHealth reports brokers that disagree.
func missingBackupKey(s *admin.Cluster, last *backupop.Point) []admin.Problem {
	const key = string(config.OttlaBackupKey)
	isKnown := slices.ContainsFunc(s.Brokers, func(b admin.Broker) bool { return b.Configs != nil })
	hasKey := slices.ContainsFunc(s.Brokers, func(b admin.Broker) bool { return isSet(b, key) })
	if last == nil || last.Secrets == backupop.SecretsNone || !isKnown || hasKey {
		return nil
	}
	return []admin.Problem{{
		Level: admin.Warn,
		What: "no broker has " + key + ", so backups leave out the secrets, and a restored cluster has no SCRAM " +
			"users and no passwords of connectors",
		Fix: "give all brokers the same " + key + " in their properties, restart them one at a time, and run " +
			"`ottla backup`",
	}}
}
