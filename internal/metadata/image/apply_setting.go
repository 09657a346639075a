package image

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
)

// This file applies the records for brokers, configs, features, producer IDs, ACLs, credentials and quotas to the next
// image; apply.go dispatches them. Each method changes the builder's trees and notes the change in the Delta. The
// controller has validated every record, so a contradiction, such as the removal of an unknown ACL, means that this
// node's image differs from the controller's. It is reported as an error instead of being ignored.

func (b *builder) setBroker(next *Broker) {
	b.brokers = put(b.brokers, b.edit, next.ID, next)
	b.delta.broker(next.ID)
}

// brokerAtEpoch returns a broker's registration, or an error if it does not have the given epoch.
func (b *builder) brokerAtEpoch(id model.NodeID, epoch model.BrokerEpoch) (*Broker, error) {
	have, ok := get(b.brokers, id)
	if !ok {
		return nil, fmt.Errorf("broker %d is not registered", id)
	}
	if have.Epoch != epoch {
		return nil, fmt.Errorf("broker %d has epoch %d, but the record has %d", id, have.Epoch, epoch)
	}
	return have, nil
}

func (b *builder) unregister(id model.NodeID, epoch model.BrokerEpoch) error {
	if _, err := b.brokerAtEpoch(id, epoch); err != nil {
		return err
	}
	b.brokers = del(b.brokers, b.edit, id)
	b.delta.broker(id)
	return nil
}

// fence replays the older form of a registration change: 1 fences, -1 unfences.
func (b *builder) fence(id int32, epoch int64, fenced int8) error {
	r := record.NewBrokerRegistrationChangeRecord()
	r.BrokerID = id
	r.BrokerEpoch = epoch
	r.Fenced = fenced
	return b.changeBroker(r)
}

func (b *builder) changeBroker(r *record.BrokerRegistrationChangeRecord) error {
	have, err := b.brokerAtEpoch(model.NodeID(r.BrokerID), model.BrokerEpoch(r.BrokerEpoch))
	if err != nil {
		return err
	}
	next, err := have.change(r)
	if err != nil {
		return err
	}
	b.setBroker(next)
	return nil
}

func (b *builder) unregisterController(id model.NodeID) error {
	if _, ok := get(b.controllers, id); !ok {
		return fmt.Errorf("controller %d is not registered", id)
	}
	b.controllers = del(b.controllers, b.edit, id)
	b.delta.Controllers = true
	return nil
}

// setConfig sets one key, or deletes it if the value is nil.
func (b *builder) setConfig(r *record.ConfigRecord) {
	res := ConfigResource{r.ResourceType, r.ResourceName}
	m := b.Config(res)
	if r.Value == nil && m == nil {
		return
	}
	// Older images share the map, so copy it before the first change. If the resource is already in the delta, the map
	// is this builder's own copy.
	if !b.delta.config(res) || m == nil {
		m = maps.Clone(m)
	}
	switch {
	case r.Value == nil:
		delete(m, r.Name)
	case m == nil:
		m = map[string]string{r.Name: *r.Value}
	default:
		m[r.Name] = *r.Value
	}
	if len(m) == 0 {
		b.configs = del(b.configs, b.edit, res)
		return
	}
	b.configs = put(b.configs, b.edit, res, m)
}

func (b *builder) setFeature(r *record.FeatureLevelRecord) error {
	switch {
	case r.FeatureLevel < 0:
		return fmt.Errorf("feature %s has level %d, want 0 or more", r.Name, r.FeatureLevel)
	case b.Feature(r.Name) == r.FeatureLevel:
		return nil
	case r.FeatureLevel == 0:
		b.features = del(b.features, b.edit, r.Name)
	default:
		b.features = put(b.features, b.edit, r.Name, r.FeatureLevel)
	}
	b.delta.Features = true
	return nil
}

func (b *builder) setProducerIDs(r *record.ProducerIdsRecord) error {
	// A lower value would hand out the same producer IDs twice.
	if r.NextProducerID < b.nextPID {
		return fmt.Errorf("next producer ID decreases from %d to %d", b.nextPID, r.NextProducerID)
	}
	b.delta.ProducerIDs = b.delta.ProducerIDs || r.NextProducerID != b.nextPID
	b.nextPID = r.NextProducerID
	return nil
}

func (b *builder) addACL(r *record.AccessControlEntryRecord) error {
	if _, ok := get(b.acls, r.ID); ok {
		return fmt.Errorf("an ACL with ID %s already exists", r.ID)
	}
	b.acls = put(b.acls, b.edit, r.ID, r)
	b.delta.ACLs = true
	return nil
}

func (b *builder) removeACL(r *record.RemoveAccessControlEntryRecord) error {
	if _, ok := get(b.acls, r.ID); !ok {
		return fmt.Errorf("unknown ACL ID %s", r.ID)
	}
	b.acls = del(b.acls, b.edit, r.ID)
	b.delta.ACLs = true
	return nil
}

func (b *builder) removeScram(r *record.RemoveUserScramCredentialRecord) error {
	key := scramKey{r.Name, r.Mechanism}
	if _, ok := get(b.scram, key); !ok {
		return fmt.Errorf("user %q has no credential for mechanism %d", r.Name, r.Mechanism)
	}
	b.scram = del(b.scram, b.edit, key)
	if len(b.CredentialsOf(r.Name)) == 0 {
		b.delta.revoke(r.Name)
	}
	b.delta.Scram = true
	return nil
}

// setQuota sets or removes one quota. The entity's parts are stored sorted, so that a snapshot does
// not depend on their order in the record.
func (b *builder) setQuota(r *record.ClientQuotaRecord) {
	kept := *r
	kept.Entity = slices.SortedStableFunc(slices.Values(r.Entity), func(x, y record.EntityData) int {
		return cmp.Compare(x.EntityType, y.EntityType)
	})
	key := quotaKeyOf(&kept)
	if r.Remove {
		b.quotas = del(b.quotas, b.edit, key)
	} else {
		b.quotas = put(b.quotas, b.edit, key, &kept)
	}
	b.delta.Quotas = true
}
