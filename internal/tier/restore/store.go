package restore

import (
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/controller"
	"ottla.dev/ottla/internal/metadata/image"
)

// A cluster can have its object store in a cluster-wide dynamic config instead of in each node's properties. That
// config cannot simply be restored. If the backups were copied from bucket A to bucket B and are restored from B, the
// metadata still names A, which may be lost, or may be the production bucket that a trial restore must not touch. So
// the new cluster gets the store from which it is restored.

// chooseStore sets the new cluster's cluster-wide store, if the old cluster had such a store, the user has not declined
// it, and the node's properties name no store of their own.
func (p *Plan) chooseStore() {
	if controller.ClusterStore(p.Old).URL == "" {
		return
	}
	if p.req.NoStore || p.req.Settings.HasOwnStore() {
		return
	}
	p.Store = new(config.Store(p.req.Location))
	if old := controller.ClusterStore(p.Old); old.URL == p.Store.URL && old.Endpoint == p.Store.Endpoint &&
		p.Store.SSEAlgorithm == "" {
		// The store is the same as before, so keep its server-side encryption: a forgotten flag must not end the
		// encryption of the backups.
		p.Store.SSEAlgorithm = old.SSEAlgorithm
		p.Store.SSEKMSKeyID = old.SSEKMSKeyID
	}
	p.Tiering = p.req.Settings.TiersInClusterStore()
}

// keepsStore reports whether the node will use the store from which it is restored.
func (p *Plan) keepsStore() bool {
	return p.req.SameStore || p.Store != nil && !p.req.Settings.HasOwnStore()
}

// storeRecords returns the cluster-wide configs that name a store, which may be nil.
func storeRecords(store *config.Store) (records []record.Metadata) {
	if store == nil {
		return nil
	}
	add := func(key config.StringKey, value string) {
		if value != "" {
			records = append(records, &record.ConfigRecord{
				ResourceType: image.BrokerConfig,
				Name:         string(key),
				Value:        &value,
			})
		}
	}
	add(config.OttlaTierURL, store.URL)
	add(config.OttlaTierEndpoint, store.Endpoint)
	add(config.OttlaTierRegion, store.Region)
	add(config.OttlaTierSSEAlgorithm, store.SSEAlgorithm)
	add(config.OttlaTierSSEKMSKeyID, store.SSEKMSKeyID)
	return records
}
