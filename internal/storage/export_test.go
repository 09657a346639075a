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
