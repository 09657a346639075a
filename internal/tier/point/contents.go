package point

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/sys/objstore"
)

// This file reads the table of contents of a restore point, even if some objects are damaged: the cluster's metadata,
// and the parts, in which each broker has listed the partitions that it led. If one of three parts is corrupt, the
// metadata still shows which partitions existed. The partitions that no intact part lists are returned empty and
// reported as lost, and all other partitions can be restored.

// diagnose calls read, and returns the cause if the object that it reads is damaged. Any other failure, such as an
// outage of the store, is returned as an error, so that a restore never skips intact records.
func (r *Reader) diagnose(ctx context.Context, read func() error) (cause string, _ error) {
	manifest := ManifestKey(r.Point.Cluster, r.Point.ID)
	// Damage has to show twice, since a transfer can corrupt intact bytes.
	for range 2 {
		err := read()
		if cause = causeOf(err); cause == "" {
			return "", err
		}
		// All objects seem to be missing from a directory that is not mounted, and from a point that has expired. The
		// manifest is then missing too.
		_, err = r.store.Stat(ctx, manifest)
		if errors.Is(err, objstore.ErrNotFound) {
			return "", fmt.Errorf("the manifest %s has disappeared: the backup has expired, "+
				"or the store is not mounted", manifest)
		}
		if err != nil {
			return "", err
		}
	}
	return cause, nil
}

// checkSize returns the cause if an object does not have the size with which it was written.
func (r *Reader) checkSize(ctx context.Context, key string, size int64) (cause string, _ error) {
	return r.diagnose(ctx, func() error {
		object, err := r.store.Stat(ctx, key)
		switch {
		case err != nil:
			return err
		case object.Size < size:
			return &objectError{key, causeTruncated}
		case object.Size > size:
			return &objectError{key, causeAppended}
		}
		return nil
	})
}

// Image returns the cluster's metadata, with its secrets if they are wanted and the reader has the key. If an object
// is damaged, the error is a *DamageError with one LostMetadata or LostSecrets.
func (r *Reader) Image(ctx context.Context, secrets bool) (img *image.Image, _ error) {
	reader := *r
	if !secrets {
		reader.key = nil
	}
	var damage Damage
	cause, err := r.diagnose(ctx, func() error {
		damage = Damage{Lost: LostMetadata, Object: r.Point.Metadata.Object.Key(r.Point.Cluster)}
		records, err := reader.Metadata(ctx)
		// The only other object that Metadata reads has the encrypted secrets.
		if e, ok := errors.AsType[*objectError](err); ok && e.key != damage.Object {
			damage = Damage{Lost: LostSecrets, Object: e.key}
		}
		if err == nil {
			img, err = image.Load(r.Point.MetadataOffset, 0, slices.Values(records))
		}
		return err
	})
	if cause != "" {
		damage.Cause = cause
		return nil, &DamageError{Damage: []Damage{damage}}
	}
	return img, err
}

// Contents returns the partitions of the wanted topics, sorted by topic name and index. A partition is empty if its
// topic is excluded from backups, or if its part is damaged.
//
// damage has a LostPartition for each wanted partition that is lost. If no such partition is lost, damage has a
// LostNothing for each damaged part. If img is nil, the partitions of damaged parts are unknown and left out.
func (r *Reader) Contents(
	ctx context.Context, img *image.Image, wanted func(topic string) bool,
) (all []Partition, damage []Damage, _ error) {
	for _, part := range r.Point.Parts {
		listed, cause, err := r.readPart(ctx, part)
		if err != nil {
			return nil, nil, err
		}
		if cause != "" {
			damage = append(damage, Damage{Lost: LostNothing, Object: part.Object.Key(r.Point.Cluster), Cause: cause})
			continue
		}
		all = append(all, slices.DeleteFunc(listed, func(p Partition) bool { return !wanted(p.Topic) })...)
	}
	if img != nil {
		var lost []Damage
		all, lost = r.complete(all, img, wanted, r.causeOfUnlisted(damage))
		if len(lost) > 0 {
			damage = lost
		}
	}
	slices.SortStableFunc(all, func(a, b Partition) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Index, b.Index))
	})
	return all, damage, nil
}

// readPart returns the partitions that one part lists, or the cause if the part is damaged.
func (r *Reader) readPart(ctx context.Context, part Extent) (listed []Partition, cause string, err error) {
	only := *r.Point
	only.Parts = []Extent{part}
	cause, err = r.diagnose(ctx, func() error {
		listed = nil
		for p, err := range Partitions(ctx, r.store, &only) {
			if err != nil {
				return err
			}
			listed = append(listed, p)
		}
		return nil
	})
	return listed, cause, err
}

// causeOfUnlisted returns the object and the cause to report for a partition that no intact part lists. parts has the
// damaged parts.
func (r *Reader) causeOfUnlisted(parts []Damage) Damage {
	if len(parts) == 0 {
		return Damage{Object: ManifestKey(r.Point.Cluster, r.Point.ID), Cause: "names no part with this partition"}
	}
	// Any of the damaged parts may have listed the partition, so all are named.
	causes := []string{parts[0].Cause}
	for _, other := range parts[1:] {
		causes = append(causes, other.Object+" "+other.Cause)
	}
	return Damage{Object: parts[0].Object, Cause: strings.Join(causes, ", and ")}
}

// complete returns all wanted partitions of an image. A partition that is not in listed is returned empty, and also
// reported as lost if the point should have listed it.
func (r *Reader) complete(
	listed []Partition, img *image.Image, wanted func(topic string) bool, unlisted Damage,
) (all []Partition, lost []Damage) {
	saved := map[model.TopicIDPartition]Partition{}
	for _, p := range listed {
		saved[p.ID()] = p
	}
	for topic := range img.Topics() {
		if !wanted(topic.Name) {
			continue
		}
		excluded := slices.Contains(r.Point.Excluded, topic.Name)
		for index := range topic.Partitions() {
			p, ok := saved[model.TopicIDPartition{ID: topic.ID, Partition: index}]
			if !ok {
				p = Partition{Topic: topic.Name, TopicID: topic.ID, Index: index, Excluded: excluded}
			}
			if !ok && !excluded && Covers(topic.Name) {
				lost = append(lost, p.damage(LostPartition, unlisted.Object, unlisted.Cause))
			}
			all = append(all, p)
		}
	}
	return all, lost
}

// Covers reports whether restore points list the partitions of a topic. The only exception is __ottla_tier, which
// stores the lists of remote segments: a point stores that list with each tiered partition instead.
func Covers(topic string) bool { return topic != model.TierTopic }
