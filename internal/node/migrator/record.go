package migrator

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"ottla.dev/ottla/internal/metadata/migrate"
	"ottla.dev/ottla/internal/metadata/quorum"
	"ottla.dev/ottla/internal/sys/vfs"
)

const (
	migrationFile    = "state.json" // in quorum.HandoverDir
	maxMigrationFile = 1 << 20
)

// readMigration returns the stored state of a controller's migration. The stage is empty if the file does not exist.
func readMigration(fsys vfs.FS, metaDir string) (r migrate.Record, err error) {
	name := filepath.Join(quorum.HandoverDir(metaDir), migrationFile)
	text, err := vfs.ReadFile(fsys, name, maxMigrationFile)
	if errors.Is(err, fs.ErrNotExist) {
		return r, nil
	}
	if err == nil {
		err = json.Unmarshal(text, &r)
	}
	switch {
	case err != nil:
		return r, fmt.Errorf("%s: %w", name, err)
	case r.Version != migrate.RecordVersion:
		return r, fmt.Errorf("%s has version %d, which this release does not support", name, r.Version)
	case r.Stage.Sealed() != (r.Seal != nil), r.Stage.Next() == r.Stage && r.Stage != migrate.Finished:
		// Exactly the sealed stages have a seal, and every valid stage except Finished has a next one.
		return r, fmt.Errorf("%s: invalid stage %q", name, r.Stage)
	}
	return r, nil
}

// Load reads the migration's record, or creates it at the first start. The directory must be locked.
func (m *Migrator) Load() error {
	record, err := readMigration(m.files.FS, m.files.Dir)
	if err != nil {
		return err
	}
	if record.Stage != "" {
		m.record = record
		return migrate.CheckStaticVoters(Voters(m.files.StaticVoters), m.kafkasVoters())
	}
	// A first start usually follows Kafka. But a controller that has replaced a voter with a lost disk is already in
	// Ottla's quorum when it is prepared.
	ottla, err := quorum.OttlaLedLast(m.files.FS, m.files.Dir)
	if err != nil {
		return err
	}
	record.Stage = migrate.OttlaQuorum
	if !ottla {
		record.Stage = migrate.Following
		if record.StaticVoters, err = m.files.CheckKafkaVoters(); err != nil {
			return err
		}
	}
	dir := quorum.HandoverDir(m.files.Dir)
	if err := m.files.FS.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	if err := m.files.FS.SyncDir(filepath.Dir(dir)); err != nil {
		return err
	}
	return m.update(func(r *migrate.Record) error {
		r.Stage = record.Stage
		r.StaticVoters = record.StaticVoters
		return nil
	})
}

// kafkasVoters returns the IDs that controller.quorum.voters must list, or nil if the property may change.
func (m *Migrator) kafkasVoters() []int32 {
	if record := m.current(); record.Stage == migrate.Following {
		return record.StaticVoters
	}
	return nil
}

// update changes the record. The change is on disk before it is published, because other voters act on it and a crash
// must not take it back.
func (m *Migrator) update(change func(*migrate.Record) error) error {
	m.storing.Lock()
	defer m.storing.Unlock()
	record := m.current()
	record.Version = migrate.RecordVersion
	if err := change(&record); err != nil {
		return err
	}
	text, err := json.Marshal(record)
	if err != nil {
		return err
	}
	name := filepath.Join(quorum.HandoverDir(m.files.Dir), migrationFile)
	if err := vfs.WriteFileSync(m.files.FS, name, text, 0o644); err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.record = record
	return nil
}

func (m *Migrator) current() migrate.Record {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.record
}

// Forget removes a controller's record of the migration. It checks the stage again, because Ottla may have run
// between Migrator.Leave and the caller's lock.
func (f Files) Forget() error {
	record, err := readMigration(f.FS, f.Dir)
	if err != nil {
		return err
	}
	if record.Stage != migrate.Following && record.Stage != "" {
		return fmt.Errorf("the controller was started again, and is in the stage %s", record.Stage)
	}
	return f.FS.RemoveAll(quorum.HandoverDir(f.Dir))
}
