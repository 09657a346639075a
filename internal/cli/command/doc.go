// Package command has what all commands of ottla share: the [Host] with their streams, the connection to a [Cluster]
// with its flags and profiles, the [Endpoint] of a REST service, common flags and arguments, and exit codes. It
// defines no command itself. Package cli builds the tree of commands from the packages that import this one.
//
// A command returns an error instead of exiting. [UsageErrorf] and [ExitError] choose an exit code other than 1.
//
// To run the main tests of this package:
//
//	go test ./internal/cli ./internal/test/commands
package command
