// Package rest is how a command reaches a Connect worker or a schema registry. A [Client] finds the server from the
// flags, the profile or the cluster's own report, checks that a server at the default address belongs to the
// command's cluster, logs in, and adds advice to errors. The requests themselves are in package restclient.
//
// To run the main tests of this package:
//
//	go test ./internal/cli/rest ./internal/cli/services
package rest
