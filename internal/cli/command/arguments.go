package command

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
)

// Group configures cmd as a parent that only holds subcommands. It prints its help when run without
// arguments, and returns a usage error for an unknown subcommand.
func Group(cmd *cobra.Command) *cobra.Command {
	cmd.Args = cobra.ArbitraryArgs
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 {
			return cmd.Help()
		}
		text := fmt.Sprintf("unknown command %q for %q", args[0], cmd.CommandPath())
		if near := cmd.SuggestionsFor(args[0]); len(near) > 0 {
			text += fmt.Sprintf("; did you mean %s?", strings.Join(near, " or "))
		}
		return UsageErrorf("%s\nSee '%s --help'", text, cmd.CommandPath())
	}
	cmd.SuggestionsMinimumDistance = 2
	return cmd
}

// ClusterGroup is like Group for a parent whose subcommands share the flags that select a cluster.
func ClusterGroup(h Host, cmd *cobra.Command, subcommands ...func(Host, *Cluster) *cobra.Command) *cobra.Command {
	c := new(Cluster)
	c.AddFlags(Group(cmd))
	for _, subcommand := range subcommands {
		cmd.AddCommand(subcommand(h, c))
	}
	return cmd
}

// Arguments returns a validator for the number of positional arguments. If most is -1, there is no
// upper limit.
func Arguments(least, most int) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		switch {
		case len(args) < least:
			return UsageErrorf("missing argument; usage: %s", cmd.UseLine())
		case most >= 0 && len(args) > most:
			return UsageErrorf("unexpected argument %q; usage: %s", args[most], cmd.UseLine())
		}
		return nil
	}
}

// ParseNodeID parses an argument that is a node ID. The node need not exist.
func ParseNodeID(word string) (int32, error) {
	id, err := strconv.ParseUint(word, 10, 31)
	if err != nil {
		return 0, UsageErrorf("invalid node ID %q: expected a number", word)
	}
	return int32(id), nil
}

// ParsePairs parses configs that are given as key=value.
func ParsePairs(kvs []string) (map[string]*string, error) {
	out := make(map[string]*string, len(kvs))
	for _, kv := range kvs {
		k, v, ok := strings.Cut(kv, "=")
		if !ok {
			return nil, UsageErrorf("invalid config %q: expected key=value", kv)
		}
		out[k] = &v
	}
	return out, nil
}

// CompressionCodecs are the values of --compression.
var CompressionCodecs = []string{"none", "gzip", "snappy", "lz4", "zstd"}

// CheckCodec returns a usage error unless name is one of CompressionCodecs.
func CheckCodec(name string) error {
	if slices.Contains(CompressionCodecs, name) {
		return nil
	}
	return UsageErrorf("invalid --compression %q: expected one of %s", name, strings.Join(CompressionCodecs, ", "))
}
