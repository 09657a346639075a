package node

import (
	"fmt"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/migrate"
	"ottla.dev/ottla/internal/metadata/quorum"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/sys/vfs"
)

// metadataFiles inspects a controller's metadata directory for a migration from Apache Kafka. Say an operator starts
// Ottla on the directory of one of three Kafka voters, without `ottla migrate`. Ottla's Raft protocol is not Kafka's,
// so the start must fail, and it must fail while Kafka can still use the directory. These checks therefore only read.
type metadataFiles struct {
	fs           vfs.FS
	dir          string
	codecs       *batch.Codecs
	staticVoters []quorum.Voter // controller.quorum.voters
}

// metadataFiles must be called after findMetadata has located the directory.
func (n *Node) metadataFiles() metadataFiles {
	return metadataFiles{fs: n.cfg.FS, dir: n.metaDir, codecs: n.codecs, staticVoters: n.staticVoters()}
}

// requireMetadata returns an error if a controller in a migration has lost its metadata log. Without the log, the
// controller would forget its votes, or hand over an empty cluster.
func (f metadataFiles) requireMetadata() error {
	state, err := quorum.HasState(f.fs, f.dir)
	if err != nil || state {
		return err
	}
	if has, err := quorum.HasLog(f.fs, f.dir); err != nil || has {
		return err
	}
	return fmt.Errorf("metadata log not found: %s was migrated from Apache Kafka, but its %s-0 is missing or empty. "+
		"Nothing was changed. Restore it, or replace this controller as one that has lost its disk",
		f.dir, model.MetadataTopic)
}

// rejectKafkaVoter returns an error if the metadata log belongs to a Kafka quorum with several voters.
func (f metadataFiles) rejectKafkaVoter() error {
	// Read errors are ignored here, because opening the directory reports them.
	state, _ := quorum.HasState(f.fs, f.dir)
	started, _ := quorum.HasLog(f.fs, f.dir)
	// The directory is new, or Ottla has already used it.
	if state || !started || storage.Adopted(f.fs, f.dir) {
		return nil
	}
	voters := f.staticVoters
	// A dynamic quorum lists its voters in the log, and not in the configuration.
	if len(voters) <= 1 {
		if log, err := quorum.ReadKafkaLog(f.fs, f.dir, f.codecs); err == nil {
			voters = log.Voters
		}
	}
	if len(voters) <= 1 {
		return nil
	}
	return fmt.Errorf("%w: %s belongs to an Apache Kafka cluster whose controllers are nodes %v. Nothing was changed. "+
		"Start Kafka again, and move the cluster with `ottla migrate`; see docs/users/from-kafka.md",
		quorum.ErrUnsupported, f.dir, migrate.VoterIDs(toMigrateVoters(voters)))
}

// checkKafkaVoters compares controller.quorum.voters with Kafka's files. It returns the voter IDs in the files, or nil
// if the files list none or the quorum is dynamic.
func (f metadataFiles) checkKafkaVoters() ([]int32, error) {
	log, err := quorum.ReadKafkaLog(f.fs, f.dir, f.codecs)
	if err != nil || log.KRaft > 0 {
		return nil, err
	}
	ids := migrate.VoterIDs(toMigrateVoters(log.Voters))
	return ids, migrate.CheckStaticVoters(toMigrateVoters(f.staticVoters), ids)
}
