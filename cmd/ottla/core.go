//go:build core

package main

import (
	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/command"
)

// schemas returns no schema formats: the Avro and Protobuf libraries would push the core build over
// its size limit.
func schemas() map[string]command.Schema { return nil }

// newServices returns nil: the core build has neither Connect nor the schema registry.
func newServices() command.Services { return nil }

// sqlCommand returns nil: the core build has no SQL.
func sqlCommand() func(command.Host) *cobra.Command { return nil }

// streamsCommand returns nil: the core build has no stream processing.
func streamsCommand() func(command.Host) *cobra.Command { return nil }
