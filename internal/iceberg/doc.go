// Package iceberg implements version 2 of the Apache Iceberg table format (https://iceberg.apache.org/spec/):
// schemas, partitioning, table metadata, manifests, scan planning and commits. Package datafile reads and writes
// the Parquet files that the manifests name.
//
// A table is a tree of immutable files. A [Catalog] holds the pointer to its root, the [Metadata]. That lists the
// snapshots; each [Snapshot] has a list of manifests; and each [Manifest] lists data files or delete files.
// A writer uploads its files first, and then calls [Commit], which swaps the pointer unless the branch has moved:
//
//	table, err := catalog.LoadTable(ctx, name)
//	file.Path = table.NewDataLocation("")
//	err = table.IO.Put(ctx, file.Path, content, file.SizeBytes)
//	table, err = iceberg.Commit(ctx, catalog, table, iceberg.Change{Add: []iceberg.DataFile{file}})
//
// [Apply] is the catalog's side of a commit. It is a pure function of the metadata and the request.
//
// A [Table] and its Metadata are never modified, so goroutines can share them. See docs/internals/iceberg.md.
//
// To run the main tests of this package:
//
//	go test ./internal/iceberg ./internal/iceberg/maintain ./connect/iceberg
package iceberg
