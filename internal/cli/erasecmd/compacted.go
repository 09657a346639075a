package erasecmd

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/erased"
	"ottla.dev/ottla/internal/metadata/erasure"
)

// Say a table's topic has the values A and B for a key, and only B matches. Erasing B alone would make A the current
// value again, and the readers that have stored B would keep it. So the key's earlier records are erased too, and a
// tombstone tells the readers. If a newer value C does not match, C stays, and the key needs no tombstone.
//
// The search learns of a key only at a matching record, so this file reads the partition again for the key's others.

// A version is one record of a key.
type version struct {
	at          erased.Range
	written     time.Time
	kind        fetch.Kind
	matches     bool
	isTombstone bool
	erasure     erasure.ID // of the command that wrote the tombstone, if any did
	isSettled   bool       // all replicas have applied that erasure

	// txnFields has what fetch.Outcomes needs to know. It is nil outside a transaction.
	txnFields *kgo.Record
}

func (v version) isCommitted() bool { return v.kind == fetch.Plain || v.kind == fetch.Committed }

// A history has the records of one key in one partition, oldest first.
type history struct {
	versions []version
	// schema is the header that names the key's schema, without which a consumer could not decode the tombstone.
	schema []kgo.RecordHeader
}

// keyHistories are the histories of some keys of a partition.
type keyHistories struct {
	byKey map[string]*history
	next  fetch.Position // the histories are complete below it
}

// watch adds a key.
func (k *keyHistories) watch(key []byte) {
	if k.byKey == nil {
		k.byKey = map[string]*history{}
	}
	if k.byKey[string(key)] == nil {
		k.byKey[string(key)] = &history{}
		k.next = fetch.At(0)
	}
}

// readHistories completes the histories of the watched keys, up to the partition's field end.
func (r *run) readHistories(ctx context.Context, p *partition, source *fetch.Topic) error {
	if len(p.keys.byKey) == 0 {
		return nil
	}
	err := r.read(ctx, fetch.ReadRange, source, p, &p.keys.next, func(record *kgo.Record) error {
		h := p.keys.byKey[string(record.Key)]
		if h != nil && record.Key != nil {
			h.add(record, p.matches)
		}
		return nil
	})
	if err != nil {
		return err
	}
	return p.resolveTransactions(ctx, source)
}

// add appends a record, unless the history has it. matches are the partition's matching records.
func (h *history) add(r *kgo.Record, matches []erased.Range) {
	v := version{at: positionOf(r), written: r.Timestamp, isTombstone: r.Value == nil, erasure: erasureOf(r)}
	if n := len(h.versions); n > 0 && h.versions[n-1].at.First >= v.at.First {
		return // a further key has made the reader start again
	}
	v.matches = isAmong(matches, r)
	if r.Attrs.IsTransactional() {
		v.kind = fetch.Undecided
		v.txnFields = &kgo.Record{Offset: r.Offset, Attrs: r.Attrs, ProducerID: r.ProducerID}
	}
	h.versions = append(h.versions, v)
	for _, header := range r.Headers {
		if header.Key == batch.KeySchemaHeader {
			h.schema = []kgo.RecordHeader{{Key: batch.KeySchemaHeader, Value: slices.Clone(header.Value)}}
		}
	}
}

func isAmong(sorted []erased.Range, r *kgo.Record) bool {
	_, found := slices.BinarySearchFunc(sorted, positionOf(r), func(a, b erased.Range) int {
		return cmp.Compare(a.First, b.First)
	})
	return found
}

// resolveTransactions finds out which versions were committed, because only such a version can be the current one.
func (p *partition) resolveTransactions(ctx context.Context, source *fetch.Topic) error {
	outcomes := source.NewOutcomes(p.index)
	for _, h := range p.keys.byKey {
		for i := range h.versions {
			v := &h.versions[i]
			if v.kind != fetch.Undecided {
				continue
			}
			if err := outcomes.Cover(ctx, v.txnFields.Offset, p.end); err != nil {
				return err
			}
			v.kind = outcomes.KindOf(v.txnFields)
		}
	}
	return nil
}

// A fate is what an erasure does to a key.
type fate int8

const (
	// keepsState means that the key's newest value or tombstone stays, because it does not match.
	keepsState fate = iota
	// needsTombstone means that the erasure must write a tombstone before it erases anything.
	needsTombstone
	// hasTombstone means that the erasure has written the tombstone.
	hasTombstone
	// awaitsExpiry means that only an earlier erasure's tombstone is left, which consumers may not have read yet.
	awaitsExpiry
	// expired means that such a tombstone is erased, because consumers have had delete.retention.ms to read it.
	expired
	// undecided means that the end of an open transaction decides whether the current value matches.
	undecided
	// overwritten means that a value which does not match arrived just before the tombstone, which is therefore erased.
	overwritten
)

// decide returns the fate of a key, and the versions to erase. id is that of the erasure, and may be empty. Tombstones
// that were written before expiry have expired.
func (h *history) decide(id erasure.ID, expiry time.Time) (fate, []version) {
	lastMatch := h.last(func(v version) bool { return v.matches && v.kind != fetch.Aborted })
	lastValue := h.last(func(v version) bool { return v.isCommitted() && !v.isTombstone })
	lastOpen := h.last(func(v version) bool { return v.kind == fetch.Undecided })
	current := h.last(version.isCommitted)
	isOwn := func(v version) bool { return id != "" && v.erasure == id }
	allBut := func(i int) []version { return slices.Delete(slices.Clone(h.versions), i, i+1) }

	if lastMatch < 0 || lastValue > lastMatch {
		var gone []version
		for i, v := range h.versions {
			if v.matches || i < lastMatch || isOwn(v) {
				gone = append(gone, v)
			}
		}
		if current >= 0 && isOwn(h.versions[current]) {
			return overwritten, gone
		}
		return keepsState, gone
	}

	mayStayCurrent := lastValue >= 0 && lastValue == current && !h.versions[current].matches
	switch {
	case lastOpen > lastMatch && lastOpen > current, mayStayCurrent:
		return undecided, h.versions[:lastMatch+1]
	case current > lastMatch && isOwn(h.versions[current]):
		return hasTombstone, allBut(current)
	case lastValue >= 0 || lastOpen >= 0 || h.versions[current].erasure == "":
		// Another producer's tombstone is replaced too. Its timestamp does not show how long consumers have had it.
		return needsTombstone, h.versions
	case h.versions[current].written.After(expiry) || !h.versions[current].isSettled:
		return awaitsExpiry, allBut(current)
	}
	return expired, h.versions
}

// last returns the index of the last version for which is returns true, or -1.
func (h *history) last(is func(version) bool) int {
	for i, v := range slices.Backward(h.versions) {
		if is(v) {
			return i
		}
	}
	return -1
}

// current returns the last committed version, or nil.
func (h *history) current() *version {
	if i := h.last(version.isCommitted); i >= 0 {
		return &h.versions[i]
	}
	return nil
}

// part returns the partition's part of an erasure. In a compacted topic, a follower can have older values that the
// leader has compacted away, so the part makes each replica compact its log up to the keys' newest records.
// watchTombstones needs that offset in other topics too.
func (p *partition) part(id erasure.ID, set erased.Set) erasure.Partition {
	part := erasure.Partition{TopicID: p.topic.ID, Index: p.index, Ranges: set.Ranges()}
	for _, h := range p.keys.byKey {
		current := h.current()
		if current == nil {
			continue
		}
		part.CompactBelow = max(part.CompactBelow, current.at.End)
		if current.erasure == id && !set.Has(current.at.Epoch, current.at.First) {
			part.Tombstones = append(part.Tombstones, current.at)
		}
	}
	return part
}
