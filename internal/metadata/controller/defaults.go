package controller

import (
	"time"

	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/defaults"
	"ottla.dev/ottla/internal/metadata/image"
)

// A cluster that was upgraded, restored from an older backup, or migrated from Apache Kafka adopts the defaults of
// this release once all its nodes obey them (package defaults). This file makes that decision.

// adoptEvery is how often a cluster that has not adopted the defaults checks its nodes.
const adoptEvery = time.Second

// A keeper returns the records that store an earlier default as an ordinary config or ACL, wherever the new default
// would stop or delete something that exists. All keepers see the image from before the adoption.
type keeper func(c *Controller, env Env) []record.Metadata

// keepers returns a keeper for each default that needs one.
func keepers() []keeper {
	return []keeper{
		noteInheritedStore,
		keepBackupOmissions,
		keepDeadLetterReferences,
		keepKafkasShareDefaults,
		keepMinInsync,
		keepSecretTopicAccess,
	}
}

// watchDefaults schedules the first check of a new active controller.
func (c *Controller) watchDefaults(img *image.Image, now time.Time) {
	c.adoptAt = time.Time{}
	if c.cfg.RecordHistory && !defaults.Adopted(img) {
		c.adoptAt = now.Add(adoptEvery)
	}
}

// adoptDefaults adopts the defaults if a check is due and every node obeys them.
func (c *Controller) adoptDefaults(env Env) []Result {
	if c.adoptAt.IsZero() || env.Now.Before(c.adoptAt) {
		return nil
	}
	// The checks go on until the image has the record, because Raft may drop the result.
	c.watchDefaults(env.Image, env.Now)
	migrating := c.cfg.Migrating != nil && c.cfg.Migrating()
	// The brokers of a restored cluster have yet to register, and may lack the defaults.
	unknown := env.Image.NumBrokers() == 0
	if c.adoptAt.IsZero() || migrating || unknown || len(defaults.Lacking(env.Image, env.Voters)) > 0 {
		return nil
	}
	var recs []record.Metadata
	for _, keep := range keepers() {
		recs = append(recs, keep(c, env)...)
	}
	recs = append(recs, defaults.Record())
	return []Result{{Records: recs, Txn: len(recs) > maxRecords}}
}
