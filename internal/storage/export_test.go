package storage

import (
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/vfs"
)

// Package check imports this package, so the tests here reach it through these variables, which
// check_test.go sets.
var (
	CheckPredictsRecovery func(mem *vfs.Mem, root string, id model.UUID, cfg LogConfig) error
	ChecksHealthy         func(fsys vfs.FS, root string) error
	RepairOffline         func(fsys vfs.FS, root string) error
)

// Test helpers for check_test.go.
var (
	SamplePartition = testPart
	ConfigFor       = testLogDirConfig
	ReadGaps        = readGaps
)

// SetConfig changes the configuration for subsequent appends.
func (l *Log) SetConfig(c LogConfig) {
	_ = l.do(func(l *Log) error {
		l.setConfig(c)
		return nil
	})
}

// HasFuture reports whether a future replica of the partition with this topic ID was found in the
// log directory.
func (f *LogDir) HasFuture(tp model.TopicPartition, topic model.UUID) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	d, ok := f.found[tp]
	return ok && d.TopicID == topic
}

// TopicID is the topic's id, zero if the log has none.
func (l *Log) TopicID() model.UUID { return l.id }
