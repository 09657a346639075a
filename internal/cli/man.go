package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/sys/build"
)

func newMan(h command.Host) *cobra.Command {
	return &cobra.Command{
		Use:   "man DIR",
		Short: "Generate a man page for each command",
		Example: `  ottla man /usr/local/share/man/man1
  man ottla-topic-create`,
		Args: command.Arguments(1, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := os.MkdirAll(args[0], 0o755); err != nil {
				return err
			}
			n, err := writeManuals(cmd.Root(), args[0])
			if err == nil {
				fmt.Fprintf(h.Out, "wrote %d man pages to %s\n", n, args[0])
			}
			return err
		},
	}
}

// writeManuals writes the man pages of cmd and its subcommands, and returns their number.
func writeManuals(cmd *cobra.Command, dir string) (int, error) {
	if !cmd.IsAvailableCommand() && cmd.HasParent() {
		return 0, nil
	}
	name := manualName(cmd)
	if err := os.WriteFile(filepath.Join(dir, name+".1"), []byte(manual(cmd)), 0o644); err != nil {
		return 0, err
	}
	pages := 1
	for _, c := range cmd.Commands() {
		n, err := writeManuals(c, dir)
		if err != nil {
			return pages, err
		}
		pages += n
	}
	return pages, nil
}

func manualName(cmd *cobra.Command) string { return strings.ReplaceAll(cmd.CommandPath(), " ", "-") }

// manual returns the man page of cmd in roff.
//
// It does not use cobra/doc, which would link a Markdown renderer into the binary. That package
// also treats help texts as Markdown, which would change the layout of the released pages: ours are
// preformatted.
func manual(cmd *cobra.Command) string {
	var b strings.Builder
	block := func(title, text string) {
		if text != "" {
			fmt.Fprintf(&b, ".SH %s\n.nf\n%s\n.fi\n", title, roff(strings.TrimRight(text, "\n")))
		}
	}
	fmt.Fprintf(&b, ".TH %s 1 \"\" \"ottla %s\"\n.SH NAME\n%s \\- %s\n",
		roff(strings.ToUpper(manualName(cmd))), build.Name(), roff(manualName(cmd)), roff(cmd.Short))
	block("SYNOPSIS", cmd.UseLine())
	block("DESCRIPTION", cmd.Long)
	options := func(title string, flags *pflag.FlagSet) {
		if !flags.HasAvailableFlags() {
			return
		}
		fmt.Fprintf(&b, ".SH %s\n", title)
		flags.VisitAll(func(f *pflag.Flag) {
			if f.Hidden {
				return
			}
			value, usage := pflag.UnquoteUsage(f)
			if !slices.Contains([]string{"", "false", "0", "0s", "[]"}, f.DefValue) {
				usage += " (default " + f.DefValue + ")"
			}
			names := "--" + f.Name
			if f.Shorthand != "" {
				names = "-" + f.Shorthand + ", " + names
			}
			fmt.Fprintf(&b, ".TP\n\\fB%s\\fR %s\n%s\n", roff(names), roff(value), roff(usage))
		})
	}
	options("OPTIONS", cmd.NonInheritedFlags())
	options("INHERITED OPTIONS", cmd.InheritedFlags())
	block("EXAMPLES", cmd.Example)
	var also []string
	if cmd.HasParent() {
		also = append(also, manualName(cmd.Parent())+"(1)")
	}
	if cmd.HasAvailableSubCommands() {
		b.WriteString(".SH COMMANDS\n")
	}
	for _, c := range cmd.Commands() {
		if c.IsAvailableCommand() {
			fmt.Fprintf(&b, ".TP\n\\fB%s\\fR\n%s\n", roff(c.Name()), roff(c.Short))
			also = append(also, manualName(c)+"(1)")
		}
	}
	fmt.Fprintf(&b, ".SH SEE ALSO\n%s\n", roff(strings.Join(also, ", ")))
	return b.String()
}

// roff escapes backslashes, hyphens, and a dot or apostrophe at the start of a line.
func roff(s string) string {
	s = strings.NewReplacer(`\`, `\e`, "-", `\-`).Replace(s)
	lines := strings.Split(s, "\n")
	for i, l := range lines {
		if strings.HasPrefix(l, ".") || strings.HasPrefix(l, "'") {
			lines[i] = `\&` + l
		}
	}
	return strings.Join(lines, "\n")
}
