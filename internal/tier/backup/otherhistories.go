package backup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/history"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/text/finding"
	"ottla.dev/ottla/internal/text/human"
	"ottla.dev/ottla/internal/tier/point"
)

// A store can have the backups of several related clusters. Each format or restore starts a new history (package
// history), and this file handles three cases in which one history could be mistaken for another:
//
//   - All nodes lose their disks and are formatted again with the same cluster ID. The empty cluster looks healthy, so
//     it reports that the store has its predecessor's data, and how to restore it.
//   - A backup is restored while the original cluster goes on running. The original records that, so that a later
//     restore does not take the copy for its successor.
//   - A cluster that was restored with --rehearsal writes no backups, and shows that in its health.

func (s *Service) isRehearsal() bool { return history.IsRehearsal(s.cfg.Broker.Image()) }

// RehearsalPart returns the health of the backup schedule in a rehearsal. It is a warning, in case the cluster has come
// into real use.
func RehearsalPart() condition.Part {
	return condition.Part{
		Kind:  condition.BackupSchedule,
		Name:  partName,
		State: condition.Degraded,
		Cause: "the cluster is the rehearsal of a restore, so it writes no backup and runs no connector",
		Fix: fmt.Sprintf("if it is to replace the cluster that was backed up, run %s",
			finding.Ottla("restore end-rehearsal")),
	}
}

// emptyStarts returns one condition for each earlier history in whose place this cluster has started empty.
func (c *coordinator) emptyStarts() []finding.Finding {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.displaced)
}

// checkEmptyStart reports the earlier histories with this cluster's ID, unless a user has given them up with --retire.
func (c *coordinator) checkEmptyStart(ctx context.Context, found listing) error {
	self := c.history.self()
	if !self.StartedEmpty() {
		return nil
	}
	var displaced []finding.Finding
	seen := map[history.ID]bool{self.ID: true}
	// Visit the newest readable point of each other history.
	for _, id := range slices.Backward(found.all) {
		if seen[found.owner(id)] {
			continue
		}
		last, err := c.history.summary(ctx, id)
		if point.Unreadable(err) || errors.Is(err, objstore.ErrNotFound) {
			continue
		}
		if err != nil {
			return err
		}
		seen[last.history.ID] = true
		retired, err := point.HasNote(ctx, c.cfg.Store, point.RetiredName(c.cfg.ClusterID, id))
		if err != nil {
			return err
		}
		// Of two histories, only the later reports the other. Their creation times are compared only once both have
		// points.
		isLater := len(found.points) > 0 && last.history.Created.After(self.Created)
		if !retired && !isLater {
			displaced = append(displaced, c.emptyStart(last))
		}
	}
	// The check is repeated often, so it logs only when it finds more than before.
	if len(displaced) > len(c.emptyStarts()) {
		for _, problem := range displaced {
			c.cfg.Log.Warn(problem.What, "fix", problem.Fix)
		}
	}
	c.update(func() { c.displaced = displaced })
	return nil
}

// emptyStart returns the condition for the history whose newest point is last.
func (c *coordinator) emptyStart(last summary) finding.Finding {
	problem := condition.New(condition.BackupFailing, fmt.Sprintf(
		"this cluster started empty, but the store has backups of another one with its cluster ID: "+
			"history %s had %s at %s",
		last.history.ID, human.Count(last.Topics, "topic", "topics"), last.Time.UTC().Format(time.RFC3339)))
	command := "ottla restore " + human.ShellWord(c.cfg.Broker.Settings().Store().URL) + " --config FILE"
	problem.Fix = fmt.Sprintf("to get that data back, stop the nodes, empty their log directories, and run "+
		"`%[1]s --history %[2]s` on each; to go on without it, run `%[1]s --retire %[2]s`", command, last.history.ID)
	return problem
}

// noteSurvival records in the store, for each cluster that was restored from a point with this cluster's ID, that this
// cluster still runs.
func (c *coordinator) noteSurvival(ctx context.Context, self history.ID) error {
	prefix := point.RestorePrefix(c.cfg.ClusterID)
	notes, _, err := point.Notes(ctx, c.cfg.Store, prefix)
	if err != nil {
		return err
	}
	for _, note := range notes {
		restored, _, _ := strings.Cut(strings.TrimPrefix(note.Name, prefix), "/")
		name := point.SurvivedName(c.cfg.ClusterID, self, model.ClusterID(restored))
		if slices.Contains(c.survived, name) {
			continue
		}
		if err := point.PutNote(ctx, c.cfg.Store, name, []byte(self)); err != nil {
			return err
		}
		c.survived = append(c.survived, name)
	}
	return nil
}
