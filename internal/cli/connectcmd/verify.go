package connectcmd

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"time"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/cli/rest"
	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/text/errcode"
)

const verifyLong = `Compares a copy of a table with its original while both are being written: the tables of a change
capture connector with their topics, or the topics of a JDBC or Iceberg sink with its tables.
For a database or view that capture sends to targets, it compares every step of the way.
It prints the counts for each table, and up to 100 of the keys that are missing from the copy,
extra, or different. Keys that change meanwhile and cannot be settled are counted as changing.

--repair writes the rows of those keys again, deletes the extra ones, and compares again. For a
JDBC sink, every row whose key is not in the topic is extra, also one that an application has
inserted. A table that another connector also writes is not repaired, nor is an Iceberg table.

The exit code is 0 if the copy is equal, 1 if keys differ, and 3 if it could not be compared
completely.`

const (
	exitDiffers    = 1
	exitUnverified = 3

	verifyPoll    = 250 * time.Millisecond
	cancelTimeout = 5 * time.Second
)

type verifyRow struct {
	Table     string         `json:"table"`
	Topics    []string       `json:"topics" show:"wide"`
	State     string         `json:"state"`
	Equal     int64          `json:"equal"`
	Missing   int64          `json:"missing"`
	Extra     int64          `json:"extra"`
	Different int64          `json:"different"`
	Changing  int64          `json:"changing"`
	Repaired  int64          `json:"repaired" show:"wide"`
	Pending   int64          `json:"pending" show:"wide"`
	Limits    []string       `json:"limits" show:"-"`
	Advice    []string       `json:"advice" show:"-"`
	Keys      []verifyKeyRow `json:"keys" show:"rows=key,uncounted"`
	// Connector is set only if a source is verified together with its sinks.
	Connector string `json:"connector,omitempty" show:"if-set"`
}

type verifyKeyRow struct {
	Key      string   `json:"key"`
	Kind     string   `json:"kind"`
	Columns  []string `json:"columns"`
	Repaired bool     `json:"repaired"`
}

func verifyRows(v *connectstatus.Verification) (rows []verifyRow) {
	for _, t := range v.Tables {
		row := verifyRow{
			Table:     t.Name(),
			Topics:    append([]string{}, t.Topics...),
			State:     t.State,
			Equal:     t.Equal,
			Missing:   t.Missing,
			Extra:     t.Extra,
			Different: t.Different,
			Changing:  t.Changing,
			Repaired:  t.Repaired,
			Pending:   t.Pending,
			Limits:    append([]string{}, t.Limits...),
			Advice:    append([]string{}, t.Advice...),
			Keys:      []verifyKeyRow{},
		}
		for _, k := range t.Keys {
			row.Keys = append(row.Keys, verifyKeyRow{k.Key, k.Kind, append([]string{}, k.Columns...), k.Repaired})
		}
		rows = append(rows, row)
	}
	return rows
}

func newVerify(h command.Host) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "verify NAME",
		Short:   "Compare the tables of a connector with their topics",
		Long:    verifyLong,
		Args:    command.Arguments(1, 1),
		Example: "  ottla connect verify shop\n  ottla connect verify warehouse --repair",
	}
	c := rest.WorkerFlags(cmd)
	format := command.OutputFlag(cmd)
	repair := cmd.Flags().Bool("repair", false, "correct the keys that differ")
	cancel := cmd.Flags().Bool("cancel", false, "stop a verification that another command has started")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if *cancel && *repair {
			return command.UsageErrorf("--cancel and --repair cannot be combined")
		}
		if err := format.Check(reflect.TypeFor[verifyRow]()); err != nil {
			return err
		}
		steps, err := verifySteps(cmd.Context(), c, args[0])
		if err != nil && *cancel {
			return err
		}
		if err != nil { // a usage error keeps its own code
			return command.ExitError(exitUnverified, err)
		}
		if *cancel {
			return cancelSteps(cmd.Context(), c, steps)
		}
		runSteps(cmd.Context(), c, h, steps, *repair)
		if len(steps) == 1 && steps[0].err != nil {
			return command.ExitError(exitUnverified, steps[0].err)
		}
		if err := format.Print(h.Out, rowsOfSteps(steps)); err != nil {
			return command.ExitError(exitUnverified, err)
		}
		return verdictOfSteps(h, steps)
	}
	return cmd
}

// startStep starts the verification of a step's connector.
func startStep(ctx context.Context, c *rest.Client, step *verifyStep, repair bool) {
	started, err := c.Connect().StartVerification(ctx, step.connector, repair)
	if errors.Is(err, errcode.UnknownRoute) {
		err = fmt.Errorf("%s cannot verify connectors: it is Kafka Connect", c.Base)
	}
	step.id = started.ID
	step.err = err
}

// finishStep waits for the result of a step that startStep has started. An interrupt cancels the verification.
func finishStep(ctx context.Context, c *rest.Client, h command.Host, step *verifyStep) {
	if step.err == nil {
		step.result, step.err = awaitVerification(ctx, c, h, step.connector, step.id)
	}
	if step.err == nil || ctx.Err() == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cancelTimeout)
	defer cancel()
	step.err = errors.New("interrupted; the verification was canceled")
	if err := c.Connect().CancelVerification(ctx, step.connector); err != nil {
		step.err = fmt.Errorf("interrupted; the verification may still be running: %w", err)
	}
}

func awaitVerification(
	ctx context.Context, c *rest.Client, h command.Host, name, id string,
) (*connectstatus.Verification, error) {
	line := output.NewProgress(h.Err)
	defer line.Clear()
	for range retry.Every(verifyPoll).Loop(ctx) {
		all, err := c.Connect().Verifications(ctx, name)
		if err != nil {
			return nil, err
		}
		switch latest := all.Latest; {
		case all.Result != nil && all.Result.ID == id:
			return all.Result, nil
		case latest == nil || latest.ID != id:
			return nil, errors.New("another verification has replaced this one")
		case latest.State == connectstatus.VerifyCanceled:
			return nil, errors.New("the verification was canceled")
		case latest.State == connectstatus.VerifyFailed:
			return nil, fmt.Errorf("cannot verify the connector: %s", rest.EscapeLines(latest.Error))
		default:
			line.Log(latest.Progress())
		}
	}
	return nil, ctx.Err()
}

// verdict prints what the rows do not show, and returns an error unless the copy is equal.
func verdict(h command.Host, name string, v *connectstatus.Verification) error {
	for _, t := range v.Tables {
		for _, limit := range t.Limits {
			h.Warn("%s", rest.EscapeLines(t.Name()+" was not compared completely: "+limit))
		}
		for _, advice := range t.Advice {
			h.Warn("%s", rest.EscapeLines(t.Name()+": "+advice))
		}
	}
	if v.MoreTables > 0 {
		h.Warn("%d more tables are counted, but not listed", v.MoreTables)
	}
	name = output.Escape(name)
	switch v.State {
	case connectstatus.VerifyEqual:
		fmt.Fprintf(h.Err, "The copy of connector %s is equal: %s.\n", name, v.Summary())
		return nil
	case connectstatus.VerifyDiffers:
		return fmt.Errorf("the copy of connector %s differs: %s", name, v.Summary())
	}
	return fmt.Errorf("the copy of connector %s could not be compared completely: %s", name, v.Summary())
}
