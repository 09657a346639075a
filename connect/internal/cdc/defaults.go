package cdc

import "ottla.dev/ottla/connect"

// PluginDefaults returns the defaults that change-capture connectors give their converters and transforms. The usual
// defaults would alter data, for example by replacing NULL with the column's default, or would make a schema registry
// reject a table's new column.
func PluginDefaults() map[string]string {
	defaults := connect.KeepNulls()
	defaults["optional.for.nullables"] = "true"        // Protobuf otherwise writes null as zero
	defaults["ottla.logical.type.names"] = "true"      // a date otherwise becomes a plain integer
	defaults["object.additional.properties"] = "false" // a registry rejects a new property of an open JSON Schema
	return defaults
}
