package schemacmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/cli/rest"
	"ottla.dev/ottla/internal/client/restclient"
	"ottla.dev/ottla/internal/data/schema/format"
	"ottla.dev/ottla/internal/data/schema/schematext"
	"ottla.dev/ottla/internal/text/human"
)

// exitDifferent is the exit code of `ottla schema compare --exit-code` for schemas that differ.
const exitDifferent = 3

const schemaCompareLong = `Prints the lines in which two schemas differ. FROM and TO are version numbers, or latest. TO is the
latest version by default, and FROM the one before it. With --file, the file takes the place of TO,
and FROM is the latest version by default.

Both schemas are formatted alike first, so layout and comments are no difference. References are
compared too. To learn whether a change is compatible, use "ottla schema check".

` + schemaFileLong

// A comparand is one side of a comparison.
type comparand struct {
	label string
	restclient.Content
}

// comparison is the result of `ottla schema compare`.
type comparison struct {
	From  string   `json:"from"`
	To    string   `json:"to"`
	Same  bool     `json:"same"`
	Lines []string `json:"lines"` // each starts with -, +, a space, or @@ for lines that are left out
}

func newSchemaCompare(h command.Host) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "compare SUBJECT [FROM [TO]]",
		Aliases: []string{"diff"},
		Short:   "Show the differences between two versions, or a version and a file",
		Long:    schemaCompareLong,
		Example: "  ottla schema compare orders-value\n  ottla schema compare orders-value 1 3\n" +
			"  ottla schema compare orders-value --file order.avsc",
		Args: subjectArguments(1, 3),
	}
	c := schemaFlags(cmd)
	form := command.OutputFlag(cmd)
	name := cmd.Flags().String("file", "", "compare with the schema in this `FILE`")
	file := schemaFileFlags(cmd)
	exitCode := cmd.Flags().Bool("exit-code", false, "exit with 3 if the schemas differ")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		ctx := cmd.Context()
		subject := args[0]
		if *name == "" && (file.schemaType != "" || len(file.references) > 0) {
			return command.UsageErrorf("--type and --reference need --file")
		}
		numbers, err := c.comparedVersions(ctx, subject, args[1:], *name != "")
		if err != nil {
			return err
		}
		var sides []comparand
		for _, n := range numbers {
			v, err := c.version(ctx, subject, n, n != latestVersion)
			if err != nil {
				return err
			}
			sides = append(sides, comparand{fmt.Sprintf("%s, version %d", v.Subject, v.Version), v.Content})
		}
		if *name != "" {
			content, err := file.read(ctx, h, c, subject, *name)
			if err != nil {
				return err
			}
			sides = append(sides, comparand{*name, content})
		}

		result, err := c.compare(ctx, subject, sides[0], sides[1])
		if err != nil {
			return err
		}
		if form.IsText() {
			result.print(h.Out)
		} else if err := form.Print(h.Out, []comparison{result}); err != nil {
			return err
		}
		if *exitCode && !result.Same {
			return command.ExitError(exitDifferent, errors.New("the schemas differ"))
		}
		return nil
	}
	return cmd
}

// comparedVersions applies the defaults to the arguments FROM and TO. With a file, it returns only FROM.
func (c schemaClient) comparedVersions(
	ctx context.Context, subject string, args []string, withFile bool,
) ([]versionNumber, error) {
	numbers := make([]versionNumber, len(args))
	for i, arg := range args {
		if err := numbers[i].Set(arg); err != nil {
			return nil, command.UsageErrorf("invalid version %q: %w; --file names a file", arg, err)
		}
	}
	wanted := 2
	if withFile {
		wanted = 1
	}
	switch len(numbers) {
	case wanted + 1:
		return nil, command.UsageErrorf("--file takes the place of TO, so specify at most one version")
	case wanted:
		return numbers, nil
	case wanted - 1:
		return append(numbers, latestVersion), nil
	}
	all, err := c.versionNumbers(ctx, subject, false)
	if err != nil {
		return nil, err
	}
	if len(all) < wanted {
		return nil, fmt.Errorf("subject %s has only one version; --file compares it with a file", subject)
	}
	return all[len(all)-wanted:], nil
}

func (c schemaClient) compare(ctx context.Context, subject string, from, to comparand) (comparison, error) {
	result := comparison{From: from.label, To: to.label, Lines: []string{}}
	before, err := c.comparableText(ctx, subject, from)
	if err != nil {
		return result, err
	}
	after, err := c.comparableText(ctx, subject, to)
	if err != nil {
		return result, err
	}
	for _, e := range schematext.Diff(before, after) {
		if e.Op == schematext.Gap {
			e.Line = human.Count(e.Skipped, "unchanged line", "unchanged lines")
		}
		result.Lines = append(result.Lines, string(e.Op)+" "+e.Line)
	}
	result.Same = len(result.Lines) == 0
	return result, nil
}

// comparableText returns a schema's type, its references and its text in the form in which Ottla's registry stores it.
func (c schemaClient) comparableText(ctx context.Context, subject string, s comparand) (string, error) {
	resolver := format.Resolver{Get: func(r format.Reference) (string, []format.Reference, error) {
		v, err := c.version(ctx, r.Subject, versionNumber(r.Version), true)
		return v.Schema, referencesOf(v.Content), err
	}}
	dependencies, err := resolver.Resolve(subject, referencesOf(s.Content))
	if err != nil {
		return "", fmt.Errorf("%s: %w", s.label, err)
	}
	parsed, err := format.Parse(s.SchemaType(), s.Schema, dependencies)
	if err != nil {
		return "", fmt.Errorf("%s, read as %s: invalid schema: %w", s.label, s.SchemaType(), err)
	}

	var imports []string
	for _, r := range s.References {
		imports = append(imports, fmt.Sprintf("imports %s from %s, version %d\n", r.Name, r.Subject, r.Version))
	}
	slices.Sort(imports)
	return "type " + s.SchemaType() + "\n" + strings.Join(imports, "") + schematext.Pretty(parsed.Text(false)), nil
}

func (r comparison) print(w io.Writer) {
	if r.Same {
		if output.IsTerminal(w) {
			fmt.Fprintln(w, "no differences")
		}
		return
	}
	fmt.Fprintf(w, "--- %s\n+++ %s\n", output.Escape(r.From), output.Escape(r.To))
	for _, line := range r.Lines {
		fmt.Fprintln(w, rest.EscapeLines(line))
	}
}
