//go:build !core

package main

import (
	"github.com/spf13/cobra"

	"ottla.dev/ottla/connect/builtin"
	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/services"
	"ottla.dev/ottla/internal/cli/sqlcmd"
	"ottla.dev/ottla/internal/cli/streamscmd"
	"ottla.dev/ottla/internal/data/schema"
)

// schemas returns the schema formats that the consume and produce commands support.
func schemas() map[string]command.Schema {
	return map[string]command.Schema{"avro": schema.Avro, "protobuf": schema.Protobuf}
}

// newServices returns Connect, with all built-in plugins, and the schema registry.
func newServices() command.Services { return services.New(builtin.Plugins) }

// sqlCommand returns the constructor of `ottla sql`.
func sqlCommand() func(command.Host) *cobra.Command { return sqlcmd.New }

// streamsCommand returns the constructor of `ottla streams`.
func streamsCommand() func(command.Host) *cobra.Command { return streamscmd.New }
