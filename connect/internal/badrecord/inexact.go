package badrecord

import "ottla.dev/ottla/connect"

// InexactProperty decides whether a value that its target type cannot hold is an error of its record, or is changed
// as by the Java plugin.
const InexactProperty = "ottla.inexact.values"

// AcceptInexact is the setting that such an error names.
const AcceptInexact = InexactProperty + "=accept"

// InexactValues defines InexactProperty for a plugin.
func InexactValues(group, doc string) connect.Property {
	return connect.Property{
		Name:    InexactProperty,
		Default: "reject",
		Values:  []string{"reject", "accept"},
		Group:   group,
		Doc:     doc,
	}
}

// AcceptsInexact reports whether a config has AcceptInexact.
func AcceptsInexact(cfg connect.Config) bool { return cfg.String(InexactProperty) == "accept" }
