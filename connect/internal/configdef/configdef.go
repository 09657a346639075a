// Package configdef helps the built-in plugins to declare their properties. A plugin with many properties declares them
// in groups, which become the headings of its reference page and of its form in the console. These helpers are not in
// package connect, so that they are no part of the public SDK.
package configdef

import "ottla.dev/ottla/connect"

// Group sets the heading of properties and returns them.
func Group(name string, def connect.ConfigDef) connect.ConfigDef {
	for i := range def {
		def[i].Group = name
	}
	return def
}

// Flag returns a boolean property whose default is value.
func Flag(name, value, doc string) connect.Property {
	return connect.Property{Name: name, Type: connect.PropertyBoolean, Default: value, Doc: doc}
}

// Ignored returns a property that a plugin accepts for compatibility, and that has no effect.
func Ignored(name, doc string) connect.Property {
	return connect.Property{Name: name, Ignored: true, Doc: doc}
}

// IgnoredInteger is Ignored for a property whose value must be an integer.
func IgnoredInteger(name, doc string) connect.Property {
	return connect.Property{Name: name, Type: connect.PropertyLong, Ignored: true, Doc: doc}
}
