package health

import (
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/metadata/backupop"
	"ottla.dev/ottla/internal/text/finding"
)

// backupOmissions lists what ottla.backup.omit lets the backups lack, because an upgrade may have set it and not the
// user. A value in the brokers' properties is the user's.
func backupOmissions(s *admin.Cluster) []finding.Finding {
	const key = string(config.OttlaBackupOmit)
	for _, b := range s.Brokers {
		c := b.Configs[key]
		value := c.MaybeValue()
		if c.Source != kmsg.ConfigSourceDynamicDefaultBrokerConfig || value == "" {
			continue
		}
		var omitted backupop.Incomplete
		for _, o := range backupop.Omissions() {
			// The secrets are not omitted once the brokers have a key.
			isSealed := o == backupop.OmitSecrets && isSet(b, string(config.OttlaBackupKey))
			if strings.Contains(value, string(o)) && !isSealed {
				omitted.Unstated = append(omitted.Unstated, o)
			}
		}
		if len(omitted.Unstated) == 0 {
			continue
		}
		return []finding.Finding{{
			Level: finding.Warn,
			What:  omitted.Cause() + "; the cluster-wide " + key + " allows that",
			Fix: omitted.Remedies() + "; to confirm the omission, put " + key + "=" + value +
				" into the brokers' properties, and delete the cluster-wide value",
		}}
	}
	return nil
}
