package image

import (
	"iter"
	"maps"
	"strings"

	"ottla.dev/ottla/internal/kafka/model"
)

// When one of 100,000 partitions gets a new leader, a broker should not have to compare two whole images to find it.
// Apply therefore returns a Delta with the keys that changed, and the broker looks up their values in From and To.
// While records are applied, every key that they touch is noted. settle then drops the keys whose values ended up
// unchanged, such as a topic that was created and deleted again.

// A Delta describes the differences between two images of one log. Topics, Brokers and Configs are
// exact. A flag means that a record of that kind was written, even if it changed nothing. The maps
// may be nil.
type Delta struct {
	From, To *Image

	Topics  map[model.UUID]*TopicDelta  // topics created, changed or deleted
	Brokers map[model.NodeID]struct{}   // brokers registered, changed or unregistered
	Configs map[ConfigResource]struct{} // resources whose configs differ, or whose config provider references were set again

	// RevokedUsers has the users who have lost their last SCRAM credential, even if they have got a new one since.
	RevokedUsers map[string]struct{}

	Features, Controllers, ProducerIDs bool
	ACLs, Scram, Quotas, Tokens        bool
}

// A TopicDelta describes the changes to one topic.
type TopicDelta struct {
	Name             string
	Created, Deleted bool
	// Partitions holds the added or changed partitions, or all partitions of a deleted topic.
	Partitions map[int32]struct{}
}

// Empty reports whether the delta has no changes.
func (d *Delta) Empty() bool {
	return len(d.Topics) == 0 && len(d.Brokers) == 0 && len(d.Configs) == 0 &&
		!d.Features && !d.Controllers && !d.ProducerIDs && !d.ACLs && !d.Scram && !d.Quotas && !d.Tokens
}

// Merge combines d with the following delta next, and returns the delta from d.From to next.To.
// Neither delta may be used afterwards. A nil d is an empty delta.
func (d *Delta) Merge(next *Delta) *Delta {
	if d == nil {
		return next
	}
	d.To = next.To
	for id, t := range next.Topics {
		have := d.topic(id)
		for n := range t.Partitions {
			have.touch(n)
		}
	}
	for id := range next.Brokers {
		d.broker(id)
	}
	for res := range next.Configs {
		d.config(res)
	}
	for user := range next.RevokedUsers {
		d.revoke(user)
	}
	d.Features = d.Features || next.Features
	d.Controllers = d.Controllers || next.Controllers
	d.ProducerIDs = d.ProducerIDs || next.ProducerIDs
	d.ACLs = d.ACLs || next.ACLs
	d.Scram = d.Scram || next.Scram
	d.Quotas = d.Quotas || next.Quotas
	d.Tokens = d.Tokens || next.Tokens
	d.settle()
	return d
}

// topic returns the entry for a possibly changed topic, creating it if necessary.
func (d *Delta) topic(id model.UUID) *TopicDelta {
	if t := d.Topics[id]; t != nil {
		return t
	}
	if d.Topics == nil {
		d.Topics = map[model.UUID]*TopicDelta{}
	}
	t := &TopicDelta{}
	d.Topics[id] = t
	return t
}

func (t *TopicDelta) touch(partition int32) {
	if t.Partitions == nil {
		t.Partitions = map[int32]struct{}{}
	}
	t.Partitions[partition] = struct{}{}
}

func (d *Delta) broker(id model.NodeID) {
	if d.Brokers == nil {
		d.Brokers = map[model.NodeID]struct{}{}
	}
	d.Brokers[id] = struct{}{}
}

func (d *Delta) revoke(user string) {
	if d.RevokedUsers == nil {
		d.RevokedUsers = map[string]struct{}{}
	}
	d.RevokedUsers[user] = struct{}{}
}

// config marks a resource as possibly changed, and reports whether it was already marked.
func (d *Delta) config(res ConfigResource) bool {
	if d.Configs == nil {
		d.Configs = map[ConfigResource]struct{}{}
	}
	n := len(d.Configs)
	d.Configs[res] = struct{}{}
	return len(d.Configs) == n
}

// settle removes the entries that were touched but are unchanged, and sets each topic's Name,
// Created and Deleted. It costs O(touched).
func (d *Delta) settle() {
	for id := range d.Brokers {
		was, before := d.From.Broker(id)
		is, now := d.To.Broker(id)
		if before == now && (!before || was.equal(is)) {
			delete(d.Brokers, id)
		}
	}
	for res := range d.Configs {
		if maps.Equal(d.From.Config(res), d.To.Config(res)) && !refersOutside(res, d.To.Config(res)) {
			delete(d.Configs, res)
		}
	}
	for id, t := range d.Topics {
		was, before := d.From.TopicByID(id)
		is, now := d.To.TopicByID(id)
		t.Created = now && !before
		t.Deleted = before && !now
		switch {
		case now:
			t.Name = is.Name
		case before:
			t.Name = was.Name
		}
		t.settle(was, is)
		if !before && !now || before && now && was.Name == is.Name && len(t.Partitions) == 0 {
			delete(d.Topics, id)
		}
	}
}

// settle removes from the delta the partitions that are equal in the old and the new version of the
// topic. A nil topic has no partitions.
func (t *TopicDelta) settle(was, is *Topic) {
	for n := range t.Partitions {
		a, before := was.partition(n)
		b, now := is.partition(n)
		if before == now && (!before || a.equal(b)) {
			delete(t.Partitions, n)
		}
	}
}

// partition is like Topic.Partition, but accepts a nil topic.
func (t *Topic) partition(n int32) (*Partition, bool) {
	if t == nil {
		return nil, false
	}
	return t.Partition(n)
}

// Diff returns the delta between two images that need not be consecutive, such as a broker's image
// and a snapshot that it received. It costs O(size).
func Diff(from, to *Image) *Delta {
	d := &Delta{From: from, To: to}
	// Mark every key of either image as touched, and let settle drop the unchanged keys.
	for id := range union(from.brokers, to.brokers) {
		d.broker(id)
	}
	for res := range union(from.configs, to.configs) {
		d.config(res)
	}
	for id := range union(from.topics, to.topics) {
		was, _ := from.TopicByID(id)
		is, _ := to.TopicByID(id)
		// Topics are immutable, so a shared pointer means that no partition differs.
		if was == is {
			continue
		}
		t := d.topic(id)
		for _, side := range []*Topic{was, is} {
			if side == nil {
				continue
			}
			for n := range side.Partitions() {
				t.touch(n)
			}
		}
	}
	d.Features = !same(from.features, to.features, func(a, b int16) bool { return a == b })
	d.Controllers = !same(from.controllers, to.controllers, func(a, b *Controller) bool {
		return sameRecord(a.record(), b.record())
	})
	d.ProducerIDs = from.nextPID != to.nextPID
	d.ACLs = !same(from.acls, to.acls, sameRecord)
	d.Scram = !same(from.scram, to.scram, sameRecord)
	d.Quotas = !same(from.quotas, to.quotas, sameRecord)
	d.Tokens = !same(from.tokens, to.tokens, sameRecord)
	if d.Scram {
		d.findRevokedUsers()
	}
	d.settle()
	return d
}

// findRevokedUsers adds the users who have kept none of their credentials. Two images do not show whether such a user
// has got a new password, or was deleted and created again. Assuming a deletion leaves no revoked session open.
func (d *Delta) findRevokedUsers() {
	kept := map[string]bool{}
	for key, was := range entries(d.From.scram) {
		is, exists := get(d.To.scram, key)
		kept[was.Name] = kept[was.Name] || exists && sameRecord(was, is)
	}
	for user, isKept := range kept {
		if !isKept {
			d.revoke(user)
		}
	}
}

// union yields the entries of both trees. A key that is in both is yielded twice.
func union[K, V any](a, b tree[K, V]) iter.Seq2[K, V] {
	return func(yield func(K, V) bool) {
		for _, t := range []tree[K, V]{a, b} {
			for k, v := range entries(t) {
				if !yield(k, v) {
					return
				}
			}
		}
	}
}

// same reports whether two trees hold equal values under the same keys.
func same[K, V any](a, b tree[K, V], equal func(a, b V) bool) bool {
	if a.root == b.root {
		return true
	}
	if size(a) != size(b) {
		return false
	}
	for k, v := range entries(a) {
		if w, ok := get(b, k); !ok || !equal(v, w) {
			return false
		}
	}
	return true
}

// refersOutside reports whether a broker's configs contain a config provider reference. Setting
// such a config to the same value counts as a change, because the referenced file or variable may
// have changed.
func refersOutside(res ConfigResource, configs map[string]string) bool {
	if res.Type != BrokerConfig {
		return false
	}
	for _, value := range configs {
		if strings.Contains(value, "${") {
			return true
		}
	}
	return false
}
