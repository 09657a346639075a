// Package tablecmd implements `ottla topic table`, which keeps a topic as an Apache Iceberg table. The command
// samples the topic's records (source.go), derives the config of an Iceberg sink from them (plan.go), creates that
// connector, and waits until the table has the existing records (backfill.go).
//
// To run the main tests of this package:
//
//	go test ./internal/cli/tablecmd ./internal/cli/services
package tablecmd
