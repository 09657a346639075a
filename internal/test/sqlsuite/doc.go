// Package sqlsuite runs SQL that other people have written on PostgreSQL and in Ottla, and compares the answers.
//
// Record runs the files of a Suite on a real PostgreSQL. For each query it keeps the answer, the settings, and the
// rows that the tables and views named in it had at that point. The recording is cached, so later runs need no
// server. Compare then mirrors those rows into topics with declared tables, runs each query in this process with
// ottla.strict on, and gives it a Verdict.
//
//	report := sqlsuite.Compare(t, sqlsuite.Record(t, suite))
//	report.Check(t)
//
// # What is not compared
//
// Only queries are compared. All other statements, such as DDL, INSERT and EXPLAIN, run on PostgreSQL alone, and so
// do queries that read its system catalogs, that come in a failed transaction, or that it needs more than a minute
// for. Two errors are equal whatever their codes. The names of columns and the modifiers of types are not compared.
// Both sides print dates in ISO style, bytea as hex and floats with all digits, whatever a file sets.
//
// The order of rows counts as far as the outermost ORDER BY fixes it. An answer is not determined if PostgreSQL
// itself gives another one at a later time, with the rows of the tables reversed, or with the ties of ORDER BY
// broken in the other direction. Of such an answer only the types must be equal.
//
// docs/internals/test-variables.md has the variables that select queries and save reports.
package sqlsuite
