package connectors

import (
	"cmp"
	"strings"

	"ottla.dev/ottla/internal/console/ui"
	"ottla.dev/ottla/internal/console/web"
	"ottla.dev/ottla/internal/text/secret"
	"ottla.dev/ottla/internal/worker/spec"
)

// pastePath is the address of the form that takes a whole connector as JSON.
const pastePath = "/new/connector-json"

const pasteExample = `{
  "name": "users",
  "config": {
    "connector.class": "DatagenConnector",
    "kafka.topic": "users",
    "quickstart": "users",
    "tasks.max": 1
  }
}`

func pasteForm(*web.Request) (*ui.Form, error) {
	return &ui.Form{
		Title:  "New connector from JSON",
		Crumbs: new(editor).crumbs(),
		Submit: "Validate",
		Fields: []ui.Field{{
			Name:        otherField, // an editor without a definition reports all errors there
			Label:       "Connector JSON",
			Type:        "textarea",
			Required:    true,
			Placeholder: pasteExample,
			Help: ui.Prose(
				"As `ottla connect create` and Kafka Connect take it: a name and a config, or the config alone.",
			),
		}},
	}, nil
}

func planPasted(r *web.Request) (*web.Plan, error) {
	invalid := func(message string) error { return web.FieldErrors{otherField: message} }
	c, err := spec.ParseJSON([]byte(r.Form.Get(otherField)))
	if err != nil {
		return nil, invalid("Invalid JSON: " + err.Error())
	}
	c.Name = cmp.Or(c.Name, strings.TrimSpace(c.Config["name"]))
	class := c.Config["connector.class"]
	switch {
	case class == "":
		return nil, invalid("The property connector.class is missing.")
	case c.Name == "":
		return nil, invalid(`The connector has no name: add "name".`)
	}
	// The preview of another connector shows such JSON, so users copy it from there.
	for name, value := range c.Config {
		if secret.CheckUnmasked(name, value) != nil {
			return nil, invalid("In " + name + ", replace " + spec.Hidden + " with the secret.")
		}
	}
	c.Config["name"] = c.Name
	e := &editor{class: class}
	return e.plan(r, c)
}
