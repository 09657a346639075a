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

// diagnose calls read, and returns the cause if its object is damaged. Any other failure is an error.
//
// Damage has to show twice, since a transfer can corrupt intact bytes. The manifest has to exist both times, since all
// objects seem to be missing from a directory that is not mounted, and from a point that has expired.
func (r *Reader) diagnose(ctx context.Context, read func() error) (cause string, _ error) {
	manifest := ManifestKey(r.Point.Cluster, r.Point.ID)
	for range 2 {
		err := read()
		if cause = causeOf(err); cause == "" {
			return "", err
		}
		_, err = r.store.Stat(ctx, manifest)
		if errors.Is(err, objstore.ErrNotFound) {
			return "", fmt.Errorf("the manifest %s has disappeared: the restore point has expired, "+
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

// Contents returns the partitions of the wanted topics, by name and index. One whose records the point leaves out is
// empty. So is one whose part is damaged, and damage has a LostPartition for it, and a LostNothing for the part if it
// has no wanted partition. If img is nil, the partitions of damaged parts are unknown and left out.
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

// blame returns the object and the cause for a partition that no intact part lists.
func (r *Reader) causeOfUnlisted(parts []Damage) Damage {
	if len(parts) == 0 {
		return Damage{Object: ManifestKey(r.Point.Cluster, r.Point.ID), Cause: "names no part with this partition"}
	}
	causes := []string{parts[0].Cause} // only the parts themselves said which had the partition
	for _, other := range parts[1:] {
		causes = append(causes, other.Object+" "+other.Cause)
	}
	return Damage{Object: parts[0].Object, Cause: strings.Join(causes, ", and ")}
}

// complete returns the wanted partitions of an image, each as it is listed or else empty.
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

// Covers reports whether points list the partitions of a topic. They do not list those of the topic that
// stores the chains, since each partition has its own chain.
func Covers(topic string) bool { return topic != model.TierTopic }
