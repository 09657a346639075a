package schemacmd

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/client/restclient"
	"ottla.dev/ottla/internal/data/schema/format"
	"ottla.dev/ottla/internal/text/textfile"
)

const schemaFileLong = `FILE is a schema in Avro (.avsc), Protobuf (.proto) or JSON Schema, or - for standard input. It may
also be the JSON of a registry's request, {"schema": "…"}, or the output of "show -o json". The type
follows from the extension, the content or the subject's latest version, unless --type is given.

--reference names a registered schema that this one imports: NAME is an Avro type's full name, a
Protobuf import's path or a JSON Schema's $ref. VERSION is a number, or latest if it is omitted.`

// schemaFile holds the flags that describe a user's schema file.
type schemaFile struct {
	schemaType string
	references []restclient.Reference
}

func schemaFileFlags(cmd *cobra.Command) *schemaFile {
	f := new(schemaFile)
	cmd.Flags().Func("type", "`type` of the schema: avro, protobuf or json (default: detected)", f.setType)
	cmd.Flags().Func("reference", "imported schema, `NAME=SUBJECT[:VERSION]` (may be repeated)", f.addReference)
	return f
}

func (f *schemaFile) setType(text string) error {
	f.schemaType = strings.ToUpper(text)
	if !slices.Contains([]string{format.TypeAvro, format.TypeProtobuf, format.TypeJSON}, f.schemaType) {
		return errors.New("expected avro, protobuf or json")
	}
	return nil
}

func (f *schemaFile) addReference(text string) error {
	name, subject, _ := strings.Cut(text, "=")
	number := latestVersion
	if i := strings.LastIndexByte(subject, ':'); i >= 0 && !endsContext(subject, i) {
		if err := number.Set(subject[i+1:]); err != nil {
			return fmt.Errorf("invalid version: %w", err)
		}
		subject = subject[:i]
	}
	if name == "" || subject == "" {
		return errors.New("expected NAME=SUBJECT or NAME=SUBJECT:VERSION")
	}
	f.references = append(f.references, restclient.Reference{Name: name, Subject: subject, Version: int(number)})
	return nil
}

// endsContext reports whether the colon at i ends the context of a subject, as in :.eu:address.
func endsContext(subject string, i int) bool {
	return strings.HasPrefix(subject, ":.") && strings.Count(subject[:i], ":") == 1
}

// read returns the schema in a file, with its type and with numbers for the versions of its references.
func (f *schemaFile) read(
	ctx context.Context, h command.Host, c schemaClient, subject, name string,
) (restclient.Content, error) {
	text, err := command.ReadText(h, name)
	if err != nil {
		return restclient.Content{}, err
	}
	s, err := parseSchemaFile(name, text, f.schemaType)
	if err != nil {
		return s, fmt.Errorf("%s: %w", name, err)
	}
	if s.Type == "" {
		latest, err := c.version(ctx, subject, latestVersion, false)
		if restclient.IsNotFound(err) {
			return s, command.UsageErrorf("%s could be Avro or JSON Schema; specify --type avro or --type json", name)
		} else if err != nil {
			return s, err
		}
		s.Type = latest.SchemaType()
	}

	if len(f.references) > 0 {
		s.References = f.references
	}
	for i, r := range s.References {
		if versionNumber(r.Version) != latestVersion {
			continue
		}
		latest, err := c.version(ctx, format.Reference(r).Target(subject), latestVersion, false)
		if err != nil {
			return s, fmt.Errorf("reference %s: %w", r.Name, err)
		}
		s.References[i].Version = latest.Version
	}
	return s, nil
}

// parseSchemaFile returns the schema in a file. Its type is the given one or else the one that the file shows. It is
// empty if the schema is valid in both Avro and JSON Schema, as {"type": "string"} is.
func parseSchemaFile(name string, text []byte, givenType string) (restclient.Content, error) {
	// A Protobuf comment ends only at LF, so with CR line ends it would hide the rest of the schema.
	text = []byte(strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(string(text)))
	text = bytes.TrimRight(text, " \t\n")
	start := bytes.TrimSpace(text) // text keeps its empty lines, for the line numbers in errors
	extension := strings.ToLower(filepath.Ext(name))
	switch {
	case len(start) == 0:
		return restclient.Content{}, errors.New("the file is empty")
	case bytes.HasPrefix(start, []byte("```")):
		const message = "it starts with a Markdown code fence: remove it, and the one at the end"
		return restclient.Content{}, errors.New(message)
	case extension == ".avdl":
		return restclient.Content{}, errors.New("a registry does not accept Avro IDL; convert the file to .avsc")
	}
	if s, ok := unwrapSchema(text); ok {
		s.Type = cmp.Or(givenType, s.SchemaType())
		return s, nil
	}
	byExtension := map[string]string{".avsc": format.TypeAvro, ".proto": format.TypeProtobuf}[extension]
	s := restclient.Content{Schema: string(text), Type: cmp.Or(givenType, byExtension)}
	if s.Type != "" {
		return s, nil
	}
	var err error
	s.Type, err = typeByContent(text)
	return s, err
}

// unwrapSchema reads a registry's request or response, or the JSON of `ottla schema show`.
func unwrapSchema(text []byte) (_ restclient.Content, ok bool) {
	var wrapper struct {
		restclient.Content
		ShownType    string          `json:"type"`
		ShownRuleSet json.RawMessage `json:"rule_set"`
	}
	if json.Unmarshal(text, &wrapper) != nil || wrapper.Schema == "" {
		return restclient.Content{}, false
	}
	// A schema may have a property named "schema", but the names of its types are in lower case.
	if wrapper.ShownType != strings.ToUpper(wrapper.ShownType) {
		return restclient.Content{}, false
	}
	s := wrapper.Content
	s.Type = cmp.Or(s.Type, wrapper.ShownType)
	if s.RuleSet == nil {
		s.RuleSet = wrapper.ShownRuleSet
	}
	return s, true
}

// typeByContent returns the type of a schema, or "" if it could be Avro or JSON Schema.
func typeByContent(text []byte) (string, error) {
	// Comments are skipped, so that one before JSON is reported as invalid JSON.
	startsAsJSON := regexp.MustCompile(`^(\s|//.*\n|/\*([^*]|\*+[^*/])*\*+/)*[{["]`)
	if !startsAsJSON.Match(text) {
		return format.TypeProtobuf, nil
	}
	var root any
	if err := json.Unmarshal(text, &root); err != nil {
		return "", cmp.Or(textfile.JSONError(text), err)
	}
	object, isObject := root.(map[string]any)
	if !isObject { // a type name or a union
		return format.TypeAvro, nil
	}
	if object["$schema"] != nil {
		return format.TypeJSON, nil
	}
	switch typeName, _ := object["type"].(string); typeName {
	case "record", "enum", "fixed", "map", "int", "long", "float", "double", "bytes":
		return format.TypeAvro, nil
	case "object", "integer", "number":
		return format.TypeJSON, nil
	}
	// JSON Schema accepts any object, so only its keywords show that a file is not a broken Avro schema.
	for _, keyword := range []string{"$id", "$ref", "properties", "oneOf", "anyOf", "allOf"} {
		if object[keyword] != nil {
			return format.TypeJSON, nil
		}
	}
	return "", nil
}
