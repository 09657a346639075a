package connectcmd

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"unicode"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/text/textfile"
	"ottla.dev/ottla/internal/worker/spec"
)

const fileHelp = `FILE is JSON, as Kafka Connect's REST interface takes it: {"name": …, "config": {…}}, or the config
alone. It may also be a properties file, as connect-standalone takes it. "-" is standard input. The
default name of the connector is that of the file.`

// connectorFile is a connector's file, in the form of POST /connectors.
type connectorFile = spec.Creation

// invalidFile is an error in the content of a connector's file.
type invalidFile struct{ error }

// readConnector reads a connector's file. A name that is not empty replaces the one in the file.
func readConnector(h command.Host, file, name string) (connectorFile, error) {
	data, err := command.ReadInput(h, file)
	if err != nil {
		return connectorFile{}, err
	}
	c, err := parseFile(data, strings.EqualFold(filepath.Ext(file), ".json"))
	if err != nil {
		return c, invalidFile{fmt.Errorf("%s: %w", file, err)}
	}
	base := filepath.Base(file)
	if c.Name = cmp.Or(name, c.Name, c.Config["name"], strings.TrimSuffix(base, filepath.Ext(base))); c.Name == "-" {
		return c, errors.New(`the connector has no name: add "name" to the config, or use --name`)
	}
	c.Config["name"] = c.Name
	return c, nil
}

// parseFile parses JSON or properties. The content decides which; namedJSON only selects the error
// for a file that is neither.
func parseFile(data []byte, namedJSON bool) (connectorFile, error) {
	text, err := textfile.Decode(data)
	if start := bytes.TrimSpace(text); err != nil || len(start) > 0 && start[0] != '{' && start[0] != '[' {
		props, invalid := config.ParseProperties(data)
		switch {
		case invalid == nil && strings.TrimSpace(props["connector.class"]) != "":
			for name, value := range props {
				props[name] = withoutStrayBlanks(value)
			}
			return connectorFile{Config: props}, nil
		case !namedJSON:
			return connectorFile{}, cmp.Or(invalid, err,
				errors.New("the property connector.class is missing; expected a JSON object or a properties file"))
		case err != nil:
			return connectorFile{}, err
		}
	}
	return parseConnector(text)
}

// parseConnector parses decoded JSON.
func parseConnector(text []byte) (connectorFile, error) {
	c, err := spec.ParseJSON(text)
	if err == nil && c.Config["connector.class"] == "" {
		err = errors.New("the property connector.class is missing")
	}
	return c, err
}

// withoutStrayBlanks removes the blanks that an editor has left after a word or a number, because the worker does not
// trim what it hands on, such as a catalog's URL. Line ends stay, and so do the blanks of a separator such as ", ".
func withoutStrayBlanks(value string) string {
	if !strings.ContainsFunc(value, func(r rune) bool { return unicode.IsLetter(r) || unicode.IsDigit(r) }) {
		return value
	}
	return strings.TrimRight(value, " \t")
}
