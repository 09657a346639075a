// Package rows converts the values and schemas of Connect records into the rows and schemas of Iceberg tables.
//
// [Rules] derives the schema of a new table from a record, and the changes that an existing table needs for a record.
// A tree of [Column] values, built by [NewRoot] for one table schema, encodes records as rows. A value is converted
// only if nothing is lost: "12" and 12.0 fit a long column, and 12.5 is an error.
//
// The package does no I/O. The Iceberg sink commits the schemas to the catalog and writes the rows to files.
//
// To run the main tests of this package:
//
//	go test ./connect/iceberg/internal/rows ./connect/iceberg
package rows
