package format

import (
	"iter"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"ottla.dev/ottla/internal/kafka/destructive"
	"ottla.dev/ottla/internal/kafka/model"
)

// This file lists the names of the files in a log directory, and builds and parses them. There is no manifest, so the
// names themselves carry state. For example, orders-3/00000000000000000100.log.deleted is a segment of partition 3 of
// the topic orders, starts at offset 100, and is waiting to be removed. As in Kafka, offsets are padded to 20 digits,
// so that the names sort in offset order.

// Suffixes of a segment's files. The name before the suffix is the base offset in 20 digits.
const (
	LogSuffix      = ".log"
	IndexSuffix    = ".index"
	TimeSuffix     = ".timeindex"
	TxnSuffix      = ".txnindex"
	SnapshotSuffix = ".snapshot"
)

// Suffixes of files in a transient state.
const (
	DeletedSuffix = ".deleted" // waiting to be unlinked
	CleanedSuffix = ".cleaned" // unfinished output of compaction
	SwapSuffix    = ".swap"    // finished output of compaction, not yet renamed
	TmpSuffix     = ".tmp"
)

// Suffixes of partition directories that do not hold a live log.
const (
	DeleteSuffix = "-delete" // waiting to be removed
	StraySuffix  = "-stray"  // not assigned to this broker by the cluster metadata
	FutureSuffix = "-future" // the destination of a move between log directories
)

// Names in a partition's directory.
const (
	EpochName     = "leader-epoch-checkpoint"
	TopicIDName   = "partition.metadata"
	LostName      = "ottla-lost-offsets"
	SkippedName   = "ottla-skipped-offsets"
	ArrivalName   = "ottla-late-offsets"
	QuarantineDir = "quarantine"
	SetAsideDir   = "set-aside"
)

// Names in a log directory that Apache Kafka uses too.
const (
	MetaName          = "meta.properties"
	LockName          = ".lock"
	CleanName         = ".kafka_cleanshutdown"
	RecoveryName      = "recovery-point-offset-checkpoint"
	HighWatermarkName = "replication-offset-checkpoint"
	StartName         = "log-start-offset-checkpoint"
	CleanerName       = "cleaner-offset-checkpoint"
)

// Names in a log directory that Apache Kafka ignores; see docs/formats/ottla.md.
const (
	// MarkerName marks a log directory that Ottla formatted or adopted.
	MarkerName = ".ottla"
	// IncarnationName records the broker incarnation that last used the log directory.
	IncarnationName = ".ottla_life"
	// DurableName is the file that records the offset range and size of each log, so that data loss
	// can be detected.
	DurableName = ".ottla_durable"
	// SummaryName caches the state of the logs from a clean shutdown to the next start.
	SummaryName = ".ottla_summary"
	// BallastFile reserves disk space that a node releases in order to start on a full disk.
	BallastFile = ".ottla_ballast"
	// ProbeFile exists briefly while a node tests whether a slow or full disk accepts writes.
	ProbeFile = ".ottla_probe"
	// MetadataMarkFile records the location of the metadata log and the offset it has reached.
	MetadataMarkFile = ".ottla_metadata"
	// ClockFile records the time at which the node last ran, so that a wrong clock can be detected.
	ClockFile = ".ottla_clock"
	// SamplesFile holds the last day of the figures in the console's charts.
	SamplesFile = ".ottla_samples"
	// EventsFile holds the history of the events in which the node deleted, truncated or lost records.
	EventsFile = destructive.FileName
	// OtherHistoryFile marks a log directory whose node has given up its metadata, until the next start.
	OtherHistoryFile = ".ottla_other_history"
	// TuningFile records whether the journal or direct syncs were faster on the log directory's disk.
	TuningFile = ".ottla_tuning"
)

// SegmentPath returns the path of a segment's file in dir.
func SegmentPath(dir string, base model.Offset, suffix string) string {
	d := digits(base)
	return dir + "/" + string(d[:]) + suffix
}

// SegmentName returns the name of a segment's file, without the directory.
func SegmentName(base model.Offset, suffix string) string {
	d := digits(base)
	return string(d[:]) + suffix
}

// baseDigits is the number of digits in a segment's file name.
const baseDigits = 20

func digits(base model.Offset) (d [baseDigits]byte) {
	for i := range d {
		d[baseDigits-1-i] = '0' + byte(base%10)
		base /= 10
	}
	return d
}

// ParseName splits a segment's file name into its 20-digit base offset and its suffix.
func ParseName(name string) (base model.Offset, suffix string, ok bool) {
	if len(name) <= baseDigits || name[baseDigits] != '.' {
		return 0, "", false
	}
	n, err := strconv.ParseInt(name[:baseDigits], 10, 64)
	return model.Offset(n), name[baseDigits:], err == nil && n >= 0 && name[0] != '+'
}

// ParsePartition parses a directory name of the form topic-partition.
func ParsePartition(name string) (tp model.TopicPartition, ok bool) {
	// A topic name may contain hyphens itself.
	i := strings.LastIndexByte(name, '-')
	if i <= 0 {
		return tp, false
	}
	n, err := strconv.ParseInt(name[i+1:], 10, 32)
	tp = model.TopicPartition{Topic: name[:i], Partition: int32(n)}
	// The last condition rejects other spellings of the same partition, such as orders-03.
	return tp, err == nil && n >= 0 && model.CheckTopicName(tp.Topic) == nil && tp.String() == name
}

// SnapshotsIn returns the offsets of the producer snapshots among names, in ascending order.
func SnapshotsIn(names iter.Seq[string]) []model.Offset {
	var at []model.Offset
	for name := range names {
		if base, suffix, ok := ParseName(name); ok && suffix == SnapshotSuffix {
			at = append(at, base)
		}
	}
	slices.Sort(at)
	return at
}

// FileKind is the type of a file, as determined by its name.
type FileKind int8

// The kinds of files that Inspect functions read.
const (
	OtherFile     FileKind = iota
	SegmentFile            // NNN.log: InspectBatches
	SnapshotFile           // NNN-EEE.checkpoint, a metadata snapshot: InspectBatches
	IndexFile              // NNN.index: InspectIndex
	TimeIndexFile          // NNN.timeindex: InspectTimes
	TxnIndexFile           // NNN.txnindex: InspectTxns
	ProducerFile           // NNN.snapshot: InspectProducers
	EpochFile              // leader-epoch-checkpoint: InspectEpochs
	OffsetFile             // …-offset-checkpoint: InspectOffsets
	TopicIDFile            // partition.metadata: InspectTopicID
	MetaFile               // meta.properties: InspectMeta
	CleanFile              // .kafka_cleanshutdown: InspectClean
	JournalFile            // .ottla_journal_N: ScanJournal
)

// KindOf returns the type of a file from its name. Transient suffixes (.deleted, .cleaned, .swap,
// .part) are ignored.
func KindOf(path string) FileKind {
	name := filepath.Base(path)
	for _, s := range []string{DeletedSuffix, CleanedSuffix, SwapSuffix, ".part"} {
		name = strings.TrimSuffix(name, s)
	}
	switch name {
	case EpochName:
		return EpochFile
	case RecoveryName, HighWatermarkName, StartName, "cleaner-offset-checkpoint":
		return OffsetFile
	case TopicIDName:
		return TopicIDFile
	case MetaName:
		return MetaFile
	case CleanName:
		return CleanFile
	}
	if strings.HasPrefix(name, journalPrefix) {
		return JournalFile
	}
	// Kafka's suffixes are easy to confuse: .checkpoint is a metadata snapshot, and .snapshot a producer snapshot.
	switch filepath.Ext(name) {
	case LogSuffix:
		return SegmentFile
	case ".checkpoint":
		return SnapshotFile
	case IndexSuffix:
		return IndexFile
	case TimeSuffix:
		return TimeIndexFile
	case TxnSuffix:
		return TxnIndexFile
	case SnapshotSuffix:
		return ProducerFile
	}
	return OtherFile
}

// BaseOf returns the base offset in a segment's file name, or false if the name has none.
func BaseOf(path string) (model.Offset, bool) {
	base, _, ok := ParseName(filepath.Base(path))
	return base, ok
}

// IsClutter reports whether an entry of a log directory was probably added by a file system, a desktop or version
// control, such as lost+found or .gitkeep. Such an entry is not data, and is left alone.
func IsClutter(name string) bool {
	switch strings.ToLower(name) {
	case "lost+found", "thumbs.db", "desktop.ini", "@eadir", "$recycle.bin", "system volume information", "readme",
		"readme.md", "readme.txt":
		return true
	}
	// All hidden files count, except the files of Ottla and Kafka.
	return strings.HasPrefix(name, ".") && name != LockName && !strings.HasPrefix(name, MarkerName) &&
		!strings.HasPrefix(name, ".kafka")
}
