// Package configdef helps the built-in plugins to declare their properties.
package configdef

import "ottla.dev/ottla/connect"

// Group sets the heading of properties and returns them.
func Group(name string, def connect.ConfigDef) connect.ConfigDef {
	for i := range def {
		def[i].Group = name
	}
	return def
}
