package cdc

import "ottla.dev/ottla/connect"

// PluginDefaults returns the defaults of converters and transforms with which the records of a
// database equal its rows, and with which a table can get another column.
func PluginDefaults() map[string]string {
	defaults := connect.KeepNulls()
	defaults["optional.for.nullables"] = "true"        // Protobuf otherwise writes null as zero
	defaults["ottla.logical.type.names"] = "true"      // and a date as a plain integer
	defaults["object.additional.properties"] = "false" // a registry rejects a new property of an open JSON Schema
	return defaults
}
