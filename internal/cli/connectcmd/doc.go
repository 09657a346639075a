// Package connectcmd implements `ottla connect`. Most subcommands are clients of a worker's REST interface, through
// package rest. `capture` (capture*.go) builds the connectors for a database from its URL, `cutover` (cutover*.go) ends
// such a copy, and `run` and `mirror` run connectors in the command's own process.
//
// Package tablecmd also creates a connector and waits for it, with the functions that are exported here.
//
// To run the main tests of this package:
//
//	go test ./internal/cli/connectcmd ./internal/cli/services
//	./test ./compat/pipeline
package connectcmd
