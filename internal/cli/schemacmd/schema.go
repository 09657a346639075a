package schemacmd

import (
	"context"
	"errors"
	"strconv"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/rest"
	"ottla.dev/ottla/internal/client/restclient"
	"ottla.dev/ottla/internal/data/schema/format"
)

const schemaLong = `Manages the schemas in a schema registry: Ottla's, or another with Confluent's REST interface.

A subject holds the versions of one schema. Serializers name it after the topic, as in orders-key
and orders-value. A subject in a context is written :.CONTEXT:SUBJECT.

  ottla schema register orders-value order.avsc
  ottla schema check orders-value order.avsc      before a change is deployed
  ottla schema list
  ottla schema show orders-value`

// New returns `ottla schema`.
func New(h command.Host) *cobra.Command {
	cmd := command.Group(&cobra.Command{Use: "schema", Short: "Manage the schemas in a registry", Long: schemaLong})
	cmd.AddCommand(newSchemaList(h), newSchemaShow(h), newSchemaRegister(h), newSchemaCheck(h), newSchemaCompare(h),
		newSchemaDelete(h), newSchemaSetting(h, compatibilitySetting()), newSchemaSetting(h, modeSetting()))
	return cmd
}

// schemaClient is a client of a schema registry for the commands of `ottla schema`.
type schemaClient struct{ *rest.Client }

// schemaFlags adds the flags that select a registry to cmd.
func schemaFlags(cmd *cobra.Command) schemaClient { return schemaClient{rest.RegistryFlags(cmd)} }

// versionNumber is the number of a version, or latestVersion. It is also the value of a flag, which is 0 if unset.
type versionNumber int

const latestVersion versionNumber = restclient.Latest

func (v *versionNumber) Set(text string) error {
	if text == "latest" {
		*v = latestVersion
		return nil
	}
	n, err := strconv.ParseInt(text, 10, 32)
	if err != nil || n < 1 {
		return errors.New("expected a number from 1, or latest")
	}
	*v = versionNumber(n)
	return nil
}

func (v *versionNumber) String() string {
	if *v == latestVersion {
		return "latest"
	}
	return strconv.Itoa(int(*v))
}

func (*versionNumber) Type() string { return "version" }

// subjectArguments is command.Arguments for a command that starts with a subject. An empty argument, as from an unset
// variable, would address another resource, such as the settings of the whole registry.
func subjectArguments(least, most int) cobra.PositionalArgs {
	return cobra.MatchAll(command.Arguments(least, most), func(_ *cobra.Command, args []string) error {
		for i, arg := range args {
			if arg == "" {
				return command.UsageErrorf("argument %d is empty", i+1)
			}
		}
		return nil
	})
}

func (c schemaClient) version(
	ctx context.Context, subject string, v versionNumber, deleted bool,
) (restclient.Version, error) {
	return c.Registry().Version(ctx, subject, int(v), deleted)
}

// versionNumbers returns the versions of a subject in ascending order.
func (c schemaClient) versionNumbers(
	ctx context.Context, subject string, deleted bool,
) (numbers []versionNumber, err error) {
	all, err := c.Registry().Versions(ctx, subject, deleted)
	for _, n := range all {
		numbers = append(numbers, versionNumber(n))
	}
	return numbers, err
}

// referencesOf returns an array in JSON, also if it is empty.
func referencesOf(s restclient.Content) []format.Reference {
	references := []format.Reference{}
	for _, r := range s.References {
		references = append(references, format.Reference(r))
	}
	return references
}

// liveAndAll returns the versions of a subject without and with those that are soft-deleted.
func (c schemaClient) liveAndAll(ctx context.Context, subject string) (live, all []versionNumber, err error) {
	all, err = c.versionNumbers(ctx, subject, true)
	if err != nil {
		return nil, nil, err
	}
	live, err = c.versionNumbers(ctx, subject, false)
	if restclient.IsNotFound(err) { // all of them are deleted
		return nil, all, nil
	}
	return live, all, err
}
