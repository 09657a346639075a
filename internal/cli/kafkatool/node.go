package kafkatool

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/storage/format"
)

// This file has the tools that format and start a node.

// LogDir is a log directory of a node.
type LogDir struct {
	Path     string
	Exists   bool
	Metadata bool         // it is the metadata log's directory
	Meta     *format.Meta // nil if it is not formatted
}

// serverOptions includes those that only configure a JVM, which have no effect.
const serverOptions = "daemon override= name= loggc"

func (c *call) server(ctx context.Context) error {
	if len(c.words) != 1 {
		return errors.New("USAGE: kafka-server-start [-daemon] server.properties [--override property=value]*")
	}
	args := []string{"serve", c.words[0]}
	for _, pair := range c.all("override") {
		args = append(args, "--override="+pair)
	}
	if c.has("daemon") {
		return c.Detach(args...)
	}
	return c.Ottla(ctx, c.Out, args...)
}

const storageOptions = `config|c= cluster-id|t= ignore-formatted|g add-scram|S= release-version|r= feature|f=
	standalone|s no-initial-controllers|N initial-controllers|I=`

func (c *call) storage(ctx context.Context) error {
	command, err := c.subcommand("format", "info", "random-uuid")
	switch {
	case err != nil:
		return err
	case command == "random-uuid":
		return c.Ottla(ctx, c.Out, "storage", command)
	case !c.has("config"):
		return errors.New("argument --config/-c is required")
	}
	dirs, err := c.LogDirs(c.get("config"))
	if err != nil {
		return err
	}
	if command == "info" {
		return c.storageInfo(dirs)
	}
	for _, d := range dirs {
		if d.Meta != nil && !c.has("ignore-formatted") {
			fmt.Fprintf(c.Err,
				"Log directory %s is already formatted. Use --ignore-formatted to ignore this directory and format the others.\n",
				d.Path)
			return errReported
		}
	}
	args := []string{"storage", "format"}
	for _, name := range slices.Sorted(maps.Keys(c.options)) {
		for _, value := range c.all(name) {
			args = append(args, "--"+name)
			if value != "" {
				args[len(args)-1] += "=" + value
			} else if !slices.Contains([]string{"ignore-formatted", "standalone", "no-initial-controllers"}, name) {
				return fmt.Errorf("--%s is empty", name)
			}
		}
	}
	if err := c.Ottla(ctx, io.Discard, args...); err != nil {
		return err
	}
	c.reportFormatted(slices.DeleteFunc(dirs, func(d LogDir) bool { return d.Meta != nil }))
	return nil
}

func (c *call) reportFormatted(dirs []LogDir) {
	if len(dirs) == 0 {
		c.printf("All of the log directories are already formatted.")
	}
	level, err := feature.ParseMetadataVersion(c.get("release-version"))
	if err != nil {
		level = feature.MetadataLatest
	}
	for _, d := range dirs {
		kind := "data"
		if d.Metadata && (c.has("standalone") || c.has("initial-controllers")) {
			kind = "dynamic metadata voter"
		} else if d.Metadata {
			kind = "metadata"
		}
		c.printf("Formatting %s directory %s with metadata.version %s.",
			kind, d.Path, feature.MetadataVersionName(level))
	}
}

func (c *call) storageInfo(dirs []LogDir) error {
	var found, problems []string
	var meta *format.Meta
	slices.SortStableFunc(dirs, func(a, b LogDir) int { return strings.Compare(a.Path, b.Path) })
	for _, d := range dirs {
		if !d.Exists {
			problems = append(problems, d.Path+" does not exist")
			continue
		}
		found = append(found, d.Path)
		meta = cmp.Or(meta, d.Meta)
		if d.Meta == nil {
			problems = append(problems, d.Path+" is not formatted.")
		} else if d.Meta.ClusterID != meta.ClusterID || d.Meta.NodeID != meta.NodeID {
			problems = append(problems, "Mismatched cluster or node IDs between storage directories.")
		}
	}
	list := func(one, many string, items []string) {
		if len(items) > 1 {
			one = many
		}
		if len(items) > 0 {
			c.printf("Found %s:\n  %s\n", one, strings.Join(items, "\n  "))
		}
	}
	list("log directory", "log directories", found)
	if meta != nil {
		c.printf("Found metadata: {cluster.id=%s, directory.id=%s, node.id=%d, version=%d}\n",
			meta.ClusterID, meta.DirectoryID, meta.NodeID, meta.Version)
	}
	list("problem", "problems", problems)
	if len(problems) > 0 {
		return errReported
	}
	return nil
}
