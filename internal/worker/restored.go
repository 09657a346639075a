package worker

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/worker/store"
)

// This file handles two effects of restoring a cluster from a backup. A backup can have placeholders instead of the
// passwords in connector configs, and such a connector must not start. And if the topics go back to 10:00 while a sink
// had written until 10:30, its target has rows that the topics no longer have, so the sink gets a warning.

// leftOutPrefix begins the text that a backup puts in the place of a secret; see docs/formats/backup.md.
const leftOutPrefix = "left-out-of-backup-"

// LacksSecrets reports whether a connector's config comes from a backup that has left out a secret.
func LacksSecrets(config map[string]string) bool { return checkLeftOutSecrets(config) != nil }

// checkLeftOutSecrets reports each property whose secret a restore did not bring back. The connector would take the
// failed login for a fault of the other system, and its retries could lock the account.
func checkLeftOutSecrets(raw map[string]string) (problems []connect.Problem) {
	for _, name := range slices.Sorted(maps.Keys(raw)) {
		if strings.Contains(raw[name], leftOutPrefix) {
			problems = append(problems, connect.Problem{
				Property: name,
				Message: "its secret was left out of the backup from which the cluster was restored; " +
					"store the connector's config again, with the secret",
			})
		}
	}
	return problems
}

// detectRestore finds the cluster's last restore. A restored partition skips a range of offsets (package gap), so every
// record below the last gap in the config topic is from before the restore.
func (w *Worker) detectRestore(ctx context.Context, configTopic string) error {
	gaps, err := fetch.Gaps(ctx, w.kafka, configTopic)
	if err != nil {
		return fmt.Errorf("cannot describe the topic %s: %w", configTopic, err)
	}
	for _, g := range gaps.Of(configTopic, 0) {
		w.restoredRevision = max(w.restoredRevision, g.End)
	}
	return nil
}

// warnOfRestore adds a warning to a sink that has not been changed or restarted since a restore. Most targets do not
// show which records they have, so only a user can decide whether the target is correct.
func (w *Worker) warnOfRestore(c store.Connector, s *State) {
	if !w.isUntouchedSinceRestore(c) || w.kind(c.Config) != "sink" {
		return
	}
	s.Details.Warnings = append(slices.Clip(s.Details.Warnings),
		"the cluster was restored to an earlier state, so the target may be ahead of the topics: it keeps what it "+
			"got after the restore point; load it again or accept that, and restart the connector to end this warning")
}

func (w *Worker) isUntouchedSinceRestore(c store.Connector) bool {
	return w.restoredRevision != 0 && max(c.Revision, c.Restart.Revision) <= w.restoredRevision
}
