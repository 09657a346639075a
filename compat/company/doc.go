// Package company tests Ottla as a small company runs it: three nodes with TLS, passwords and ACLs, which start on the
// latest release, are upgraded, take backups and have a standby. The tests use only the program and Kafka clients, and
// run only on Linux.
//
// A feature that stores state belongs in the table of features_linux_test.go, which takes it through an upgrade, a
// restore and a switch-over.
package company
