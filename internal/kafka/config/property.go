package config

import (
	"cmp"
	"fmt"
)

// Type is a property's type. The values are the type IDs in DescribeConfigs responses (v3+).
type Type int8

// The types of Kafka's properties.
const (
	Boolean  Type = 1
	String   Type = 2
	Int      Type = 3
	Short    Type = 4
	Long     Type = 5
	Double   Type = 6
	List     Type = 7
	Class    Type = 8
	Password Type = 9
)

var typeNames = [...]string{
	Boolean:  "bool",
	String:   "string",
	Int:      "int",
	Short:    "short",
	Long:     "long",
	Double:   "double",
	List:     "list",
	Class:    "class",
	Password: "password",
}

// String returns the type's name in the tables.
func (t Type) String() string {
	if t > 0 && int(t) < len(typeNames) {
		return typeNames[t]
	}
	return fmt.Sprintf("type %d", int8(t))
}

// Dynamic is a property's dynamic update mode.
type Dynamic int8

// The update modes, named as in Kafka's documentation.
const (
	ReadOnly    Dynamic = iota // requires a restart
	ClusterWide                // for all brokers at once or for one
	PerBroker                  // for one broker only
)

// String returns Kafka's name for the mode.
func (d Dynamic) String() string {
	switch d {
	case ClusterWide:
		return "cluster-wide"
	case PerBroker:
		return "per-broker"
	default:
		return "read-only"
	}
}

// Status describes how Ottla treats a property.
type Status int8

const (
	// Obeyed means that Ottla honours the value.
	Obeyed Status = iota
	// Later means that the value is accepted and stored, but the feature is not available yet.
	// Load returns a warning.
	Later
	// Harmless means that the property tunes something that Ottla does not have and does not need.
	// Load returns a note.
	Harmless
	// Rejected means that a non-default value is an error, because ignoring it would open access,
	// weaken durability or change behaviour that the user relies on.
	Rejected
)

// String returns the status keyword used in the tables.
func (s Status) String() string {
	switch s {
	case Obeyed:
		return "obeyed"
	case Later:
		return "later"
	case Harmless:
		return "harmless"
	default:
		return "refused"
	}
}

// Property is one row of a table: a broker property or a topic config. Rows are
// shared by all callers and never change.
type Property struct {
	Name         string
	Type         Type
	Default      string // meaningless unless HasDefault; "" if Null
	HasDefault   bool   // false if the property is required
	Null         bool   // the default is null, "not set"
	KafkaDefault string // Kafka's default if Ottla's differs on purpose, otherwise ""
	Valid        Validator
	Dynamic      Dynamic
	Status       Status
	Why          string        // reason for a Status other than Obeyed
	Doc          string        // description, for DescribeConfigs and the documentation
	Section      string        // heading in the documentation; "" for topic configs
	Internal     bool          // hidden from documentation and DescribeConfigs
	Undefined    bool          // not in Kafka's config definition, so DescribeConfigs omits it unless it is set
	DynamicOnly  bool          // can only be set through the admin API, not in a file
	initial      value         // the default, parsed; null if there is none
	from         []synonymRule // topic and group configs: broker properties that supply the default, in order of precedence
	low, high    string        // group configs: broker properties that bound the value, "" for none
}

// synonymRule names a broker property that supplies the default of a topic config.
type synonymRule struct {
	name  string
	times int64 // factor that converts to the topic config's unit; usually 1
}

// alterable reports whether the property can be updated dynamically. Listeners and config providers
// are dynamic in Kafka, but require a restart in Ottla.
func (p *Property) alterable() bool {
	switch p.Name {
	case "listeners", "listener.security.protocol.map", "config.providers":
		return false
	}
	return p.Dynamic != ReadOnly
}

// Sensitive reports whether a value must never be shown or logged.
func (p *Property) Sensitive() bool { return p.Type == Password }

// parse reads text as the property's type and checks it against its valid range.
func (p *Property) parse(text string) (value, error) {
	v, err := parseValue(p.Type, text)
	if err != nil {
		e := &ValueError{Key: p.Name, Value: p.shown(text), Want: err.Error()}
		if words := typeReply(p.Type); words != "" {
			e.reply = fmt.Sprintf("Invalid value %s for configuration %s: %s", e.Value, e.Key, words)
		}
		return v, e
	}
	if want := p.Valid.check(v); want != "" {
		e := &ValueError{Key: p.Name, Value: p.shown(text), Want: want}
		if words := p.Valid.reply(v); words != "" {
			e.reply = fmt.Sprintf("Invalid value %s for configuration %s: %s", e.Value, e.Key, words)
		}
		return v, e
	}
	return v, nil
}

// shown returns text, or "[hidden]" if the property is sensitive.
func (p *Property) shown(text string) string {
	if p.Sensitive() {
		return "[hidden]"
	}
	return text
}

// ValueError reports an invalid value for a property.
type ValueError struct {
	Key, Value string
	Want       string // the valid values, or how to fix the error
	reply      string // see Reply; if empty, Reply uses Kafka's prefix followed by Want
}

func (e *ValueError) Error() string {
	return fmt.Sprintf("%s=%s: %s", e.Key, e.Value, e.Want)
}

// Reply returns the message for clients. It uses Apache Kafka's wording, which some programs match.
func (e *ValueError) Reply() string {
	return cmp.Or(e.reply, fmt.Sprintf("Invalid value %s for configuration %s: %s", e.Value, e.Key, e.Want))
}
