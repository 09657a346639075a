package schemacmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/rest"
	"ottla.dev/ottla/internal/client/restclient"
)

// A schemaSetting is a setting of a registry that a subject may override.
type schemaSetting struct {
	command  string
	title    string
	group    restclient.Group
	readKey  string // its name in a response
	writeKey string // its name in a request
	values   []string
	help     string
}

func compatibilitySetting() schemaSetting {
	return schemaSetting{
		command:  "compatibility",
		title:    "compatibility level",
		group:    restclient.Config,
		readKey:  "compatibilityLevel",
		writeKey: "compatibility",
		values: []string{
			"BACKWARD", "BACKWARD_TRANSITIVE", "FORWARD", "FORWARD_TRANSITIVE", "FULL", "FULL_TRANSITIVE", "NONE",
		},
		help: `  BACKWARD   a new version can read the data of the previous one
  FORWARD    the previous version can read the data of a new one
  FULL       both
  NONE       no check

With the suffix _TRANSITIVE, the first three apply to all earlier versions.`,
	}
}

func modeSetting() schemaSetting {
	return schemaSetting{
		command:  "mode",
		title:    "mode",
		group:    restclient.Mode,
		readKey:  "mode",
		writeKey: "mode",
		values:   []string{"READWRITE", "READONLY", "READONLY_OVERRIDE", "IMPORT"},
		help: `  READWRITE           schemas can be registered and deleted
  READONLY            changes are rejected
  READONLY_OVERRIDE   for the registry: changes are rejected, whatever the modes of the subjects
  IMPORT              a migration registers schemas with their IDs`,
	}
}

// settingRow is the value of a setting for a subject or, if that is empty, for the registry.
type settingRow struct {
	Subject   string `json:"subject"`
	Value     string `json:"value"`
	Inherited bool   `json:"inherited"`
}

func newSchemaSetting(h command.Host, s schemaSetting) *cobra.Command {
	cmd := &cobra.Command{
		Use:   s.command + " [SUBJECT]",
		Short: "Show or set the " + s.title + " of a subject or the registry",
		Long: fmt.Sprintf("Shows or sets the %s of a subject. Without SUBJECT it is that of the registry,\n"+
			"which subjects inherit.\n\n%s", s.title, s.help),
		Example: fmt.Sprintf("  ottla schema %s\n  ottla schema %[1]s orders-value --set %s", s.command, s.values[1]),
		Args:    subjectArguments(0, 1),
	}
	c := schemaFlags(cmd)
	form := command.OutputFlag(cmd)
	var value string
	cmd.Flags().Func("set", "new `value`", func(text string) error {
		value = strings.ToUpper(strings.ReplaceAll(text, "-", "_"))
		if !slices.Contains(s.values, value) {
			return errors.New("expected one of " + strings.Join(s.values, ", "))
		}
		return nil
	})
	reset := cmd.Flags().Bool("reset", false, "remove the subject's own value, so that it inherits one")
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		ctx := cmd.Context()
		subject := cmp.Or(args...)
		switch {
		case *reset && (value != "" || subject == ""):
			return command.UsageErrorf("--reset needs a subject, and cannot be combined with --set")
		case *reset:
			err = s.reset(ctx, c, subject)
		case value != "":
			err = c.Registry().PutSettings(ctx, s.group, subject, map[string]any{s.writeKey: value})
		}
		if err != nil {
			return err
		}
		row, err := s.read(ctx, c, subject)
		if err != nil {
			return err
		}
		return form.Print(h.Out, []settingRow{row})
	}
	return cmd
}

func (s schemaSetting) read(ctx context.Context, c schemaClient, subject string) (settingRow, error) {
	row := settingRow{Subject: subject}
	members, err := c.Registry().Settings(ctx, s.group, subject, false)
	if restclient.IsNotFound(err) && subject != "" {
		row.Inherited = true
		members, err = c.Registry().Settings(ctx, s.group, subject, true)
	}
	row.Value, _ = members[s.readKey].(string)
	return row, err
}

// reset deletes a subject's own value. That deletes its whole config, so it fails if there is more in it.
func (s schemaSetting) reset(ctx context.Context, c schemaClient, subject string) error {
	members, err := c.Registry().Settings(ctx, s.group, subject, false)
	if restclient.IsNotFound(err) { // it already inherits the value
		return nil
	}
	if err != nil {
		return err
	}
	var others []string
	for name, value := range members {
		if name != s.readKey && value != nil {
			others = append(others, name)
		}
	}
	if len(others) > 0 {
		slices.Sort(others)
		return fmt.Errorf("--reset would also delete these settings of the subject: %s; use --set instead",
			rest.EscapeLines(strings.Join(others, ", ")))
	}
	return c.Registry().DeleteSettings(ctx, s.group, subject)
}
