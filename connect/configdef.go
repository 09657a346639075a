package connect

import (
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"
)

// PropertyType is the type of a property, named as in Kafka Connect's REST interface.
type PropertyType string

// The types of properties. The zero value means PropertyString.
const (
	PropertyString   PropertyType = "STRING"
	PropertyBoolean  PropertyType = "BOOLEAN"
	PropertyInt      PropertyType = "INT"
	PropertyLong     PropertyType = "LONG"
	PropertyDouble   PropertyType = "DOUBLE"
	PropertyList     PropertyType = "LIST"
	PropertyClass    PropertyType = "CLASS"
	PropertyPassword PropertyType = "PASSWORD" // never appears in a log, status or error
)

// Property defines a configuration property.
type Property struct {
	// Name may contain * to define a family, such as "column.mask.with.*.chars" or "driver.*".
	// Config.Original and Config.WithPrefix return the members of a family.
	Name     string
	Aliases  []string // former names, which are still accepted
	Type     PropertyType
	Default  string
	Required bool
	Values   []string // the allowed values, if they are limited; case is ignored
	Doc      string
	Group    string // a heading in the reference page and in forms

	// Check, if set, validates a value that is not empty and has the right type. Its error must not
	// contain the value of a password.
	Check func(value string) error
	// Path marks the name of a file or directory, which validation checks with Host.Path.
	Path bool
	// Unsupported marks a property that would change the records and is not supported, and gives
	// the reason or the alternative. Any value other than the default is an error.
	Unsupported string
	// Ignored marks a property that has no effect on the records here, such as the size of a Java
	// queue. It is accepted without a warning. Only its type is checked.
	Ignored bool
	// UnsetDiffers marks a property whose absence does not act like Default, because the plugin also calls
	// Config.IsSet. Doc then says what the absence does, and the reference page lists no default.
	UnsetDiffers bool
}

// ConfigDef defines the properties of a plugin.
type ConfigDef []Property

// Problem is an error in a configuration, or a warning about it.
type Problem struct {
	Property string
	Message  string // the cause, then the fix
	Warning  bool   // the configuration can still run
	Code     string // optional; identifies the problem for programs, which must not rely on Message
}

func (p Problem) Error() string { return p.Property + ": " + p.Message }

// Errors joins the problems that are not warnings. It returns nil if there are none.
func Errors(problems []Problem) error {
	var errs []error
	for _, p := range problems {
		if !p.Warning {
			errs = append(errs, p)
		}
	}
	return errors.Join(errs...)
}

// AtLeast returns a Property.Check for a number with a lower bound.
func AtLeast(lowest int64) func(string) error {
	return func(value string) error {
		if f, err := strconv.ParseFloat(value, 64); err != nil || !(f >= float64(lowest)) {
			return fmt.Errorf("must be at least %d", lowest)
		}
		return nil
	}
}

// Lookup returns the definition of a property by its name, a former name, or its family.
func (d ConfigDef) Lookup(name string) (Property, bool) {
	i := slices.IndexFunc(d, func(p Property) bool { return p.Name == name || slices.Contains(p.Aliases, name) })
	if i < 0 {
		i = slices.IndexFunc(d, func(p Property) bool {
			matched, _ := path.Match(p.Name, strings.ReplaceAll(name, "/", "_")) // a bad pattern matches nothing
			return matched
		})
	}
	if i < 0 {
		return Property{}, false
	}
	return d[i], true
}

// Parse checks properties against the definition. It ignores unknown ones, because they may
// belong to the worker. The Config is usable only if no problem is returned.
func (d ConfigDef) Parse(properties map[string]string) (Config, []Problem) {
	c := Config{values: map[string]string{}, original: map[string]string{}}
	maps.Copy(c.original, properties)
	var problems []Problem
	check := func(p Property, name, value string) string {
		value, err := p.normalize(value)
		if err != nil {
			problems = append(problems, Problem{Property: name, Message: err.Error()})
		}
		return value
	}
	for _, p := range d {
		if strings.Contains(p.Name, "*") {
			continue
		}
		for _, alias := range p.Aliases {
			if value, ok := properties[alias]; ok && !c.IsSet(p.Name) {
				c.original[p.Name] = value
			}
		}
		if value, ok := c.original[p.Name]; ok || p.Required {
			c.values[p.Name] = check(p, p.Name, value)
		} else {
			c.values[p.Name] = p.Default
		}
	}
	for _, name := range slices.Sorted(maps.Keys(properties)) {
		if p, ok := d.Lookup(name); ok && strings.Contains(p.Name, "*") {
			check(p, name, properties[name])
		}
	}
	return c, problems
}

// normalize validates a value and returns its canonical spelling. Like Kafka, it removes
// surrounding white space from values of every type.
func (p Property) normalize(value string) (string, error) {
	value = strings.TrimSpace(value)
	isText := p.Type == "" || p.Type == PropertyString || p.Type == PropertyList || p.Type == PropertyPassword
	switch {
	case p.Ignored && (isText || value == ""):
		return value, nil
	case p.Ignored:
		// As in Kafka, a value of the wrong type is an error. Ranges do not matter without an effect.
		p = Property{Type: p.Type}
	case value == "" && p.Required:
		return "", fmt.Errorf("missing required configuration %q, which has no default value", p.Name)
	case value == "" && (!isText || len(p.Values) > 0 && p.Type != PropertyList):
		return p.Default, nil
	case value == "":
		return "", nil
	case p.Unsupported != "" && !strings.EqualFold(value, p.Default):
		return "", fmt.Errorf("this property is not supported: %s", p.Unsupported)
	}
	canonical, err := p.parse(value)
	if err == nil && p.Check != nil {
		err = p.Check(canonical)
	}
	switch {
	case err == nil:
		return canonical, nil
	case p.Type == PropertyPassword:
		return "", fmt.Errorf("invalid value: %w", err)
	}
	return "", fmt.Errorf("invalid value %.200q: %w", value, err)
}

// parse checks a value against the type and the allowed values.
func (p Property) parse(value string) (string, error) {
	switch p.Type {
	case PropertyBoolean:
		return oneOf([]string{"true", "false"}, value)
	case PropertyInt, PropertyLong:
		bits := 64
		if p.Type == PropertyInt {
			bits = 32
		}
		if _, err := strconv.ParseInt(value, 10, bits); err != nil {
			return "", fmt.Errorf("must be a %d-bit integer", bits)
		}
	case PropertyDouble:
		if _, err := strconv.ParseFloat(value, 64); err != nil {
			return "", errors.New("must be a number")
		}
	}
	if len(p.Values) == 0 {
		return value, nil
	}
	if p.Type != PropertyList {
		return oneOf(p.Values, value)
	}
	elements := splitList(value)
	for i, element := range elements {
		var err error
		if elements[i], err = oneOf(p.Values, element); err != nil {
			return "", err
		}
	}
	return strings.Join(elements, ","), nil
}

func oneOf(allowed []string, value string) (string, error) {
	for _, a := range allowed {
		if strings.EqualFold(a, value) {
			return a, nil
		}
	}
	return "", fmt.Errorf("must be one of: %s", strings.Join(allowed, ", "))
}
