//go:build core

package main

import (
	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli"
)

// schemas returns no schema formats: the Avro and Protobuf libraries would push the core build over
// its size limit.
func schemas() map[string]cli.Schema { return nil }

// newServices returns nil: the core build has neither Connect nor the schema registry.
func newServices() cli.Services { return nil }

// sqlCommand returns nil: the core build has no SQL.
func sqlCommand() func(cli.Host) *cobra.Command { return nil }

// streamsCommand returns nil: the core build has no stream processing.
func streamsCommand() func(cli.Host) *cobra.Command { return nil }
