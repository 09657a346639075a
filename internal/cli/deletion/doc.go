// Package deletion finds out what a command is about to destroy, and who uses it. For example, `topic delete-records`
// with a date in the future deletes all records, even if a group has not read them. The commands and Kafka's
// scripts print these warnings first, and the commands then ask a user at a terminal.
//
// A check that fails does not stop the deletion, which must work in a cluster that is partly down. A warning then
// names what is unknown.
//
// To run the main tests of this package:
//
//	go test ./internal/cli -run 'Transcripts|Unresponsive'
package deletion
