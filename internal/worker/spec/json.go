package spec

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/text/textfile"
)

// Creation is a connector in the form of POST /connectors.
type Creation struct {
	Name         string            `json:"name"`
	Config       map[string]string `json:"config"`
	InitialState string            `json:"initial_state,omitempty"`
}

// ParseJSON parses a connector's JSON file. It accepts the three forms in which users keep connectors: the body of POST
// /connectors, a saved response of GET /connectors/NAME, and the config alone. Numbers and booleans become strings, as
// in Kafka Connect. Errors quote names but no other values, which may be secret.
func ParseJSON(text []byte) (Creation, error) {
	if err := textfile.CheckJSON(text); err != nil {
		return Creation{}, err
	}
	c, properties, err := unwrap(text)
	if err != nil {
		return c, err
	}

	c.Config = map[string]string{}
	for _, name := range slices.Sorted(maps.Keys(properties)) {
		value := string(properties[name])
		switch value[0] {
		case '{', '[', 'n': // an object, an array or null
			return c, fmt.Errorf(
				"the value of property %s must be a string, a number or a boolean; write a list as \"a,b\"", name)
		case '"':
			_ = json.Unmarshal(properties[name], &value) // cannot fail, because the text is valid JSON
		}
		c.Config[name] = value
	}
	if own := c.Config["name"]; own != "" && c.Name != "" && own != c.Name {
		return c, fmt.Errorf("the property name (%s) does not match the connector's name (%s)", own, c.Name)
	}
	return c, nil
}

// unwrap returns the properties of a connector, and the name and initial state if the JSON has them beside "config".
func unwrap(text []byte) (c Creation, properties map[string]json.RawMessage, err error) {
	var members map[string]json.RawMessage
	if json.Unmarshal(text, &members) != nil {
		return c, nil, errors.New("expected a JSON object with the config of one connector")
	}
	config, wrapped := members["config"]
	if !wrapped {
		return c, members, nil
	}

	allowed := []string{"name", "config", "initial_state", "tasks", "type"} // the last two are in responses
	// A misplaced property would otherwise be dropped silently.
	for _, name := range slices.Sorted(maps.Keys(members)) {
		if !slices.Contains(allowed, name) {
			return c, nil, fmt.Errorf(`property %q is outside "config"; move it inside`, name)
		}
	}
	var outer struct {
		Name  string `json:"name"`
		State string `json:"initial_state"`
	}
	if json.Unmarshal(text, &outer) != nil || json.Unmarshal(config, &properties) != nil {
		return c, nil, errors.New(`"name" and "initial_state" must be strings, and "config" must be an object`)
	}
	return Creation{Name: strings.TrimSpace(outer.Name), InitialState: outer.State}, properties, nil
}
