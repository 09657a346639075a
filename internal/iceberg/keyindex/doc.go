// Package keyindex finds the rows of an Iceberg table by their keys, so that a writer can replace them
// with position deletes.
//
// An Index maps each key to the data files and positions of its live rows; a table can have several
// rows with one key. The table is the only durable state. The index lives in a temporary Store, and
// Sync brings it to a snapshot by comparing the snapshot's files with those that it knows. It reads the
// key columns of the files that are new or that another writer has deleted from, so one mechanism
// covers the first build, maintenance, and other engines' commits.
//
// Entries name a file by a number that is never used again. Those of a file that has left the table
// are ignored, and removed once they outnumber the others.
//
// Memory depends on the number of files, but not on the number of keys. No type is safe for
// concurrent use.
package keyindex
