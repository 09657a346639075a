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
	"ottla.dev/ottla/internal/text/human"
	"ottla.dev/ottla/internal/tier/point"
)

// This file relates the cluster to the other histories in its store.

func (s *Service) isRehearsal() bool { return history.IsRehearsal(s.cfg.Broker.Image()) }

// RehearsalPart returns the schedule of a rehearsal. It is a warning, in case the cluster has come into real use.
func RehearsalPart() condition.Part {
	return condition.Part{
		Kind:  condition.BackupSchedule,
		Name:  partName,
		State: condition.Degraded,
		Cause: "the cluster is the rehearsal of a restore, so it writes no restore point and runs no connector",
		Fix:   "if it is to replace the cluster that was backed up, run `ottla restore end-rehearsal`",
	}
}

// emptyStarts returns the conditions of a cluster that has started empty in the place of others.
func (c *coordinator) emptyStarts() []condition.Condition {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.displaced)
}

// checkEmptyStart reports the earlier histories with this cluster's ID, unless a user has retired them.
func (c *coordinator) checkEmptyStart(ctx context.Context, found listing) error {
	self := c.history.self()
	if !self.StartedEmpty() {
		return nil
	}
	var displaced []condition.Condition
	seen := map[history.ID]bool{self.ID: true}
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
		// A later history reports this one instead. The clocks decide only once both have points.
		isLater := len(found.points) > 0 && last.history.Created.After(self.Created)
		if !retired && !isLater {
			displaced = append(displaced, c.emptyStart(last))
		}
	}
	if len(displaced) > len(c.emptyStarts()) {
		for _, problem := range displaced {
			c.cfg.Log.Warn(problem.What, "fix", problem.Fix)
		}
	}
	c.update(func() { c.displaced = displaced })
	return nil
}

// emptyStart describes the history that ends with a point.
func (c *coordinator) emptyStart(last summary) condition.Condition {
	problem := condition.New(condition.BackupFailing, fmt.Sprintf(
		"this cluster started empty, but the store has restore points of another one with its cluster ID: "+
			"history %s had %s at %s",
		last.history.ID, human.Count(last.Topics, "topic", "topics"), last.Time.UTC().Format(time.RFC3339)))
	command := "ottla restore " + human.ShellWord(c.cfg.Broker.Settings().Store().URL) + " --config FILE"
	problem.Fix = fmt.Sprintf("to get that data back, stop the nodes, empty their log directories, and run "+
		"`%[1]s --history %[2]s` on each; to go on without it, run `%[1]s --retire %[2]s`", command, last.history.ID)
	return problem
}

// noteSurvival records that this cluster still runs beside those that were restored under its ID. A later restore
// then does not take one of them for its successor.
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
