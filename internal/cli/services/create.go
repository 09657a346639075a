package services

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli"
	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/text/human"
	"ottla.dev/ottla/internal/worker"
)

func newCreate(h cli.Host) *cobra.Command {
	cmd := &cobra.Command{
		Use: "create FILE", Short: "Create a connector on a worker", Args: cli.Arguments(1, 1),
		Long:    "Validates a connector's config and starts the connector on the workers of a group.\n\n" + fileHelp,
		Example: "  ottla connect create orders.json\n  ottla connect create orders.json --replace",
	}
	c := restFlags(cmd)
	name := nameFlag(cmd)
	replace := cmd.Flags().Bool(
		"replace", false, "replace the config if the connector exists; its offsets and state stay",
	)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		file, err := readConnector(h, args[0], *name)
		if err != nil {
			return err
		}
		return c.create(cmd.Context(), h, file, *replace)
	}
	return cmd
}

func (c *rest) create(ctx context.Context, h cli.Host, file connectorFile, replace bool) error {
	// Only validation returns warnings. Errors are left to the request that stores the config.
	problems, err := c.validate(ctx, file)
	if err != nil {
		return err
	}
	for _, p := range problems {
		if p.Level == "warning" {
			h.Warn("%s", escapeLines(p.Property+": "+p.Message))
		}
	}
	r, err := c.do(ctx, http.MethodGet, connectorPath(file.Name, ""), nil, nil)
	verb := "created"
	switch {
	case r.status == http.StatusNotFound:
		_, err = c.do(ctx, http.MethodPost, "/connectors", file, nil)
	case err == nil && replace:
		verb = "updated"
		_, err = c.do(ctx, http.MethodPut, connectorPath(file.Name, "/config"), file.Config, nil)
	case err == nil:
		err = fmt.Errorf("connector %s already exists; add --replace to change its config", output.Escape(file.Name))
	}
	if err == nil {
		fmt.Fprintln(h.Out, verb, output.Escape(file.Name))
	}
	return err
}

// createAfresh creates a connector without the offsets that a deleted one of the same name has left.
func (c *rest) createAfresh(ctx context.Context, name string, config map[string]string) error {
	creation := map[string]any{"name": name, "config": config, "initial_state": "STOPPED"}
	if _, err := c.do(ctx, http.MethodPost, "/connectors", creation, nil); err != nil {
		return err
	}
	// An interruption must not leave the connector stopped.
	ctx = context.WithoutCancel(ctx)
	var stored struct{ Offsets []json.RawMessage }
	_, err := c.do(ctx, http.MethodGet, connectorPath(name, "/offsets"), nil, &stored)
	if err == nil && len(stored.Offsets) > 0 {
		_, err = c.do(ctx, http.MethodDelete, connectorPath(name, "/offsets"), nil, nil)
	}
	if err == nil {
		_, err = c.do(ctx, http.MethodPut, connectorPath(name, "/resume"), nil, nil)
	}
	if err != nil {
		_, undone := c.do(ctx, http.MethodDelete, connectorPath(name, ""), nil, nil)
		return errors.Join(err, undone)
	}
	return nil
}

type problemRow struct {
	Level    string `json:"level"` // "error" or "warning"
	Property string `json:"property"`
	Message  string `json:"message"`
}

func (c *rest) validate(ctx context.Context, file connectorFile) ([]problemRow, error) {
	problems, _, err := c.validateWith(ctx, file, "")
	return problems, err
}

// validateWith takes the query of the request's URL, and also returns the tables if that asks for them.
func (c *rest) validateWith(
	ctx context.Context, file connectorFile, query string,
) (problems []problemRow, tables []worker.CapturedTable, err error) {
	var result struct {
		Configs []struct {
			Value struct {
				Name             string
				Errors, Warnings []string
			}
		}
		Tables []worker.CapturedTable
	}
	path := "/connector-plugins/" + url.PathEscape(file.Config["connector.class"]) + "/config/validate" + query
	r, err := c.do(ctx, http.MethodPut, path, file.Config, &result)
	if r.status == http.StatusBadRequest && err != nil && strings.Contains(err.Error(), "class") { // unknown or ambiguous
		return []problemRow{{"error", "connector.class", err.Error()}}, nil, nil
	}
	for _, p := range result.Configs {
		for _, message := range p.Value.Errors {
			problems = append(problems, problemRow{"error", p.Value.Name, message})
		}
		for _, message := range p.Value.Warnings {
			problems = append(problems, problemRow{"warning", p.Value.Name, message})
		}
	}
	return problems, result.Tables, err
}

const validateLong = `Has a worker check a connector's config without creating the connector, and prints each error and
warning. Many connectors also check the set-up of the other system.

` + fileHelp + `

The exit code is 3 if the config has errors.`

func newValidate(h cli.Host) *cobra.Command {
	cmd := &cobra.Command{
		Use: "validate FILE", Short: "Check a connector's config", Long: validateLong, Args: cli.Arguments(1, 1),
		Example: "  ottla connect validate orders.json",
	}
	c := restFlags(cmd)
	name := nameFlag(cmd)
	format := cli.OutputFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		file, err := readConnector(h, args[0], *name)
		if errors.As(err, new(invalidFile)) {
			return cli.ExitError(3, err)
		} else if err != nil {
			return err
		}
		problems, err := c.validate(cmd.Context(), file)
		if err == nil && !format.IsText() {
			err = format.Print(h.Out, problems)
		}
		if err != nil {
			return err
		}
		invalid := 0
		for _, p := range problems {
			if format.IsText() { // not a table, because a fix may be several lines of SQL
				fmt.Fprintln(h.Out, escapeLines(p.Level+": "+p.Property+": "+p.Message))
			}
			if p.Level == "error" {
				invalid++
			}
		}
		if invalid > 0 {
			return cli.ExitError(3, fmt.Errorf("%s has %s", args[0], human.Count(invalid, "error", "errors")))
		}
		if format.IsText() {
			fmt.Fprintln(h.Out, args[0], "is valid")
		}
		return nil
	}
	return cmd
}
