package quorum

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/controller"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/storage/scan"
	"ottla.dev/ottla/internal/sys/vfs"
)

// Before Ottla takes over a directory from Apache Kafka (adopt.go, handover.go), it must know that it can serve the
// cluster. If a topic uses Kafka's tiered storage, for example, the start has to fail and leave the directory as Kafka
// wrote it. Opening the log with package storage could already truncate it, so this file reads Kafka's snapshot,
// segments and quorum-state directly and writes nothing.

// kafkaLog is the result of reading, without modifying, a metadata directory that Apache Kafka
// wrote.
//
// With a single voter, every record in the log is committed or will be, because the next leader has
// all of them. So the whole log is replayed.
type kafkaLog struct {
	img          *image.Image // after the last complete batch, or from the snapshot
	end          model.Offset // the log end offset; 0 if the log is empty
	epoch        model.Epoch  // of the last record
	last         int64        // timestamp of the last batch, ms
	highestEpoch model.Epoch  // the highest epoch in which any node led or campaigned

	// loggedQuorum has the voters listed in the log. At kraft.version 0 only their node IDs are
	// known.
	loggedQuorum
}

// maxQuorumState limits the size of Kafka's quorum-state file.
const maxQuorumState = 1 << 20

// Examine returns nil if a node could take over the metadata.log.dir that Apache Kafka left.
// Otherwise it returns the reason, which wraps ErrUnsupported if the files are intact. It changes
// nothing, and accepts a directory without metadata.
func Examine(fsys vfs.FS, metaDir string, codecs *batch.Codecs, self Voter) error {
	dir := join(metaDir, metadataDirName)
	f, err := readKafkaLog(fsys, dir, codecs)
	if err == nil {
		_, err = f.votersFor(self)
	}
	if err == nil {
		_, err = Bootstrap(fsys, metaDir, codecs)
	}
	if err != nil {
		return fmt.Errorf("metadata log in %s: %w", dir, err)
	}
	return nil
}

// readKafkaLog reads the newest snapshot and the log after it.
func readKafkaLog(fsys vfs.FS, dir string, codecs *batch.Codecs) (*kafkaLog, error) {
	f := &kafkaLog{img: image.Empty()}
	list, err := fsys.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return f, nil
	}
	if err != nil {
		return nil, err
	}
	// Start from the newest snapshot. A snapshot at offset 0 holds only the records of kafka-storage format, which
	// Bootstrap reads.
	var snapshots []SnapshotID
	for _, e := range list {
		if id, ok := parseSnapshotName(e.Name()); ok && id.End > 0 {
			snapshots = append(snapshots, id)
		}
	}
	slices.SortStableFunc(snapshots, func(a, b SnapshotID) int { return int(a.End - b.End) })
	if len(snapshots) > 0 {
		if err := f.readSnapshot(fsys, dir, codecs, snapshots[len(snapshots)-1]); err != nil {
			return nil, err
		}
	}
	names, _, err := segments(fsys, dir)
	if err != nil {
		return nil, err
	}
	for i, name := range names {
		err := format.WithFile(fsys, name, func(file vfs.File, size int64) error {
			s := scan.New(scan.File{Reader: file, Size: size, Unordered: true}) // apply knows the exact offsets
			return f.readSegment(s, codecs, i == len(names)-1)
		})
		if err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
	}
	if err := checkEnd(fsys, dir, f.end); err != nil {
		return nil, err
	}

	// quorum-state can have a higher epoch than the log, because a failed election writes no record.
	if f.highestEpoch, err = readKafkaEpoch(fsys, dir); err != nil {
		return nil, err
	}
	f.highestEpoch = max(f.highestEpoch, f.epoch)
	return f, f.supported()
}

// checkEnd returns an error if valid batches follow the point at which reading the log stopped. The
// invalid bytes at that point are then corruption, not a torn write.
func checkEnd(fsys vfs.FS, dir string, end model.Offset) error {
	var beyond model.Offset
	f, err := scanLog(fsys, dir, func(b batch.Batch, p placement) error {
		base := b.BaseOffset()
		if p == stranded { // it may belong anywhere, also after the records that were read
			base = max(beyond, end)
		}
		beyond = base + model.Offset(b.LastOffsetDelta()) + 1
		return nil
	})
	if err != nil || f == nil || beyond <= end {
		return err
	}
	return fmt.Errorf("%w: %s, and valid records follow, from offset %d up to %d",
		ErrCorrupt, corruptFile{damage: *f}, end, beyond)
}

func (f *kafkaLog) readSnapshot(fsys vfs.FS, dir string, codecs *batch.Codecs, id SnapshotID) error {
	img, logged, err := loadSnapshot(fsys, snapshotName(dir, id), codecs, id)
	if err != nil {
		return err
	}
	f.img = img
	f.end = id.End
	f.epoch = id.Epoch
	f.loggedQuorum = logged
	return nil
}

// readSegment applies the batches of a segment that have not been read yet. The newest segment may
// end in a torn batch, which was never acknowledged.
func (f *kafkaLog) readSegment(s *scan.Scanner, codecs *batch.Codecs, newest bool) error {
	for {
		b, err := s.Next()
		d, damaged := errors.AsType[*scan.Damage](err)
		switch {
		case err == io.EOF, damaged && d.Kind == scan.Zeros:
			return nil
		case damaged && newest && (f.end > 0 || d.Framed()): // checkEnd tells a torn batch from corruption
			return nil
		case damaged && newest: // nothing shows that the file is a log of batches
			return fmt.Errorf("%w: position %d: %w", ErrUnknownLog, s.Pos(), err)
		case err != nil:
			return fmt.Errorf("position %d: %w", s.Pos(), err)
		}
		if err := f.apply(codecs, b); err != nil {
			return err
		}
	}
}

// apply replays a batch, unless the snapshot has its records.
func (f *kafkaLog) apply(codecs *batch.Codecs, b batch.Batch) error {
	if b.NextOffset() <= f.end {
		return nil
	}
	if b.BaseOffset() != f.end || b.LeaderEpoch() < f.epoch {
		return fmt.Errorf("%w: it has offset %d of epoch %d where offset %d of epoch %d or later is expected",
			ErrCorrupt, b.BaseOffset(), b.LeaderEpoch(), f.end, f.epoch)
	}
	if b.Control() {
		if err := f.control(codecs, b); err != nil {
			return err
		}
	}
	img, _, err := replayBatch(codecs, f.img, b)
	if err != nil {
		// The checksum was valid, so the records are intact but not understood by this version.
		return fmt.Errorf("%w: %w", ErrUnsupported, err)
	}
	f.img = img
	f.end = b.NextOffset()
	f.epoch = b.LeaderEpoch()
	f.last = b.MaxTimestamp()
	return nil
}

// control updates the voters from a control batch.
func (f *kafkaLog) control(codecs *batch.Codecs, b batch.Batch) error {
	if err := f.learn(codecs, b); err != nil || f.kraft > 0 {
		return err
	}
	return eachControl(codecs, b, func(t batch.ControlType, value []byte) error {
		if t != batch.LeaderChange {
			return nil
		}
		return f.leaderChange(value)
	})
}

// leaderChange takes the voters from a LeaderChange record, for a quorum that has no Voters record.
func (f *kafkaLog) leaderChange(value []byte) error {
	var m record.LeaderChangeMessage
	// The message starts with its own version, which is needed to decode the rest.
	version := int16(0)
	if len(value) >= 2 {
		version = int16(value[0])<<8 | int16(value[1])
	}
	if version < 0 || version > m.HighestVersion() {
		return fmt.Errorf("%w: unsupported LeaderChange version %d", ErrUnsupported, version)
	}
	if err := m.Read(value, version); err != nil {
		return err
	}
	f.voters = nil
	for _, v := range m.Voters {
		f.voters = append(f.voters, Voter{ID: model.NodeID(v.VoterID)})
	}
	return nil
}

// votersFor returns the voters after the takeover, which are this node alone, or an error if the
// log lists other voters.
func (f *kafkaLog) votersFor(self Voter) ([]Voter, error) {
	if len(f.voters) == 0 {
		return []Voter{self}, nil
	}
	v := f.voters[0]
	switch {
	case len(f.voters) > 1:
		ids := make([]string, len(f.voters))
		for i, v := range f.voters {
			ids[i] = fmt.Sprint(v.ID)
		}
		return nil, fmt.Errorf(
			"%w: the controllers of this cluster are nodes %s; only a cluster with a single controller can be taken over",
			ErrUnsupported, strings.Join(ids, ", "))
	case v.ID != self.ID || v.DirectoryID != model.ZeroUUID && v.DirectoryID != self.DirectoryID:
		return nil, fmt.Errorf(
			"%w: the controller of this cluster is node %d with directory.id %s; this is node %d with %s",
			ErrUnsupported, v.ID, v.DirectoryID, self.ID, self.DirectoryID)
	}
	return []Voter{self}, nil
}

// supported returns an error if the cluster uses a feature that Ottla lacks.
func (f *kafkaLog) supported() error {
	for name, level := range f.img.Features() {
		if err := feature.Check(name, level); err != nil && level > 0 {
			return fmt.Errorf("%w: %w", ErrUnsupported, err)
		}
	}
	if tiered := controller.TieredTopics(f.img); len(tiered) > 0 {
		return fmt.Errorf("%w: Kafka's tiered storage cannot be read, and topics %q have remote.storage.enable=true, "+
			"so their older records are not stored locally; disable it with remote.log.delete.on.disable, "+
			"or copy the topics over the network", ErrUnsupported, tiered[:min(len(tiered), 5)])
	}
	return nil
}

// readKafkaEpoch returns the epoch in Kafka's quorum-state file (data version 0 or 1), or 0 if the
// file does not exist.
func readKafkaEpoch(fsys vfs.FS, dir string) (model.Epoch, error) {
	text, err := vfs.ReadFile(fsys, join(dir, kafkaStateName), maxQuorumState)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	var s struct {
		LeaderEpoch model.Epoch `json:"leaderEpoch"`
		DataVersion *int        `json:"data_version"`
	}
	if err := json.Unmarshal(text, &s); err != nil || s.LeaderEpoch < 0 {
		return 0, fmt.Errorf("%w: %s: %q", ErrCorrupt, kafkaStateName, text[:min(len(text), 200)])
	}
	if s.DataVersion == nil || *s.DataVersion < 0 || *s.DataVersion > 1 {
		return 0, fmt.Errorf("%w: %s must have data version 0 or 1: %q",
			ErrUnsupported, kafkaStateName, text[:min(len(text), 200)])
	}
	return s.LeaderEpoch, nil
}

// Bootstrap returns the bootstrap records (feature levels and credentials) that kafka-storage wrote
// into a metadata.log.dir, or nil if there are none. Kafka 4.4 writes them as the snapshot at
// offset 0 in __cluster_metadata-0. Earlier versions write bootstrap.checkpoint next to that
// directory.
func Bootstrap(fsys vfs.FS, metaDir string, codecs *batch.Codecs) ([]record.Metadata, error) {
	recs, _, err := formatted(fsys, metaDir, codecs)
	return recs, err
}

// InitialVoters returns the voters that a metadata.log.dir was formatted with: a standalone
// controller, or several with known directory IDs (KIP-853). Otherwise it returns nil.
func InitialVoters(fsys vfs.FS, metaDir string, codecs *batch.Codecs) ([]Voter, error) {
	_, logged, err := formatted(fsys, metaDir, codecs)
	return logged.voters, err
}

// formatted reads the bootstrap records and voters that a directory was formatted with.
func formatted(fsys vfs.FS, metaDir string, codecs *batch.Codecs) (
	recs []record.Metadata, logged loggedQuorum, err error,
) {
	for _, name := range []string{
		snapshotName(join(metaDir, metadataDirName), SnapshotID{}),
		join(metaDir, "bootstrap"+checkpointSuffix),
	} {
		recs, err = readBootstrap(fsys, name, codecs, &logged)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			err = fmt.Errorf("%s: %w", name, err)
		}
		return recs, logged, err
	}
	return nil, logged, nil
}

// readBootstrap reads one bootstrap file, and checks that this version supports its feature levels.
func readBootstrap(fsys vfs.FS, name string, codecs *batch.Codecs, logged *loggedQuorum) ([]record.Metadata, error) {
	f, err := fsys.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	size, err := f.Size()
	if err != nil {
		return nil, err
	}
	var recs []record.Metadata
	levels := map[string]int16{}
	var fail error
	for r := range snapshotRecords(f, size, codecs, logged, &fail) {
		if l, ok := r.(*record.FeatureLevelRecord); ok {
			levels[l.Name] = l.FeatureLevel
		}
		recs = append(recs, r)
	}
	if fail != nil {
		return nil, fail
	}
	if levels[feature.MetadataVersion] == 0 {
		return nil, fmt.Errorf("%w: the bootstrap records do not set %s", ErrCorrupt, feature.MetadataVersion)
	}
	for _, name := range slices.Sorted(maps.Keys(levels)) {
		if err := feature.Check(name, levels[name]); err != nil && levels[name] > 0 {
			return nil, fmt.Errorf("%w: %w", ErrUnsupported, err)
		}
	}
	return recs, nil
}

// HasLog reports whether a metadata.log.dir has a metadata log, or a snapshot of one.
func HasLog(fsys vfs.FS, metaDir string) (bool, error) {
	list, err := fsys.ReadDir(join(metaDir, metadataDirName))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	for _, e := range list {
		id, snap := parseSnapshotName(e.Name())
		if snap && id.End > 0 || strings.HasSuffix(e.Name(), ".log") {
			return true, nil
		}
	}
	return false, err
}
