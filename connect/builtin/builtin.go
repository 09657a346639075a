// Package builtin lists the plugins that the ottla binary contains. The ottla command and package
// connectmain pass them to the worker, and the reference pages in docs/users/connectors are
// generated from them.
package builtin

import (
	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/datagen"
	"ottla.dev/ottla/connect/debezium"
	"ottla.dev/ottla/connect/directory"
	"ottla.dev/ottla/connect/file"
	"ottla.dev/ottla/connect/httpsink"
	"ottla.dev/ottla/connect/iceberg"
	"ottla.dev/ottla/connect/iceberg/smt"
	"ottla.dev/ottla/connect/jdbc"
	"ottla.dev/ottla/connect/mirror"
	"ottla.dev/ottla/connect/mongodb"
	"ottla.dev/ottla/connect/mysql"
	"ottla.dev/ottla/connect/opensearch"
	"ottla.dev/ottla/connect/postgres"
	"ottla.dev/ottla/connect/s3"
	"ottla.dev/ottla/connect/schemaconvert"
	"ottla.dev/ottla/connect/sqlview"
	"ottla.dev/ottla/connect/transform"
	"ottla.dev/ottla/connect/webhook"
)

// Plugins returns all connectors, converters, transforms and predicates that ship with Ottla.
func Plugins() (all connect.Plugins) {
	for _, p := range []connect.Plugins{
		convert.Plugins(),
		datagen.Plugins(),
		debezium.Plugins(),
		directory.Plugins(),
		file.Plugins(),
		httpsink.Plugins(),
		iceberg.Plugins(),
		jdbc.Plugins(),
		mirror.Plugins(),
		mongodb.Plugins(),
		mysql.Plugins(),
		opensearch.Plugins(),
		postgres.Plugins(),
		s3.Plugins(),
		schemaconvert.Plugins(),
		smt.Plugins(),
		sqlview.Plugins(),
		transform.Plugins(),
		webhook.Plugins(),
	} {
		all = all.With(p)
	}
	return all
}
