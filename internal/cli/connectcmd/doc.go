// Package connectcmd implements `ottla connect`. Most subcommands are clients of a worker's REST interface, through
// package rest. `capture` (capture*.go) builds the connectors for a database from its URL, and `run` and `mirror` run
// connectors in the command's own process.
//
// Package tablecmd also creates a connector and waits for it, with the functions that are exported here.
package connectcmd
