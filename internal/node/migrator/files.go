package migrator

import (
	"fmt"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/migrate"
	"ottla.dev/ottla/internal/metadata/quorum"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/sys/vfs"
)

// Files inspects a controller's metadata directory for a migration from Apache Kafka. Say an operator starts
// Ottla on the directory of one of three Kafka voters, without `ottla migrate`. Ottla's Raft protocol is not Kafka's,
// so the start must fail, and it must fail while Kafka can still use the directory. These checks therefore only read.
type Files struct {
	FS           vfs.FS
	Dir          string
	Codecs       *batch.Codecs
	StaticVoters []quorum.Voter // controller.quorum.voters
}

// requireMetadata returns an error if a controller in a migration has lost its metadata log. Without the log, the
// controller would forget its votes, or hand over an empty cluster.
func (f Files) requireMetadata() error {
	state, err := quorum.HasState(f.FS, f.Dir)
	if err != nil || state {
		return err
	}
	if has, err := quorum.HasLog(f.FS, f.Dir); err != nil || has {
		return err
	}
	return fmt.Errorf("metadata log not found: %s was migrated from Apache Kafka, but its %s-0 is missing or empty. "+
		"Nothing was changed. Restore it, or replace this controller as one that has lost its disk",
		f.Dir, model.MetadataTopic)
}

// rejectKafkaVoter returns an error if the metadata log belongs to a Kafka quorum with several voters.
func (f Files) rejectKafkaVoter() error {
	// Read errors are ignored here, because opening the directory reports them.
	state, _ := quorum.HasState(f.FS, f.Dir)
	started, _ := quorum.HasLog(f.FS, f.Dir)
	// The directory is new, or Ottla has already used it.
	if state || !started || storage.Adopted(f.FS, f.Dir) {
		return nil
	}
	voters := f.StaticVoters
	// A dynamic quorum lists its voters in the log, and not in the configuration.
	if len(voters) <= 1 {
		if log, err := quorum.ReadKafkaLog(f.FS, f.Dir, f.Codecs); err == nil {
			voters = log.Voters
		}
	}
	if len(voters) <= 1 {
		return nil
	}
	return fmt.Errorf("%w: %s belongs to an Apache Kafka cluster whose controllers are nodes %v. Nothing was changed. "+
		"Start Kafka again, and move the cluster with `ottla migrate`; see docs/users/from-kafka.md",
		quorum.ErrUnsupported, f.Dir, migrate.VoterIDs(Voters(voters)))
}

// CheckKafkaVoters compares controller.quorum.voters with Kafka's files. It returns the voter IDs in the files, or nil
// if the files list none or the quorum is dynamic.
func (f Files) CheckKafkaVoters() ([]int32, error) {
	log, err := quorum.ReadKafkaLog(f.FS, f.Dir, f.Codecs)
	if err != nil || log.KRaft > 0 {
		return nil, err
	}
	ids := migrate.VoterIDs(Voters(log.Voters))
	return ids, migrate.CheckStaticVoters(Voters(f.StaticVoters), ids)
}
