// Package servecmd implements the commands that set up and run nodes: `ottla serve`, `dev`, `init`, `tls`, `storage`
// and `config validate`. They work on the files of a node, whereas most other commands are clients of a running
// cluster.
//
// [SettingsSource] merges a node's properties from its file, the environment and --set. Packages restorecmd and
// migratecmd use it too, so that they see the same configuration as `ottla serve`.
//
// To run the main tests of this package:
//
//	go test ./internal/cli/servecmd ./internal/cli ./internal/cli/services
package servecmd
