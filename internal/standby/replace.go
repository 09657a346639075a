package standby

import (
	"context"
	"fmt"
	"slices"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/trash"
)

// A developer changes a view with DROP and CREATE, which gives the source a new topic with the old name. The standby
// must copy that topic without an operator. But the same happens if a producer creates a topic again that was deleted
// by mistake, and the standby then has the only copy. So the old mirror becomes a deleted topic that can be undeleted
// for mirror.KeepReplaced, and the status names it for that long.

// replacing is why a checkpoint lacks a topic between the deletion of its old mirror and the first copy of the new one.
const replacing = "the source has created it again; `ottla topic list --deleted` shows the copy of the earlier topic"

// succeeds reports whether the source's topic has taken the name of the topic from which a mirror was copied.
func (t sourceTopic) succeeds(copied topic) bool {
	if t.err != nil || len(t.leaders) == 0 {
		return false
	}
	if copied.OwnID { // a source without topic IDs cannot undelete a topic
		return t.replaces(copied) || copied.isOrphan() || copied.hasStop(mirror.Recreated)
	}
	return t.id != model.ZeroUUID && t.id != copied.id
}

// replaceable returns the mirrors that are to make way for new topics of the source.
func replaceable(source sourceMetadata, topics []topic) []topic {
	return where(topics, func(t topic) bool {
		return t.isMirror() && t.awaitsReplacement() && source.topics[t.name].succeeds(t)
	})
}

// dropReplaced deletes some mirrors, so that the survey can create their successors. The caller has the turn.
func (w *work) dropReplaced(ctx context.Context, topics []topic) (dropped bool, _ error) {
	if len(topics) == 0 {
		return false, nil
	}
	err := w.change(ctx, mirror.Change{Drop: idsOf(topics), ValidateOnly: true})
	if isRejection(err) { // as with delete.topic.enable=false; the mirrors stay stopped, which the status reports
		return false, nil
	}
	if err != nil {
		return false, err
	}
	// The checkpoint changes first, so that no failover takes the remaining topics for a whole instant.
	if err := w.store.Sync(ctx); err != nil {
		return false, err
	}
	if last := w.store.Last(w.name); last != nil {
		if err := w.store.Save(ctx, w.name, last.WithUncopied(forCheckpoint(topics), replacing)); err != nil {
			return false, err
		}
	}
	w.observe(func(o *observations) {
		if o.applied != nil {
			o.applied = o.applied.WithUncopied(forCheckpoint(topics), replacing)
		}
	})
	w.log.Warn("replacing the mirrors of topics that the source has created again; the earlier copies can be undeleted",
		"topics", namesOf(topics), "for", mirror.KeepReplaced)
	return true, w.change(ctx, mirror.Change{Drop: idsOf(topics)})
}

// replacedWarnings names the earlier copies of some topics that can still be undeleted.
func replacedWarnings(img *image.Image, topics []string) []string {
	var names []string
	var first time.Time
	for e := range trash.All(img) {
		if e.RestoredAs != "" || e.Deadline.Sub(e.Deleted) < mirror.KeepReplaced || !slices.Contains(topics, e.Name) {
			continue
		}
		names = append(names, e.Name)
		if first.IsZero() || e.Deadline.Before(first) {
			first = e.Deadline
		}
	}
	if len(names) == 0 {
		return nil
	}
	return []string{fmt.Sprintf("the source has created %s again; the earlier copies are erased from %s on, or when a "+
		"disk runs short, unless you run `ottla topic undelete TOPIC --as NAME`",
		listed(distinctNames(names)), first.UTC().Format(time.RFC3339))}
}

// awaitsReplacement reports whether a mirror has stopped only until the next survey replaces it.
func (t topic) awaitsReplacement() bool { return slices.ContainsFunc(t.partitions, partition.isKept) }

// isKept reports whether the controller would keep a stopped partition after its deletion. A controller that would not
// keep it for mirror.KeepReplaced does not store KeepMs either.
func (p partition) isKept() bool { return p.Stop != nil && p.Stop.KeepMs > 0 }
