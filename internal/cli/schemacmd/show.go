package schemacmd

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/cli/rest"
	"ottla.dev/ottla/internal/client/restclient"
	"ottla.dev/ottla/internal/data/schema/format"
	"ottla.dev/ottla/internal/data/schema/schematext"
)

// versionRow is a line of `ottla schema list`.
type versionRow struct {
	Subject string `json:"subject"`
	Version int    `json:"version"`
	ID      int    `json:"id"`
	Type    string `json:"type"`
	Deleted bool   `json:"deleted" show:"if-set"`
}

func rowOf(v restclient.Version) versionRow {
	return versionRow{Subject: v.Subject, Version: v.Version, ID: v.ID, Type: v.SchemaType()}
}

func newSchemaList(h command.Host) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "list [SUBJECT…]",
		Short:   "List subjects with their latest version, or all versions of some subjects",
		Example: "  ottla schema list\n  ottla schema list orders-value\n  ottla schema list --deleted -o json",
		Args:    subjectArguments(0, -1),
	}
	c := schemaFlags(cmd)
	form := command.OutputFlag(cmd)
	deleted := cmd.Flags().Bool("deleted", false, "list all versions, including those that are soft-deleted")
	cmd.RunE = func(cmd *cobra.Command, subjects []string) error {
		rows, err := c.list(cmd.Context(), subjects, *deleted)
		return form.PrintPartial(h.Out, rows, err)
	}
	return cmd
}

// list returns the rows that it could read, also with an error.
func (c schemaClient) list(ctx context.Context, subjects []string, deleted bool) (rows []versionRow, _ error) {
	named := len(subjects) > 0
	if !named {
		var err error
		if subjects, err = c.Registry().Subjects(ctx, deleted); err != nil {
			return nil, err
		}
		slices.Sort(subjects)
	}
	var missing error
	for _, subject := range subjects {
		found, err := c.subjectRows(ctx, subject, named || deleted, deleted)
		rows = append(rows, found...)
		switch {
		case err == nil:
		case !restclient.IsNotFound(err):
			return rows, errors.Join(missing, err)
		case named: // otherwise it was deleted a moment ago
			missing = errors.Join(missing, err)
		}
	}
	return rows, missing
}

func (c schemaClient) subjectRows(
	ctx context.Context, subject string, allVersions, deleted bool,
) (rows []versionRow, err error) {
	numbers := []versionNumber{latestVersion}
	var live []versionNumber
	switch {
	case deleted:
		live, numbers, err = c.liveAndAll(ctx, subject)
	case allVersions:
		numbers, err = c.versionNumbers(ctx, subject, false)
	}
	if err != nil {
		return nil, err
	}
	for _, n := range numbers {
		v, err := c.version(ctx, subject, n, deleted)
		if err != nil {
			return rows, err
		}
		row := rowOf(v)
		row.Deleted = deleted && !slices.Contains(live, n)
		rows = append(rows, row)
	}
	return rows, nil
}

// schemaDetails is the result of `ottla schema show`.
type schemaDetails struct {
	Subject      string             `json:"subject"`
	Version      int                `json:"version"`
	ID           int                `json:"id"`
	Type         string             `json:"type"`
	References   []format.Reference `json:"references"`
	ReferencedBy []int              `json:"referenced_by"` // schema IDs
	Metadata     json.RawMessage    `json:"metadata,omitempty"`
	RuleSet      json.RawMessage    `json:"rule_set,omitempty"`
	Schema       string             `json:"schema"`
}

const schemaShowLong = `Prints a schema: the latest version of a subject, another version, or the schema with an ID, such as
the one in a record. With --id, SUBJECT only selects the context of the ID.

In a pipe, the text format has only the schema, so that it can be saved as a file. A terminal and
-o json also show the version, the ID, its references and the IDs of the schemas that refer to it.`

func newSchemaShow(h command.Host) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "show [SUBJECT]",
		Aliases: []string{"describe"},
		Short:   "Print a schema",
		Long:    schemaShowLong,
		Example: "  ottla schema show orders-value\n  ottla schema show orders-value --version 2 >order.avsc\n" +
			"  ottla schema show --id 17",
		Args: subjectArguments(0, 1),
	}
	c := schemaFlags(cmd)
	form := command.OutputFlag(cmd)
	number := latestVersion
	cmd.Flags().Var(&number, "version", "`number` of the version")
	id := cmd.Flags().Uint32("id", 0, "schema `ID`, instead of a version")
	deleted := cmd.Flags().Bool("deleted", false, "also find a version that is soft-deleted")
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		ctx := cmd.Context()
		subject := cmp.Or(args...)
		var v restclient.Version
		switch byID := cmd.Flags().Changed("id"); {
		case byID && cmd.Flags().Changed("version"):
			return command.UsageErrorf("--id and --version cannot be combined")
		case byID:
			v, err = c.versionWithID(ctx, int(*id), subject)
		case subject == "":
			return command.UsageErrorf("specify a subject or --id")
		default:
			v, err = c.version(ctx, subject, number, *deleted)
		}
		if err != nil {
			return err
		}
		if form.IsText() && !output.IsTerminal(h.Out) {
			_, err = fmt.Fprintln(h.Out, schematext.Pretty(v.Schema))
			return err
		}

		details, err := c.details(ctx, v)
		if err != nil {
			return err
		}
		if form.IsText() {
			details.print(h.Out)
			return nil
		}
		return form.Print(h.Out, []schemaDetails{details})
	}
	return cmd
}

// versionWithID returns a version that has a schema ID, in the given subject if possible. The subject may be empty.
func (c schemaClient) versionWithID(ctx context.Context, id int, subject string) (restclient.Version, error) {
	holders, err := c.Registry().VersionsWithID(ctx, id, subject)
	if err != nil {
		return restclient.Version{}, err
	}
	if len(holders) == 0 {
		return restclient.Version{}, fmt.Errorf("no subject has the schema with ID %d", id)
	}
	holder := holders[0]
	if i := slices.IndexFunc(holders, func(v restclient.Version) bool { return v.Subject == subject }); i >= 0 {
		holder = holders[i]
	}
	return c.version(ctx, holder.Subject, versionNumber(holder.Version), true)
}

func (c schemaClient) details(ctx context.Context, v restclient.Version) (schemaDetails, error) {
	d := schemaDetails{
		Subject:      v.Subject,
		Version:      v.Version,
		ID:           v.ID,
		Type:         v.SchemaType(),
		References:   referencesOf(v.Content),
		ReferencedBy: []int{},
		Metadata:     v.Metadata,
		RuleSet:      v.RuleSet,
		Schema:       v.Schema,
	}
	users, err := c.Registry().ReferencedBy(ctx, v.Subject, v.Version)
	d.ReferencedBy = append(d.ReferencedBy, users...)
	if restclient.IsNotFound(err) { // some registries have no result for a deleted version
		return d, nil
	}
	return d, err
}

func (d schemaDetails) print(w io.Writer) {
	fmt.Fprintf(w, "%s, version %d (ID %d, %s)\n", output.Escape(d.Subject), d.Version, d.ID, output.Escape(d.Type))
	for _, r := range d.References {
		fmt.Fprintf(w, "imports %s from %s, version %d\n", output.Escape(r.Name), output.Escape(r.Subject), r.Version)
	}
	for _, id := range d.ReferencedBy {
		fmt.Fprintf(w, "imported by the schema with ID %d\n", id)
	}
	fmt.Fprintf(w, "\n%s\n", rest.EscapeLines(schematext.Pretty(d.Schema)))
}
