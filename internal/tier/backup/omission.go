package backup

import (
	"slices"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/backupop"
	"ottla.dev/ottla/internal/metadata/defaults"
	"ottla.dev/ottla/internal/text/finding"
	"ottla.dev/ottla/internal/tier/point"
)

// A backup that would lack the secrets or a local Iceberg warehouse fails, unless ottla.backup.omit states that. The
// check comes last in a backup, because only the copy of Connect's config topic shows whether connectors have secrets.
//
// A schedule that has already written a backup is the exception. If somebody creates the first user months later, an
// incomplete backup is better than none, so the schedule goes on, and health reports the omission.

// incomplete returns what a backup lacks without being stated, or nil. lacksSecrets is the finding of that backup.
func (s *Service) incomplete(lacksSecrets bool) *backupop.Incomplete {
	img := s.cfg.Broker.Image()
	settings := s.cfg.Broker.Settings()
	_, hasCatalog := img.Topic(model.IcebergTopic)
	has := map[backupop.Omission]bool{backupop.OmitSecrets: lacksSecrets, backupop.OmitWarehouse: hasCatalog}
	isAbsent := func(o backupop.Omission) bool { return !has[o] }
	unstated := slices.DeleteFunc(backupop.UnstatedOmissions(settings), isAbsent)
	// The adoption of the defaults states the omissions of an upgraded cluster.
	if len(unstated) == 0 || !defaults.Adopted(img) {
		return nil
	}
	return &backupop.Incomplete{Unstated: unstated, Stated: settings.List(config.OttlaBackupOmit)}
}

// checkComplete returns an error if a filled point lacks something that the user has not stated.
func (s *Service) checkComplete(p *point.Point) error {
	if found := s.incomplete(summarize(p).Secrets == backupop.SecretsLeftOut); found != nil {
		return found
	}
	return nil
}

// omissionCondition reports a running schedule whose backups have become incomplete. It does not block.
func (s *Service) omissionCondition() (_ finding.Finding, found bool) {
	status := s.coordinator.status()
	// A schedule that fails has the same cause in its error, and keyProblem explains a key that is set but unusable.
	if status.IntervalMs == 0 || status.Last == nil || status.Error != "" || s.keyProblem() != "" {
		return finding.Finding{}, false
	}
	omitted := s.incomplete(status.Last.Secrets == backupop.SecretsLeftOut)
	if omitted == nil {
		return finding.Finding{}, false
	}
	c := condition.New(condition.BackupFailing, omitted.Cause())
	c.Fix = omitted.Fix()
	return c, true
}
