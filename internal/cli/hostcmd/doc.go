// Package hostcmd implements the commands that run one service as a process of its own: `ottla connect worker`,
// `ottla registry serve`, `ottla sql serve` and `ottla console`. It turns flags and files into properties, and waits
// for the cluster. Package host then runs the worker, the registry or the SQL runner.
//
// To run the main tests of this package:
//
//	go test ./internal/cli/services ./internal/host
package hostcmd
