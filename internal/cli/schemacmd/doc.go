// Package schemacmd implements `ottla schema`, which registers, shows, compares and deletes the schemas of a
// registry. It uses only the registry's REST interface.
//
// To run the main tests of this package:
//
//	go test ./internal/cli/services
package schemacmd
