// Package commands tests that the commands survive what Kafka's clients survive: a bootstrap server that is down, and
// leaders, coordinators and controllers that move. It has only tests.
//
// The list of commands comes from the command tree, so a new command must be added to one of the tables in
// list_test.go.
package commands
