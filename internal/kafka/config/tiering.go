package config

import (
	"errors"
	"fmt"
)

// Special values of the local retention configs.
const (
	sameAsTotal = -2
	unlimited   = -1
)

// objectStore checks the properties that need ottla.tier.url. The URL itself is checked when the store
// is opened.
func (l *loader) objectStore() {
	c := l.c
	if c.String(OttlaTierURL) != "" || !l.skipNetwork && !c.isBroker {
		return
	}
	const remedy = "requires ottla.tier.url in the same properties, such as s3://bucket/prefix or file:///path"
	if c.Bool(RemoteLogStorageSystemEnable) {
		l.fail(string(RemoteLogStorageSystemEnable), "true", remedy+"; Kafka's storage plugins cannot be loaded")
	}
	if ms := c.Long(OttlaBackupIntervalMs); ms > 0 {
		l.fail(string(OttlaBackupIntervalMs), fmt.Sprint(ms), remedy+"; with a cluster-wide store, "+
			"remove the interval from the properties and set it cluster-wide too")
	}
}

// ValidateTiering checks the change of a topic's overrides from old to next against the rules of tiered
// storage (KIP-405 and KIP-950). old is nil for a new topic.
func (c *Config) ValidateTiering(old, next map[string]string) error {
	t := c.Topic(next)
	if !t.RemoteStorage {
		if c.Topic(old).RemoteStorage && !t.RemoteDelete {
			return errors.New("remote.storage.enable=false deletes the topic's remote data, so it requires " +
				"remote.log.delete.on.disable=true; to keep that data and stop uploads, " +
				"set remote.log.copy.disable=true instead")
		}
		return nil
	}
	if t.Compact {
		return errors.New("remote.storage.enable=true is not supported for a topic whose cleanup.policy has compact")
	}
	return errors.Join(
		checkLocalRetention("retention.bytes", t.LocalRetentionBytes, t.RetentionBytes, t.RemoteCopyDisable),
		checkLocalRetention("retention.ms", t.LocalRetentionMs, t.RetentionMs, t.RemoteCopyDisable),
	)
}

// checkLocalRetention compares the value of the retention config name with that of its local variant.
func checkLocalRetention(name string, local, total int64, copyDisabled bool) error {
	if local == sameAsTotal {
		return nil
	}
	key := "local." + name
	if exceedsTotal(local, total) {
		return &ValueError{Key: key, Value: fmt.Sprint(local), Want: fmt.Sprintf("must not exceed %s=%d", name, total)}
	}
	if copyDisabled && local != total {
		return &ValueError{
			Key:   key,
			Value: fmt.Sprint(local),
			Want:  fmt.Sprintf("must be -2 or equal to %s while remote.log.copy.disable is true", name),
		}
	}
	return nil
}

// exceedsTotal reports whether a local retention is longer than the total one.
func exceedsTotal(local, total int64) bool {
	return local != sameAsTotal && total > unlimited && (local == unlimited || local > total)
}
