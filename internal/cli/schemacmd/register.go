package schemacmd

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/cli/rest"
	"ottla.dev/ottla/internal/client/restclient"
	"ottla.dev/ottla/internal/data/schema/schematext"
)

// exitIncompatible is the exit code for a schema that breaks its subject's compatibility level.
const exitIncompatible = 3

// A submission is a schema from a file, for a subject.
type submission struct {
	client    schemaClient
	subject   string
	file      string
	content   restclient.Content
	normalize bool
}

// submissionFlags adds the flags of register and check to cmd. The result reads the arguments SUBJECT and FILE.
func submissionFlags(h command.Host, cmd *cobra.Command) func(args []string) (*submission, error) {
	s := &submission{client: schemaFlags(cmd)}
	file := schemaFileFlags(cmd)
	cmd.Flags().BoolVar(&s.normalize, "normalize", false, "ignore differences of order that have no meaning")
	return func(args []string) (_ *submission, err error) {
		s.subject = args[0]
		s.file = args[1]
		s.content, err = file.read(cmd.Context(), h, s.client, s.subject, s.file)
		return s, err
	}
}

func (s *submission) request() restclient.Submission {
	return restclient.Submission{Subject: s.subject, Content: s.content, Normalize: s.normalize}
}

// explain names the file in an error about an invalid schema. err may be nil.
func (s *submission) explain(err error) error {
	if restclient.Status(err) == http.StatusUnprocessableEntity {
		return fmt.Errorf("%s, read as %s: %w", s.file, s.content.Type, err)
	}
	return err
}

// checkResult is the result of `ottla schema check`.
type checkResult struct {
	Subject    string   `json:"subject"`
	Compatible bool     `json:"compatible"`
	Reasons    []string `json:"reasons"`
}

// check compares the schema with one version or, for 0, with those that the compatibility level names.
func (s *submission) check(ctx context.Context, against versionNumber) (checkResult, error) {
	response, err := s.client.Registry().Check(ctx, s.request(), int(against))
	reasons := append([]string{}, schematext.Reasons(response.Messages)...) // an array in JSON, also if it is empty
	return checkResult{Subject: s.subject, Compatible: response.Compatible, Reasons: reasons}, s.explain(err)
}

// failure returns nil if the schema is compatible.
func (r checkResult) failure(file string) error {
	if r.Compatible {
		return nil
	}
	text := fmt.Sprintf("%s is incompatible with subject %s", file, r.Subject)
	for _, reason := range r.Reasons {
		text += "\n  " + reason
	}
	return command.ExitError(exitIncompatible, errors.New(rest.EscapeLines(text)))
}

const schemaCheckLong = `Checks that a schema is valid and meets the compatibility level of a subject, as register does, but
changes nothing. The exit code is 3 if the schema is incompatible.

` + schemaFileLong

func newSchemaCheck(h command.Host) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "check SUBJECT FILE",
		Short: "Check whether a schema is compatible with a subject",
		Long:  schemaCheckLong,
		Example: "  ottla schema check orders-value order.avsc\n" +
			"  ottla schema check orders-value order.proto --version 1",
		Args: subjectArguments(2, 2),
	}
	read := submissionFlags(h, cmd)
	form := command.OutputFlag(cmd)
	var against versionNumber
	cmd.Flags().Var(&against, "version", "check only against the version with this `number`, or latest")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		s, err := read(args)
		if err != nil {
			return err
		}
		result, err := s.check(cmd.Context(), against)
		if err != nil {
			return err
		}
		if result.Compatible {
			s.warnIfUnchecked(cmd.Context(), h)
		}
		if !form.IsText() {
			if err := form.Print(h.Out, []checkResult{result}); err != nil {
				return err
			}
		} else if result.Compatible {
			fmt.Fprintln(h.Out, "compatible")
		}
		return result.failure(s.file)
	}
	return cmd
}

// warnIfUnchecked warns if any valid schema would pass the check, as it does for a misspelled subject.
func (s *submission) warnIfUnchecked(ctx context.Context, h command.Host) {
	subject := output.Escape(s.subject)
	if _, err := s.client.versionNumbers(ctx, s.subject, false); restclient.IsNotFound(err) {
		h.Warn("subject %s has no versions, so any valid schema is compatible", subject)
		return
	}
	// The check itself has succeeded, so a failure here only costs the warning.
	if level, _ := compatibilitySetting().read(ctx, s.client, s.subject); level.Value == "NONE" {
		h.Warn("the compatibility level of subject %s is NONE, so any valid schema is compatible", subject)
	}
}

// registration is the result of `ottla schema register`.
type registration struct {
	Subject string `json:"subject"`
	Version int    `json:"version"`
	ID      int    `json:"id"`
	Type    string `json:"type"`
	Created bool   `json:"created"` // false if the subject already had the schema
}

const schemaRegisterLong = `Registers a schema as the next version of a subject, and creates the subject if necessary. If the
subject already has the schema, nothing changes. The exit code is 3 if the schema is incompatible.

` + schemaFileLong

func newSchemaRegister(h command.Host) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "register SUBJECT FILE",
		Aliases: []string{"create"},
		Short:   "Register a schema",
		Long:    schemaRegisterLong,
		Example: "  ottla schema register orders-value order.avsc\n" +
			"  ottla schema register orders-value order.proto --reference address.proto=address:1",
		Args: subjectArguments(2, 2),
	}
	read := submissionFlags(h, cmd)
	form := command.OutputFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		s, err := read(args)
		if err != nil {
			return err
		}
		r, err := s.register(cmd.Context())
		if err != nil {
			return err
		}
		if !form.IsText() {
			return form.Print(h.Out, []registration{r})
		}
		done := "registered"
		if !r.Created {
			done = "already registered"
		}
		fmt.Fprintf(h.Out, "%s: %s, version %d (ID %d, %s)\n", done, output.Escape(r.Subject), r.Version, r.ID, r.Type)
		return nil
	}
	return cmd
}

func (s *submission) register(ctx context.Context) (registration, error) {
	r := registration{Subject: s.subject, Type: s.content.Type}
	before, err := s.client.versionNumbers(ctx, s.subject, false)
	if err != nil && !restclient.IsNotFound(err) {
		return r, err
	}

	registered, err := s.client.Registry().Register(ctx, s.request())
	if restclient.Status(err) == http.StatusConflict {
		// The message of the conflict buries the reasons between copies of the schemas.
		if result, checkErr := s.check(ctx, 0); checkErr == nil && !result.Compatible {
			return r, result.failure(s.file)
		}
		return r, command.ExitError(exitIncompatible, err)
	}
	if err != nil {
		return r, s.explain(err)
	}
	if registered.Version == 0 { // older registries respond only with the ID
		found, err := s.client.Registry().LookUp(ctx, s.request())
		if err != nil {
			return r, fmt.Errorf("the schema is registered with ID %d, but its version is unknown: %w",
				registered.ID, s.explain(err))
		}
		registered.Version = found.Version
	}
	r.ID = registered.ID
	r.Version = registered.Version
	r.Created = !slices.Contains(before, versionNumber(r.Version))
	return r, nil
}
