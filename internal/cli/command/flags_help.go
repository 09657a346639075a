package command

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// A FlagSection is a heading in the help of a command, and the names of the flags under it, separated by spaces.
type FlagSection struct{ Title, Flags string }

// GroupFlags makes the help of a command list its flags by task. Flags that no section names come last.
func GroupFlags(cmd *cobra.Command, sections []FlagSection) {
	plain := cmd.UsageFunc()
	cmd.SetUsageFunc(func(c *cobra.Command) error {
		if c != cmd { // subcommands inherit the function
			return plain(c)
		}
		// The text is edited, because a usage template would link text/template, which makes the program larger.
		out := c.OutOrStderr()
		var usage strings.Builder
		c.SetOut(&usage)
		err := plain(c)
		c.SetOut(out)
		flags := c.LocalFlags()
		c.Print(strings.Replace(usage.String(), "Flags:\n"+flags.FlagUsages(), sectionsText(flags, sections), 1))
		return err
	})
}

func sectionsText(flags *pflag.FlagSet, sections []FlagSection) string {
	var texts, listed []string
	add := func(title string, belongs func(name string) bool) {
		var set pflag.FlagSet
		flags.VisitAll(func(f *pflag.Flag) {
			if belongs(f.Name) {
				set.AddFlag(f)
				listed = append(listed, f.Name)
			}
		})
		texts = append(texts, title+"\n"+set.FlagUsages())
	}
	for _, s := range sections {
		add(s.Title, func(name string) bool { return slices.Contains(strings.Fields(s.Flags), name) })
	}
	add("Other flags:", func(name string) bool { return !slices.Contains(listed, name) })
	return strings.Join(texts, "\n")
}
