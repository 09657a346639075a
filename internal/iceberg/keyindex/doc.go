// Package keyindex finds the rows of an Iceberg table by their keys, so that a writer can replace them with position
// deletes. Such a delete names a file and a row number, so without an index, each commit of updates would have to
// search the table.
//
// An Index maps each key to the data files and positions of its live rows; a table can have several rows with one key.
// The table is the only durable state. The index lives in a temporary Store, and Sync brings it to a snapshot by
// comparing the snapshot's files with the indexed files. Sync reads the key columns of the files that are new or that
// another writer has deleted from, so one mechanism covers the first build, maintenance, and other engines' commits.
//
// Entries name a file by a number that is never used again. The entries of a file that has left the table are ignored,
// and are removed once such stale entries outnumber the live entries.
//
// Memory depends on the number of files, but not on the number of keys. No type is safe for
// concurrent use.
package keyindex
